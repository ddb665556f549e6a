// Host networking and network roles.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Route } from "playwright-core";
import type { HostConfig, HostNetworkView, NetworkRoleView, PendingChange } from "../../src/networks/host-config.ts";
import { axeViolations, button, visit } from "../browser.ts";
import { definition, NICS } from "../host-network.ts";
import { rowAction } from "../table.ts";
import { assertAccessibleAndFits, browser, checkbox, link, PHONE, quorate, root, select, sheet, signIn, site, textbox } from "./fixture.ts";

test("a host's network is changed in one trial and released, and network roles are set and deleted", async () => {
  const markup = "<img src=x onerror=alert(1)>";
  const item: HostNetworkView = {
    host_name: "n1",
    config: { interfaces: {} },
    options: { interfaces: {} },
    pending_options: { interfaces: {} },
    nics: NICS,
    pending: null,
    last: null,
    edited: [],
    is_restored: false,
  };
  const neighbor = {
    interface: "eno1",
    chassis_id: "00:01:30:f9:ad:a0",
    port_id: "Gi1/0/7",
    system_name: "sw1",
    port_description: null,
    management_address: null,
    vlan: 10,
  };
  let items: NetworkRoleView[] = [];
  const writes: unknown[] = [];
  // A seq above the site's makes the page read again after each write.
  const FIRST_SEQ = 1_000_000;
  let seq = FIRST_SEQ;
  let failingReads = 0;
  // These routes are mocked, because a real change needs a host with systemd.
  const respond = (route: Route) => {
    const [method, path] = [route.request().method(), new URL(route.request().url()).pathname];
    if (method === "GET" && path.endsWith("/network-roles")) return route.fulfill({ json: { applied_seq: seq, items } });
    if (path.endsWith("/neighbors")) return route.fulfill({ json: { applied_seq: seq, items: [neighbor] } });
    if (method === "GET") return failingReads-- > 0 ? route.abort() : route.fulfill({ json: { applied_seq: seq, item } });
    const body: unknown = route.request().postDataJSON();
    if ((body as { dry_run?: true }).dry_run) return route.fulfill({ json: { seq, id: null } });
    writes.push([method, path, body]);
    // The first trial interrupts the connection, and the site does not change afterward.
    if (seq++ === FIRST_SEQ) failingReads = 1;
    if (path.endsWith("/network")) item.pending = { order: seq, change: body as PendingChange["change"], step: "awaits_confirmation" };
    return route.fulfill({ json: { seq, id: null } });
  };
  const mocked = /\/v1\/(hosts\/[^/]+\/network|(clusters\/[^/]+\/)?network-roles)/;
  const { page, context } = await visit(browser, { as: root });
  await page.route(mocked, respond);
  await page.goto(`${site.first.url}/hosts/n1/network`);
  const dialog = page.getByRole("dialog");
  const save = async (name: string) => {
    assert.deepEqual(await axeViolations(page), [], name);
    await sheet.take(page, name);
    await dialog.locator("[type=submit]").click();
    await dialog.waitFor({ state: "detached" });
  };
  const endTrial = (action: string, failure: string | null) => {
    const { order, change } = item.pending ?? assert.fail("no change is pending");
    Object.assign(item, { pending: null, last: { order, failure }, config: failure === null ? change.config : item.config });
    return button(page, action).click();
  };

  await page.getByText("Gi1/0/7").waitFor();
  await button(page, "Add interface").click();
  await checkbox(dialog, "eno2").check();
  await textbox(dialog, "Default gateways").fill("192.0.2.1");
  await save("add bond");
  await button(page, "Add interface").click();
  await select(dialog, "Kind").selectOption("bridge");
  await select(dialog, "Port").selectOption("bond0");
  await dialog.locator("[type=submit]").click();
  assert.ok(await button(page, "Review and apply").isDisabled());
  await button(page, "Evacuate for maintenance").click();
  await dialog.locator("[type=submit]").click();
  await button(page, "Review and apply").click();
  await dialog.getByLabel("Timeout in seconds").fill("30");
  await checkbox(dialog, "Skip checks").check();
  await save("apply");
  await button(page, "Cancel change").waitFor();
  await assertAccessibleAndFits(page, "pending change");
  await endTrial("Cancel change", `${markup} has no link`);
  await page.getByText(`${markup} has no link`).waitFor();
  assert.equal(await page.locator("img").count(), 0);

  // The draft survives the failure.
  await button(page, "Review and apply").click();
  await checkbox(dialog, "Discard existing settings").check();
  await dialog.locator("[type=submit]").click();
  await button(page, "Confirm change").waitFor();
  await endTrial("Confirm change", null);
  await page.getByText("The last change succeeded.").waitFor();
  await button(page, "Release").click();
  await save("release");

  const config: HostConfig = {
    interfaces: {
      bond0: definition({ kind: { bond: { mode: "active-backup", members: ["eno1", "eno2"] } } }),
      br0: definition({ kind: { bridge: { port: "bond0" } }, addresses: ["192.0.2.11/24"], gateways: ["192.0.2.1"] }),
    },
  };
  const [path, empty] = ["/v1/hosts/1/network", { interfaces: {} }];
  const options = { options: empty, expected_options: empty };
  assert.deepEqual(writes.splice(0), [
    ["PUT", path, { config, expected: empty, ...options, timeout_s: 30, discard: false, skip_checks: true }],
    ["POST", `${path}/cancel`, {}],
    ["PUT", path, { config, expected: empty, ...options, timeout_s: 90, discard: true, skip_checks: false }],
    ["POST", `${path}/confirm`, {}],
    ["PUT", path, { config: empty, expected: config, ...options, timeout_s: 90, discard: false, skip_checks: false }],
  ]);

  await link(page.getByRole("navigation"), "Networks").click();
  await button(page, "Set role").click();
  await select(dialog, "Role").selectOption("storage");
  await textbox(dialog, "Subnet").fill("198.51.100.0/24");
  items = [{ cluster: 1, cluster_name: "Default", role: "storage", subnet: "198.51.100.0/24", hosts_without_address: ["n2"] }];
  await save("set role");
  await page.getByText("Hosts without an address in this subnet: n2").waitFor();
  await assertAccessibleAndFits(page, "network roles");
  await rowAction(page, "storage role of Default", "Delete");
  await save("delete role");
  assert.deepEqual(writes, [
    ["PUT", "/v1/clusters/1/network-roles/storage", { subnet: "198.51.100.0/24" }],
    ["DELETE", "/v1/clusters/1/network-roles/storage", {}],
  ]);
  await context.close();
  quorate("host activate n1 --no-wait");

  Object.assign(item, { edited: ["/etc/systemd/network/10-quorate-br0.network"], is_restored: true });
  const viewer = await signIn("nora", "viewer");
  await viewer.page.route(mocked, respond);
  await viewer.page.setViewportSize(PHONE);
  await viewer.page.emulateMedia({ colorScheme: "dark" });
  await viewer.page.goto(`${site.first.url}/hosts/n1/network`);
  for (const text of ["10-quorate-br0.network", "did not work after a reboot", "Confirm the change"])
    await viewer.page.getByText(text).waitFor();
  assert.equal(await viewer.page.locator(".host-network button:not(th *, [aria-disabled=true])").count(), 0);
  await assertAccessibleAndFits(viewer.page, "host network of a viewer");
  assert.deepEqual(viewer.consoleErrors(), []);
  await viewer.context.close();
});
