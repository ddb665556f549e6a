// The host that serves a page stops responding, as after a power loss: it neither closes nor rejects connections.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, launch, visit } from "./browser.ts";
import { Site, until } from "./site.ts";
import { fillMemory } from "./vm-form.ts";

test("the page of `quorate web` is marked stale, then fails over to another host", async (t) => {
  const [site, browser] = [await Site.create(), await launch()];
  t.after(() => Promise.all([browser.close(), site.close()]));
  await (await site.add("n3")).join(site.first);
  await until("all three vote", () => assert.match(site.second.quorate("status"), /voters: +n1, n2, n3/));
  site.first.quorate("vm", "create", "web1", "--kernel", site.image("kernel"));
  const { page } = await visit(browser);
  await page.goto(`${await site.web()}vms/web1`);
  await button(page, "Edit").waitFor();

  site.first.freeze();
  const frozenAt = performance.now();
  const seconds = () => ((performance.now() - frozenAt) / 1000).toFixed(1);
  const isLive = (wanted: boolean) =>
    page.waitForFunction((wanted) => document.body.innerText.includes("Last updated at") !== wanted, wanted);
  await isLive(false);
  const staleAfter = seconds();
  await isLive(true);
  t.diagnostic(`the page was marked stale ${staleAfter} s after the failure, and was live again after ${seconds()} s`);

  await button(page, "Edit").click();
  await fillMemory(page, "3", "GiB");
  await button(page, "Save").click();
  await page.getByText("3 GiB").waitFor();
});
