// Verifying a log, and importing and exporting VMs, on a real site. The CLI, tar and qemu-img are the oracles.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { after, before, test, type TestContext } from "node:test";
import type { Browser, Page } from "playwright-core";
import { crc32c } from "../src/transfer/crc32c.ts";
import { axeViolations, button, type Cookies, launch, rootOn, visit } from "./browser.ts";
import { Sheet } from "./sheet.ts";
import { Site, until } from "./site.ts";

let site: Site;
let browser: Browser;
let cookies: Cookies;
const sheet = new Sheet();

const quorate = (line: string) => site.first.quorate(...line.split(" "));
const sh = (script: string) => execFileSync("sh", ["-ec", script], { cwd: site.image(""), encoding: "utf8" });
const namesOf = (noun: string) => (JSON.parse(quorate(`${noun} list -o json`)) as { items: { name: string }[] }).items.map((it) => it.name);
const inventory = () => [...namesOf("vm"), ...namesOf("disk")].sort();

interface Spec {
  nics: { bridge?: string; link_down?: boolean }[];
  cpu?: { weight?: number | null };
  first_boot?: { user_data: string };
}
const vmOf = (name: string) => (JSON.parse(quorate(`vm show ${name} -o json`)) as { item: { status: string; spec: Spec } }).item;

function contentOf(disk: string): Buffer {
  const file = site.image(`download-${randomBytes(4).toString("hex")}`);
  quorate(`disk download ${disk} ${file}`);
  return readFileSync(file);
}

/** Spans three grain tables, of which the second is empty, and ends inside a grain. */
const ROOT = Buffer.alloc((65 << 20) + 4096);
for (const offset of [0, (5 << 20) - 1000, ROOT.length - 70_000]) randomBytes(70_000).copy(ROOT, offset);
/** The portal replaces a zero-width space in texts that it shows, but must keep it in a definition. */
const USER_DATA = "#cloud-config\n# <비밀>\u200b\n";

before(async () => {
  [site, browser] = await Promise.all([Site.create([], { single: true }), launch()]);
  cookies = await rootOn(browser, site.first);
  writeFileSync(site.image("root.raw"), ROOT);
  writeFileSync(site.image("user-data"), USER_DATA);
  const devices = `--nic id=net0,bridge=br0 --cdrom ${site.image("tools.iso")} --user-data ${site.image("user-data")}`;
  quorate(`vm create web1 --firmware uefi --cpu-weight 900 --image ${site.image("root.raw")} ${devices}`);
});

after(async () => {
  await sheet.print(browser, "../target/portal-transfer-sheet.png");
  await browser.close();
  await site.close();
});

async function open(t: TestContext, path: string) {
  const { page, context } = await visit(browser, { as: cookies });
  t.after(() => context.close());
  await page.goto(site.first.url + path);
  const dialog = page.getByRole("dialog");
  return { page, dialog, submit: dialog.locator("[type=submit]") };
}

async function checkAppearance(page: Page, name: string): Promise<void> {
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    await page.waitForFunction((isDark) => document.documentElement.className.includes("dark") === isDark, colorScheme === "dark");
    await sheet.take(page, `${name}, ${colorScheme}`);
  }
  assert.deepEqual(await axeViolations(page, "[role=dialog]"), []);
}

async function openImport(t: TestContext) {
  const opened = await open(t, "/vms");
  const { page, dialog } = opened;
  await button(page, "Import VM").click();
  const select = (...names: string[]) => dialog.getByLabel("OVA, or definition").setInputFiles(names.map((it) => site.image(it)));
  return { ...opened, select, name: dialog.getByRole("textbox", { name: "Name", exact: true }) };
}

