// The jobs that need a running guest and a second host, in order. The CLI checks each result.

import assert from "node:assert/strict";
import { test } from "node:test";
import { axeViolations, button, launch, rootOn, visit } from "./browser.ts";
import { noKvm, powerOffAndClose, serialEcho, start } from "./guest.ts";
import { noMigration, Site, until } from "./site.ts";

test(
  "a guest migrates to a chosen host, fails back and shuts down, and a lost host is confirmed off",
  { skip: noKvm() || noMigration },
  async (t) => {
    const [site, browser] = [await Site.create(), await launch()];
    t.after(async () => {
      await browser.close();
      await powerOffAndClose(site);
    });
    const show = (noun: string, name: string) =>
      (JSON.parse(site.first.quorate(noun, "show", name, "-o", "json")) as { item: { status: string; host_name?: string } }).item;
    const isUpOn = (host: string) =>
      until(`web1 runs on ${host}`, () => {
        const { status, host_name } = show("vm", "web1");
        assert.deepEqual([status, host_name], ["Up", host]);
      });
    start(site, site.first, "web1", serialEcho("web1 is here"));
    const { page } = await visit(browser, { as: await rootOn(browser, site.first) });
    const dialog = page.getByRole("dialog");

    await page.goto(`${site.first.url}/vms`);
    await button(page, "Actions for web1").click();
    await page.getByRole("menuitem", { name: "Migrate", exact: true }).click();
    await dialog.getByRole("radio", { name: "n2" }).check();
    assert.deepEqual(await axeViolations(page), []);
    await dialog.getByRole("button", { name: "Migrate", exact: true }).click();
    await isUpOn("n2");

    site.first.quorate("host", "maintenance", "n2", "--wait");
    await isUpOn("n1");
    await page.goto(`${site.first.url}/hosts/n2`);
    await button(page, "Activate and migrate VMs back").click();
    await isUpOn("n2");

    // This guest ignores the power button.
    await page.goto(`${site.first.url}/vms/web1`);
    await button(page, "Shut down").click();
    await until("web1 shuts down", () => assert.equal(show("vm", "web1").status, "PoweringDown"));
    site.first.quorate("vm", "stop", "web1", "--power-off", "--wait");

    await site.second.stop();
    await page.goto(`${site.first.url}/hosts/n2`);
    await until("n2 is unreachable", () => assert.equal(show("host", "n2").status, "NonResponsive"));
    await button(page, "Confirm host is powered off").click();
    await dialog.getByRole("button", { name: "Confirm host is powered off" }).click();
    await until("n2 is fenced", () =>
      assert.match(site.first.quorate("events", "--entity", "host/n2", "-o", "json"), /"kind":"HostFenced"/),
    );
  },
);
