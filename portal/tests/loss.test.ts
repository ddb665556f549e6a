// The host that serves a page falls silent, as one without power does: it closes no connection, and refuses none.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, launch, visit } from "./browser.ts";
import { Site, until } from "./site.ts";

test("the page of `quorate web` says that it is old, and goes on at another host", async (t) => {
  const [site, browser] = [await Site.make(), await launch()];
  t.after(() => Promise.all([browser.close(), site.close()]));
  (await site.add("n3")).quorate("join", "--wait", site.first.quorate("token", "create").trim());
  await until("all three vote", () => assert.match(site.second.quorate("status"), /voters: +\d+, \d+, \d+/));
  site.first.quorate("vm", "create", "web1", "--kernel", site.image("kernel"));
  const { page } = await visit(browser);
  await page.goto(`${await site.web()}vms/web1`);
  await button(page, "Change").waitFor();

  site.first.freeze();
  const lost = performance.now();
  const seconds = () => ((performance.now() - lost) / 1000).toFixed(1);
  const isLive = (wanted: boolean) =>
    page.waitForFunction((wanted) => document.body.innerText.includes("What you see is as of") !== wanted, wanted);
  await isLive(false);
  const said = seconds();
  await isLive(true);
  t.diagnostic(`it said so ${said} s after the loss, and was live again after ${seconds()} s`);

  await button(page, "Change").click();
  await page.getByRole("dialog").getByLabel("Memory").fill("3");
  await button(page, "Save").click();
  await page.getByText("3 GiB").waitFor();
});