test("the portal and the CLI agree on intact, truncated, modified and incomplete logs", async (t) => {
  quorate(`events export ${site.image("events.log")}`);
  const records: Buffer[] = [];
  for (let rest = readFileSync(site.image("events.log")); rest.length > 0; rest = rest.subarray(records.at(-1)?.length)) {
    records.push(rest.subarray(0, 12 + rest.readUInt32LE(4)));
  }
  const corrupt = Buffer.from(records[2] ?? assert.fail());
  corrupt.writeUInt8(corrupt.readUInt8(corrupt.length - 1) ^ 1, corrupt.length - 1);
  const forged = Buffer.from(corrupt);
  forged.writeUInt32LE(crc32c(forged.subarray(2, 8), forged.subarray(12)), 8);
  const withThird = (...third: Buffer[]) => Buffer.concat([...records.slice(0, 2), ...third, ...records.slice(3)]);

  const { page, dialog, submit } = await open(t, "/events");
  await button(page, "Verify exported log").click();
  const verifyBoth = async (log: Buffer) => {
    const file = site.image(`log-${randomBytes(4).toString("hex")}`);
    writeFileSync(file, log);
    await dialog.getByLabel("Log file").setInputFiles(file);
    await submit.click();
    return site.first.quorateAsync("events", "verify", file, "-o", "json").catch((error: unknown) => String(error));
  };
  const failures = [
    [Buffer.concat(records).subarray(0, -5), /the last \d+ bytes are not a complete batch/],
    [withThird(corrupt), /after seq 2: (?:the )?record checksum does not match/],
    [withThird(forged), /seq 4 does not follow seq 3/],
    [withThird(), /seq 4 does not follow seq 2/],
  ] as const;
  for (const [log, pattern] of failures) {
    const expected = pattern.exec(await verifyBoth(log))?.[0] ?? assert.fail(`the CLI does not report ${pattern.source}`);
    await dialog.getByRole("alert").getByText(expected.replace("record", "the record")).waitFor();
  }
  for (const log of [records.slice(2), records]) {
    const { batches, first, seq, hash } = JSON.parse(await verifyBoth(Buffer.concat(log))) as Record<string, number | string>;
    await dialog.getByText(first === 1 ? "from the start of the log" : "Earlier batches are not included").waitFor();
    assert.deepEqual(await dialog.getByRole("definition").allInnerTexts(), [batches, first, seq, hash].map(String));
  }
  await checkAppearance(page, "verify");
});

test("an export is a valid OVA that the CLI imports, and never leaves its snapshot", async (t) => {
  const { page, dialog, submit } = await open(t, "/vms/web1");
  const downloads: string[] = [];
  page.on("download", (download) => downloads.push(download.suggestedFilename()));
  const openDialog = async () => {
    await button(page, "Actions for web1").click();
    await page.getByRole("menuitem", { name: "Export…" }).click();
  };
  const snapshotIsDeleted = () =>
    until("the snapshot is deleted", () => {
      assert.doesNotMatch(quorate("snapshot list web1"), /export-/);
      assert.doesNotMatch(quorate("job list -o json"), /"(waiting|running|failed)"/);
    });

  // The download stays pending until the user cancels.
  await page.route("**/content?*", () => undefined);
  await openDialog();
  await dialog.getByText("CD-ROM drives").waitFor();
  await dialog.getByText("TPM keys and cloud-init data").waitFor();
  await Promise.all([page.waitForRequest("**/content?*"), submit.click()]);
  assert.match(quorate("snapshot list web1"), /export-\d{10}/);
  await page.keyboard.press("Escape");
  await checkAppearance(page, "export");
  await button(page, "Cancel").click();
  await dialog.waitFor({ state: "detached" });
  await snapshotIsDeleted();
  await page.unrouteAll();

  // A full blob store, as Chromium reports it: the blob exists, but cannot be read.
  await page.evaluate(() => {
    const original = Object.getOwnPropertyDescriptor(Blob.prototype, "arrayBuffer") ?? {};
    Blob.prototype.arrayBuffer = () => {
      Object.defineProperty(Blob.prototype, "arrayBuffer", original);
      return Promise.reject(new DOMException("", "NotReadableError"));
    };
  });
  await openDialog();
  await submit.click();
  await dialog.getByRole("alert").getByText("temporary storage is full").waitFor();
  await snapshotIsDeleted();

  await page.route("**/content?*", (route) => route.abort(), { times: 1 });
  const [download] = await Promise.all([page.waitForEvent("download"), submit.click()]);
  await download.saveAs(site.image("portal.ova"));
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual(downloads, ["web1.ova"]);
  await snapshotIsDeleted();

  assert.equal(sh("mkdir out; tar -xvf portal.ova -C out"), "vm.ovf\nvm.mf\ndisk1.vmdk\nefivars.raw\n");
  assert.equal(sh("cd out; sha256sum vm.ovf disk1.vmdk efivars.raw").replace(/(\w+) {2}(.*)/g, "SHA256($2)= $1"), sh("cat out/vm.mf"));
  sh("qemu-img check -f vmdk out/disk1.vmdk; qemu-img compare -f vmdk -F raw out/disk1.vmdk root.raw");
  assert.match(sh("qemu-img info out/disk1.vmdk"), new RegExp(`\\(${ROOT.length} bytes\\)[^]*streamOptimized`));
  assert.equal(sh("qemu-img map --output=json out/disk1.vmdk").match(/"data": true/g)?.length, 3, "zero grains are skipped");
  quorate(`import ${site.image("portal.ova")} --upload --name by-cli --unique`);
  assert.ok(contentOf("by-cli-root").equals(ROOT));
  assert.ok(contentOf("by-cli-efivars").equals(contentOf("web1-efivars")));
  assert.equal(vmOf("by-cli").spec.first_boot?.user_data, USER_DATA);
});

