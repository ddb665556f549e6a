// The lifecycle of an image, from the browser upload to a VM created from a template.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { button, clippedText, axeViolations, scrollsHorizontally, launch, rootOn, visit, openTab } from "./browser.ts";
import { Sheet } from "./sheet.ts";
import { Site, until } from "./site.ts";
import { rowOf } from "./table.ts";

test("an upload is resumed, snapshotted, restored, and becomes a template, a VM and a clone", async (t) => {
  const [site, browser, sheet] = [await Site.create(), await launch(), new Sheet()];
  t.after(async () => {
    await sheet.print(browser, "../target/portal-storage-sheet.png");
    await browser.close();
    await site.close();
  });
  const { first } = site;
  const { page } = await visit(browser, { as: await rootOn(browser, first) });
  const dialog = page.getByRole("dialog");
  const submit = dialog.locator("[type=submit]");
  const choose = async (row: string, name: string) => {
    await button(page, `Actions for ${row}`).click();
    await page.getByRole("menuitem", { name }).click();
  };
  const finish = async (name?: string) => {
    if (name) await dialog.getByRole("textbox", { name: "Name" }).fill(name);
    await submit.click();
    await dialog.waitFor({ state: "detached" });
    await until("no job is in progress", async () =>
      assert.doesNotMatch(await page.evaluate(async () => (await fetch("/v1/jobs")).text()), /"(waiting|running|failed)"/),
    );
  };
  const [file, bytes] = [site.image("os.raw"), randomBytes(17 << 20)];
  writeFileSync(file, bytes);

  const assertRejected = async (buffer: Buffer, message: string) => {
    writeFileSync(site.image("other"), buffer);
    await dialog.getByLabel("File").setInputFiles(site.image("other"));
    await dialog.getByText(message).waitFor();
    assert.ok(await submit.isDisabled());
  };
  const ranges: unknown[] = [];
  await page.route("**/content", (route) =>
    ranges.push(route.request().headers()["content-range"]) === 2 ? route.abort() : route.continue(),
  );
  await page.goto(`${first.url}/images`);
  await button(page, "Upload image").click();
  await assertRejected(gzipSync("an image"), "Unsupported image format");
  await sheet.take(page, "an archive");
  await dialog.getByLabel("File").setInputFiles(file);
  await sheet.take(page, "upload");
  await submit.click();
  await dialog.getByRole("alert").waitFor();
  await sheet.take(page, "interrupted");
  await page.reload();
  await choose("os", "Resume upload");
  await assertRejected(randomBytes(bytes.length), "does not match the interrupted upload");
  await dialog.getByLabel("File").setInputFiles(file);
  await finish();
  assert.deepEqual(ranges.slice(2), [ranges[1]], "only the missing chunk is sent again");
  first.quorate("disk", "download", "os", site.image("back.raw"));
  assert.ok(bytes.equals(readFileSync(site.image("back.raw"))));

  // Like the CLI, this request sends no checksum.
  await page.evaluate(async () => {
    const body = JSON.stringify({ name: "begun", upload: { format: "raw", bytes: 1024 } });
    await fetch("/v1/disks", { method: "POST", headers: { "content-type": "application/json" }, body });
    const headers = { "content-type": "application/octet-stream" };
    await fetch("/v1/disks/begun/content", { method: "PUT", headers, body: "a".repeat(512) });
  });
  await choose("begun", "Resume upload");
  await assertRejected(Buffer.alloc(1024, "b"), "does not match the interrupted upload");
  writeFileSync(site.image("begun"), "a".repeat(1024));
  await dialog.getByLabel("File").setInputFiles(site.image("begun"));
  await finish();
  first.quorate("disk", "delete", "begun");

  first.quorate("vm", "create", "web1", "--kernel", site.image("kernel"), "--disk", "id=root,path=disk:os");
  await page.goto(`${first.url}/vms/web1`);
  await page.getByText("os, 17 MiB").waitFor();
  await openTab(page, "Snapshots");
  await button(page, "Create snapshot").click();
  await finish("fresh");
  first.quorate("vm", "set", "web1", "--memory", "3GiB");
  await openTab(page, "Summary");
  await page.getByText("3 GiB").waitFor();
  await openTab(page, "Snapshots");
  await button(page, "Restore").click();
  await page.getByText(/hardware configuration of web1, .* revert to .*\d/).waitFor();
  await finish();
  await openTab(page, "Summary");
  await page.getByText("512 MiB").waitFor();
  await openTab(page, "Snapshots");
  await sheet.take(page, "snapshots");
  await button(page, "Create template").click();
  await finish("gold");

  await page.goto(`${first.url}/templates`);
  await rowOf(page, "gold@1").waitFor();
  await sheet.take(page, "templates");
  await page.getByRole("link", { name: "Create VM: gold@1" }).click();
  await page.getByRole("textbox", { name: "Name", exact: true }).fill("web2");
  await page.getByLabel("Start after creation").selectOption("No");
  await button(page, "Create").click();
  await page.getByRole("heading", { name: "web2", level: 1 }).waitFor();
  await page.goto(`${first.url}/disks`);
  assert.match(first.quorate("vm", "list"), /web2/);
  await button(page, "Create disk").click();
  const sent: string[] = [];
  await page.route(/\/v1\/disks(\?|$)/, async (route) => {
    const body = route.request().postData();
    if (body) sent.push(body.includes("dry_run") ? "dry-run" : "write");
    if (body?.includes("dry_run")) return route.continue();
    const response = await route.fetch({ headers: { ...(await route.request().allHeaders()), "sec-fetch-site": "same-origin" } });
    if (!body) {
      // The list keeps showing the disk as it is while its job runs.
      const list = (await response.json()) as { items: { name: string }[] };
      const items = list.items.map((disk) => (disk.name === "spare" ? { ...disk, status: "Locked", bytes: 0 } : disk));
      return route.fulfill({ response, json: { ...list, items } });
    }
    // The form's shorter dry-run timer has fired by then.
    await page.evaluate(() => new Promise((done) => setTimeout(done, 500)));
    return route.fulfill({ response });
  });
  await dialog.getByLabel("Name").fill("spare");
  await page.keyboard.press("Enter");
  await dialog.waitFor({ state: "detached" });
  assert.equal(sent.at(-1), "write", "no dry run follows the write");
  await until("the disk is created", () => assert.match(first.quorate("disk", "show", "spare"), /status: +Ok/));
  await choose("spare", "Resize");
  await until("the suggested size follows the disk", async () => assert.equal(await dialog.getByRole("spinbutton").inputValue(), "21"));
  await page.unrouteAll({ behavior: "wait" });
  await finish();
  await page
    .getByText(/^21 GiB/)
    .first()
    .waitFor();
  first.quorate("vm", "create", "user", "--kernel", site.image("kernel"), "--disk", "id=root,path=disk:spare");
  await choose("spare", "Delete");
  await dialog.getByRole("alert").waitFor();
  // The open dialog notices that the cause of the rejection is gone.
  first.quorate("vm", "delete", "user");
  await finish();
  await page.getByRole("link", { name: "Storage domains" }).click();
  await button(page, "Create storage domain").click();
  await dialog.getByLabel("Path").fill(mkdtempSync(site.image("more")));
  await sheet.take(page, "domain");
  await finish("more");
  await choose("more", "Maintenance");
  await finish();
  await rowOf(page, "more").getByText("Maintenance").waitFor();
  await sheet.take(page, "storage");
  assert.deepEqual(await axeViolations(page), []);
  await page.setViewportSize({ width: 320, height: 640 });
  await sheet.take(page, "320");
  assert.equal(await scrollsHorizontally(page), false);
  assert.deepEqual(await clippedText(page), []);

  await page.setViewportSize({ width: 1280, height: 800 });
  await page.goto(`${first.url}/vms/web1`);
  await choose("web1", "Clone…");
  await finish("copy");
  await page.getByRole("heading", { name: "copy", level: 1 }).waitFor();
  await page.getByText("copy-root, 17 MiB").waitFor();
});

