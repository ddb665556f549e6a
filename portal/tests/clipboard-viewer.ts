// The portal as a viewer for `lab show clipboard`. `jepsen/lab/src/scenario/clipboard.rs` describes the commands.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { launch, visit } from "./browser.ts";

/** Emulated hosts are slow. */
const TIMEOUT_MS = 180_000;

const [url = "", tokenFile = "", vm = ""] = process.argv.slice(2);
const browser = await launch();
const { page, context } = await visit(browser);
context.setDefaultTimeout(TIMEOUT_MS);
await context.grantPermissions(["clipboard-read", "clipboard-write"]);
const response = await context.request.post(`${url}/v1/session`, { data: { secret: readFileSync(tokenFile, "utf8").trim() } });
assert.equal(response.status(), 200, await response.text());

let connections = 0;
page.on("websocket", () => (connections += 1));
await page.goto(`${url}/screen/${vm}`);
// noVNC's canvas is transparent until the first update.
await page.waitForFunction(() => document.querySelector("canvas")?.getContext("2d")?.getImageData(0, 0, 1, 1).data[3]);
const initialConnections = connections;
const button = (name: string) => page.getByRole("button", { name, exact: true });
await button("Clipboard").click();
console.log("ready");

for await (const line of createInterface({ input: process.stdin })) {
  assert.equal(connections, initialConnections, "the console has reconnected");
  if (line === "paste") {
    if (await button("Copy").isEnabled()) await button("Copy").click();
    console.log(await page.evaluate(() => navigator.clipboard.readText()));
  } else {
    await page.getByLabel("Text for the guest").fill(line.replace(/^copy /, ""));
    await button("Send to guest").click();
    console.log("copied");
  }
}
await browser.close();