test("an OVA of the CLI is imported, and a damaged one creates nothing", async (t) => {
  quorate(`vm export web1 ${site.image("cli.ova")}`);
  const ova = readFileSync(site.image("cli.ova"));
  const disk = ova.indexOf("KDMV");
  writeFileSync(site.image("short.ova"), ova.subarray(0, disk + 100_000));
  writeFileSync(site.image("corrupt.ova"), Buffer.from(ova).fill("x", disk + 100_000, disk + 100_010));
  const [{ page, dialog, submit, select, name }, existing] = [await openImport(t), inventory()];
  const selectAsCopy = async (file: string) => {
    await select(file);
    await dialog.getByText("Disk root: disk1.vmdk (vmdk").waitFor();
    await name.fill("copy");
    await dialog.getByText("To import a copy").waitFor();
    await dialog.getByLabel("New MAC addresses and UUID").check();
    await dialog.getByRole("listitem").getByText("MAC address").waitFor();
  };
  await select("short.ova");
  await dialog.getByRole("alert").getByText("the archive is truncated").waitFor();
  assert.ok(await submit.isDisabled());
  await selectAsCopy("corrupt.ova");
  await submit.click();
  await dialog.getByRole("alert").getByText("disk1.vmdk: its SHA256 checksum differs from the manifest").waitFor();
  await dialog.getByText("The imported VM is not started").scrollIntoViewIfNeeded();
  await checkAppearance(page, "import of a corrupt OVA");
  assert.deepEqual(inventory(), existing);

  // The first upload request is lost. The second completes its disk, but its response is lost.
  await page.evaluate(() => {
    const original = fetch;
    let uploads = 0;
    window.fetch = async (path, init) => {
      if (typeof path !== "string" || init?.method !== "PUT" || ++uploads > 2) return original(path, init);
      if (uploads === 2) {
        await original(path, init);
        const readDisk = async () => (await (await original(path.replace("/content", ""))).json()) as { item: { upload: unknown } };
        while ((await readDisk()).item.upload) await new Promise((done) => setTimeout(done, 100));
      }
      throw new TypeError("Failed to fetch");
    };
  });
  await selectAsCopy("cli.ova");
  const dropped = (setting: string) => dialog.getByRole("listitem").filter({ hasText: `--keep ${setting}` });
  for (const [setting, label] of Object.entries({ links: "Keep links up", resources: "Keep resource settings" })) {
    await dropped(setting).waitFor();
    await dialog.getByLabel(label).check();
    await dropped(setting).waitFor({ state: "detached" });
  }
  await dialog.getByLabel("Keep NIC settings").check();
  await dialog.getByLabel("Keep probes").check();
  await dialog.getByLabel("Keep resource settings").uncheck();
  await dropped("resources").scrollIntoViewIfNeeded();
  await sheet.take(page, "kept and dropped settings");
  await submit.click();
  await page.getByRole("heading", { name: "copy", level: 1 }).waitFor();
  assert.ok(contentOf("copy-root").equals(ROOT));
  assert.ok(contentOf("copy-efivars").equals(contentOf("web1-efivars")));
  const { status, spec } = vmOf("copy");
  assert.deepEqual([status, spec.first_boot?.user_data], ["Down", USER_DATA]);
  assert.deepEqual([spec.nics.map((nic) => nic.link_down ?? false), spec.cpu?.weight ?? null], [[false], null]);
});