// A login needs a kernel with iSCSI, so only the dry run of the form reaches hostd.
test("an iSCSI domain is added with several portals, which can be changed", async (t) => {
  const [site, browser, sheet] = [await Site.create(), await launch(), new Sheet()];
  t.after(async () => {
    await sheet.print(browser, "../target/portal-iscsi-sheet.png");
    await browser.close();
    await site.close();
  });
  const { page } = await visit(browser, { as: await rootOn(browser, site.first) });
  const dialog = page.getByRole("dialog");
  const writes: { method: string; path: string; body: { place?: object } }[] = [];
  await page.route("**/v1/storage{,/**,?*}", (route) => {
    const [request, path] = [route.request(), new URL(route.request().url()).pathname];
    if (request.method() === "GET" && path.endsWith("/reservations")) {
      const hosts = [
        { host: "n1", key_hex: "0x5152000000000001", status: "registered", error: null },
        { host: "n2", key_hex: "0x5152000000000002", status: "failed", error: "all paths to LUN 1 are down" },
      ];
      return route.fulfill({ json: { applied_seq: 1, item: { enabled: true, reserved: false, hosts } } });
    }
    if (request.method() === "GET") {
      const domain = { id: "1", name: "fast", kind: "iscsi", location: "iqn.a LUN 1", status: "Active", keeper: null, space: null };
      return route.fulfill({ json: { applied_seq: 1, items: [{ ...domain, place, troubles: {} }] } });
    }
    const body = request.postDataJSON() as { dry_run?: boolean; place?: object };
    if (body.dry_run && path === "/v1/storage") return route.continue();
    if (!body.dry_run) writes.push({ method: request.method(), path, body });
    return route.fulfill({ json: { seq: 1, events: [] } });
  });
  const submit = async () => {
    await dialog.locator("[type=submit]").click();
    await dialog.waitFor({ state: "detached" });
    return writes.pop();
  };
  const place = {
    block: { luns: ["1", "36001405aabbccdd"], iscsi: { portal: "127.0.0.1:3260,[::1]:3260", target: "iqn.a", user: "lab" } },
  };

  await page.goto(`${site.first.url}/storage`);
  await button(page, "Create storage domain").click();
  await dialog.getByLabel("Type").selectOption("iscsi");
  // Discovery needs open-iscsi, so the host's response is simulated.
  await page.route("**/v1/iscsi-discoveries", (route) => {
    const { portal } = route.request().postDataJSON() as { portal: string };
    return route.fulfill({ json: { targets: portal === "127.0.0.1:3260" ? ["iqn.0", "iqn.a"] : [] } });
  });
  await dialog.getByLabel("Portals").fill("127.0.0.1");
  await button(page, "Discover targets").click();
  await dialog.getByRole("combobox", { name: "Target" }).selectOption("iqn.a");
  const fields = { Name: "fast", "CHAP user": "lab", "CHAP password": "secret", LUNs: "1, 36001405aabbccdd" };
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value);
  await dialog.getByLabel("Portals").fill("127.0.0.1, 127.0.0.1:3260");
  await dialog.getByText("is listed twice").waitFor();
  await dialog.getByLabel("Portals").fill("127.0.0.1, ::1");
  await dialog.getByText("is listed twice").waitFor({ state: "detached" });
  await sheet.take(page, "iSCSI");
  assert.deepEqual(await axeViolations(page), []);
  assert.deepEqual(await submit(), { method: "POST", path: "/v1/storage", body: { name: "fast", place, password: "secret" } });

  await button(page, "Create storage domain").click();
  await dialog.getByLabel("Type").selectOption("rbd");
  const cephKey = `AQ${"A".repeat(36)}==`;
  const rbd = { Name: "ceph", Monitors: "127.0.0.1", "Ceph user": "client.q", "Ceph key": cephKey, "RBD pool": "vms", "RBD image": "site" };
  for (const [label, value] of Object.entries(rbd)) await dialog.getByLabel(label).fill(value);
  assert.deepEqual((await submit())?.body, {
    name: "ceph",
    place: { rbd: { ceph: { monitors: ["127.0.0.1:6789"], client: "q" }, pool: "vms", image: "site" } },
    password: cephKey,
  });

  await button(page, "Actions for fast").click();
  await page.getByRole("menuitem", { name: "Edit portals" }).click();
  await sheet.take(page, "portals");
  assert.deepEqual(await axeViolations(page), []);
  await dialog.getByRole("textbox").fill("[::1]:3261");
  assert.deepEqual(await submit(), { method: "PUT", path: "/v1/storage/1/portals", body: { portals: ["[::1]:3261"] } });
  await button(page, "Actions for fast").click();
  await page.getByRole("menuitem", { name: "Reservations" }).click();
  await dialog.getByText("n2: failed all paths to LUN 1 are down").waitFor();
  await sheet.take(page, "reservations");
  assert.deepEqual(await axeViolations(page), []);
  await dialog.getByRole("checkbox").uncheck();
  assert.deepEqual(await submit(), { method: "PUT", path: "/v1/storage/1/reservations", body: { enabled: false } });
  await button(page, "Actions for fast").click();
  await page.getByRole("menuitem", { name: "Add LUNs" }).click();
  await dialog.getByRole("textbox").fill("2, 3");
  assert.deepEqual(await axeViolations(page), []);
  assert.deepEqual(await submit(), { method: "POST", path: "/v1/storage/1/luns", body: { luns: ["2", "3"] } });
  await button(page, "Actions for fast").click();
  await page.getByRole("menuitem", { name: "Refresh LUN sizes" }).click();
  assert.deepEqual(await submit(), { method: "POST", path: "/v1/storage/1/grow", body: {} });
});
