// Exports of a VM and of the log without a browser, against a stub of the API.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { readRawLog } from "../src/event-export.ts";
import { transferInEnglish } from "../src/i18n/transfer-en.ts";
import { TransferError } from "../src/transfer/errors.ts";
import { exportVm } from "../src/transfer/export-vm.ts";

const { signal } = new AbortController();
const textOf = (error: unknown) => (error instanceof TransferError ? error.text(transferInEnglish.messages) : String(error));

function stubApi(t: TestContext, respond: (path: string) => Response): void {
  t.mock.method(globalThis, "fetch", (path: string) => Promise.resolve(respond(path)));
}

/** Exports a VM whose envelope is `laterEnvelope` once the snapshot is requested. Returns the effects and any error. */
async function exportWith(t: TestContext, laterEnvelope: string): Promise<string[]> {
  let envelope = "original";
  stubApi(t, (path) => {
    if (path.endsWith("/snapshots")) envelope = laterEnvelope;
    const body = path.endsWith("/ovf") ? { envelope, disks: [] } : { seq: 1, applied_seq: 1, items: [] };
    return new Response(JSON.stringify(body));
  });
  const effects: string[] = [];
  const save = () => effects.push("saved");
  const deleteSnapshot = () => Promise.resolve(void effects.push("snapshot deleted"));
  await exportVm("vm", { signal, report: () => undefined }, { save, deleteSnapshot }).catch((error: unknown) =>
    effects.push(textOf(error)),
  );
  return effects;
}

test("an export fails if the VM changes while its snapshot is created", async (t) => {
  await t.test("unchanged", async (t) => assert.deepEqual(await exportWith(t, "original"), ["saved", "snapshot deleted"]));
  assert.match((await exportWith(t, "resized")).join("; "), /^snapshot deleted; Cannot export the VM: .* changed/);
});

test("a log export fails if the browser cannot store it", async (t) => {
  // One record with a payload of one byte: the seq 0 of its predecessor.
  const page = new Uint8Array(13).fill(1, 4, 5);
  stubApi(t, (path) => new Response(path.endsWith("after=0") ? page : null));
  assert.deepEqual(new Uint8Array(await (await readRawLog(signal)).arrayBuffer()), page);
  // In Chromium, a blob that did not fit in the store exists, but cannot be read.
  t.mock.method(Blob.prototype, "arrayBuffer", () => Promise.reject(new DOMException("", "NotReadableError")));
  assert.match(await readRawLog(signal).then(() => "accepted", textOf), /temporary storage is full/);
});