test("a libvirt definition is imported with its images, and a failure or a cancellation is rolled back", async (t) => {
  const disk = (file: string, format: string, target: string) =>
    `<disk type="file" device="disk"><driver type="${format}"/><source file="/images/${file}"/><target dev="${target}" bus="virtio"/></disk>`;
  const nic = `<interface type="network"><source network="Office LAN (second floor)"/><model type="virtio"/></interface>`;
  const devices = disk("os.qcow2", "qcow2", "vda") + disk("data.img", "raw", "vdb") + nic;
  writeFileSync(
    site.image("db.xml"),
    `<domain type="kvm"><name>db</name><memory unit="MiB">512</memory><os><type>hvm</type></os><devices>${devices}</devices></domain>`,
  );
  // The guest has written a qcow2 image to the start of its raw disk.
  sh("head -c 1M /dev/urandom >os.raw; qemu-img convert -O qcow2 os.raw data.img; gzip <data.img >good.gz; head -c 500 data.img >bad");
  const [{ page, dialog, submit, select }, existing] = [await openImport(t), inventory()];
  await select("data.img", "db.xml");
  await dialog.getByText("/images/os.qcow2 is not among the files").waitFor();
  await dialog.getByText("imported unchanged, because the definition declares it raw").waitFor();
  await dialog.getByText("is neither a network of this site nor a valid bridge name").waitFor();
  await checkAppearance(page, "import of a libvirt definition");
  await dialog.getByLabel("Disk vda").setInputFiles(site.image("bad"));
  await dialog.getByText("bad (qcow2").waitFor();
  assert.ok(await submit.isDisabled());
  await dialog.getByLabel("Network for Office LAN").selectOption("Host bridge…");
  await dialog.getByLabel("Bridge for Office LAN").fill("br7");
  const isRolledBack = () => until("the import is rolled back", () => assert.deepEqual(inventory(), existing));

  await Promise.all([page.waitForRequest((request) => request.method() === "DELETE"), submit.click()]);
  await dialog.getByRole("alert").getByText("past the end of the file").waitFor();
  await sheet.take(page, "a failed conversion");
  await isRolledBack();

  await dialog.getByLabel("Disk vda").setInputFiles(site.image("good.gz"));
  await dialog.getByText("good.gz (qcow2, gzip").waitFor();
  await submit.click();
  await page.getByRole("heading", { name: "db", level: 1 }).waitFor();
  assert.ok(contentOf("db-vda").equals(readFileSync(site.image("os.raw"))));
  assert.ok(contentOf("db-vdb").equals(readFileSync(site.image("data.img"))));
  assert.equal(vmOf("db").spec.nics[0]?.bridge, "br7");
  quorate("vm delete db");
  await isRolledBack();

  // The upload stays pending until the user cancels.
  await page.route("**/content", () => undefined);
  await page.goto(`${site.first.url}/vms`);
  await button(page, "Import VM").click();
  sh("cp data.img os.qcow2; sed 's/Office LAN (second floor)/br0/' db.xml >db2.xml");
  await select("db2.xml", "os.qcow2", "data.img");
  await Promise.all([page.waitForRequest("**/content"), submit.click()]);
  assert.deepEqual(inventory(), [...existing, "db", "db-vda", "db-vdb"].sort());
  await sheet.take(page, "an upload");
  await button(page, "Cancel").click();
  await button(page, "Discard").click();
  await dialog.waitFor({ state: "detached" });
  await isRolledBack();
});

test("one VM of a KubeVirt file is imported with an empty disk", async (t) => {
  const vm = (name: string) => {
    const domain = { memory: { guest: "512Mi" }, devices: { disks: [{ name: "scratch", disk: { bus: "virtio" } }] } };
    const spec = { domain, volumes: [{ name: "scratch", emptyDisk: { capacity: "2Mi" } }] };
    return JSON.stringify({ apiVersion: "kubevirt.io/v1", kind: "VirtualMachine", metadata: { name }, spec: { template: { spec } } });
  };
  writeFileSync(site.image("vms.yaml"), `${vm("left")}\n---\n${vm("right")}\n`);
  const { page, dialog, submit, select } = await openImport(t);
  await select("vms.yaml");
  await dialog.getByRole("alert").getByText("it contains 2 VMs").waitFor();
  await dialog.getByLabel("VM in the file").fill("right");
  await submit.click();
  await page.getByRole("heading", { name: "right", level: 1 }).waitFor();
  assert.ok(contentOf("right-scratch").equals(Buffer.alloc(2 << 20)));
});
