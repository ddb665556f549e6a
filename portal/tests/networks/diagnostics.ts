// Packet capture and the explanation of a connection.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import type { TrafficExplanation } from "../../src/networks/networks.ts";
import { axeViolations, button } from "../browser.ts";
import { HEADER_BLOCKS, PACKET_BLOCK } from "../pcapng.ts";
import { assertAccessibleAndFits, open, PHONE, quorate, sheet, textbox } from "./fixture.ts";

test("a capture is downloaded, and keeps its complete packets if it is stopped or interrupted", async () => {
  const { page, context, dialog } = await open("/vms/web1/hardware");
  const start = () => dialog.locator("[type=submit]").click();
  const complete = Buffer.concat([...HEADER_BLOCKS, PACKET_BLOCK, PACKET_BLOCK]);
  const assertDownloads = async (action: () => Promise<void>) => {
    const [download] = await Promise.all([page.waitForEvent("download"), action()]);
    assert.deepEqual([download.suggestedFilename(), readFileSync(await download.path())], ["web1-net0.pcapng", complete]);
  };
  await button(page, "Capture: net0").click();
  await start();
  await dialog.getByRole("alert").getByText("it is not running, or its NIC net0 is not plugged").waitFor();

  // The responses are mocked, because no VM runs.
  await page.route("**/capture", (route) => route.fulfill({ contentType: "application/x-pcapng", body: complete }));
  const seconds = dialog.getByRole("spinbutton", { name: "Seconds", exact: true });
  await seconds.fill("61");
  await dialog.getByText("Enter a whole number from 1 to 60.").waitFor();
  await seconds.fill("60");
  const command = "quorate vm capture web1 --nic net0 --for 60s --count 1000 --snap-length 1600 --write web1-net0.pcapng";
  await dialog.getByText(command, { exact: true }).waitFor();
  const [request] = await Promise.all([page.waitForRequest("**/capture"), assertDownloads(start)]);
  assert.deepEqual(request.postDataJSON(), { seconds: 60, packets: 1000, snap_length: 1600 });
  await dialog.waitFor({ state: "detached" });

  // A route cannot stream, so `fetch` is replaced. Each response stalls inside its third packet.
  const streams = await page.evaluateHandle(
    (bytes) => {
      const realFetch = fetch.bind(globalThis);
      const opened: ReadableStreamDefaultController[] = [];
      const start = (stream: ReadableStreamDefaultController) => {
        stream.enqueue(new Uint8Array(bytes));
        opened.push(stream);
      };
      globalThis.fetch = (path, init) =>
        typeof path === "string" && path.endsWith("/capture")
          ? Promise.resolve(new Response(new ReadableStream({ start })))
          : realFetch(path, init);
      return opened;
    },
    [...complete, ...PACKET_BLOCK.subarray(0, 30)],
  );
  const progress = dialog.getByText("Packets captured: 2", { exact: true });
  await button(page, "Capture: net0").click();
  await start();
  await progress.waitFor();
  await assertDownloads(() => streams.evaluate(([first]) => first?.error(new TypeError("network error"))));
  await dialog.getByText("The capture was interrupted.").waitFor();

  await start();
  await progress.waitFor();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "capture");
  await assertDownloads(() => button(page, "Stop and download").click());
  await dialog.waitFor({ state: "detached" });
  await context.close();
});

test("a connection is explained with the verdict and the steps of the CLI", async () => {
  const { page, context } = await open("/networks");
  const result = page.locator(".explanation");
  await page.setViewportSize(PHONE);
  await textbox(page, "Source").fill("192.0.2.7");
  await textbox(page, "Destination").fill("web1");
  await textbox(page, "Port").fill("443");
  await page.getByText("quorate network explain 192.0.2.7 'web1:443' --protocol tcp", { exact: true }).waitFor();
  await button(page, "Explain").click();
  await result.getByRole("heading", { name: "The connection is blocked", exact: true }).waitFor();
  const { item } = JSON.parse(quorate("network explain 192.0.2.7 web1:443 --protocol tcp -o json")) as { item: TrafficExplanation };
  assert.deepEqual([item.verdict, item.steps.at(-1)?.verdict], ["blocked", "allowed"]);
  const verdicts = await result.locator("li > .state").allTextContents();
  const texts = await result.locator("li > .state + span").allTextContents();
  assert.deepEqual(
    verdicts.map((verdict, index) => [verdict.toLowerCase(), texts[index]]),
    item.steps.map(({ verdict, text }) => [verdict, text.replaceAll("`", "")]),
  );
  await assertAccessibleAndFits(page, "explanation");

  await textbox(page, "Destination").fill("<img src=x>");
  await result.getByRole("heading").waitFor({ state: "detached" });
  await button(page, "Explain").click();
  await page.getByRole("alert").filter({ hasText: "<img src=x>" }).waitFor();
  assert.equal(await page.locator("img").count(), 0);
  await context.close();
});
