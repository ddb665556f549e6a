// Host and site administration in the browser. The CLI, a simulated BMC and a webhook receiver check the results.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { compareDigests } from "../src/site-settings/digests.ts";
import { Admin } from "./admin.ts";
import { Bmc, BMC_PASSWORD } from "./bmc.ts";
import { button } from "./browser.ts";
import { until } from "./site.ts";
import { cellOf, rowOf } from "./table.ts";

let admin: Admin;
/** The upgrade command of each host waits for the file `result`, and exits with its content. */
const upgradeDir = mkdtempSync(join(tmpdir(), "quorate-upgrade-"));

before(async () => {
  const wait = `while [ -d ${upgradeDir} ] && [ ! -s ${upgradeDir}/result ]; do sleep 0.1; done`;
  admin = await Admin.start(["[upgrade]", `command = '${wait}; echo no mirror; exit $(cat ${upgradeDir}/result)'`]);
});

after(async () => {
  rmSync(upgradeDir, { recursive: true });
  await admin.close("admin-site");
});

const eventData = (kind: string) =>
  admin
    .cli(`events --kind ${kind} -o json`)
    .split("\n")
    .filter(Boolean)
    .map((line) => (JSON.parse(line) as { data: Record<string, unknown> }).data);

test("a host's settings and log level are changed, and its log is shown", async () => {
  await admin.open("/hosts/n2");
  await admin.page.getByText("SPM priority").waitFor();
  await admin.choose("n2", "Edit");
  await admin.fill({ Name: "n1" });
  await admin.submitButton.click();
  await admin.expectError("Name", /n1/);
  await admin.fill({ Name: "n2", "Failure domain": "rack7", Labels: "gpu, ssd", "SPM priority": ["Never"] });
  await admin.inspect("edit host");
  await admin.submit();
  const { failure_domain, labels, spm_priority } = admin.json("host show n2");
  assert.deepEqual([failure_domain, labels, spm_priority], ["rack7", ["gpu", "ssd"], -1]);

  await admin.choose("n2", "Set log level");
  await admin.fill({ Level: ["Per module"], Filter: "hostd=loud", Duration: ["10 minutes"] });
  await admin.submitButton.click();
  await admin.expectError("Filter", /Invalid log level/);
  await admin.inspect("log level");
  await admin.fill({ Filter: "info,hostd::reconcile=debug" });
  await admin.submit();
  const line = admin
    .cli("host log n2")
    .split("\n")
    .find((it) => it.includes("log level was changed"));
  assert.match(line ?? "", /info,hostd::reconcile=debug.*seconds=600\b/);

  await admin.choose("n2", "Show log");
  await admin.fill({ Filter: "LOG LEVEL was changed" });
  assert.equal(await admin.dialog.getByRole("region", { name: "Latest log lines" }).textContent(), line);
  await admin.inspect("log");
  await admin.dismiss("Done");
});

test("the voters are set, and fencing is disarmed and armed", async () => {
  await admin.open("/site");
  for (const option of ["5: tolerates two host failures", "3: tolerates one host failure"]) {
    await admin.click("Set number of voters");
    assert.notEqual(await admin.field("Maximum number of voters").inputValue(), option[0], "the current limit is preselected");
    await admin.fill({ "Maximum number of voters": [option] });
    if (option.startsWith("5")) await admin.inspect("voters");
    await admin.submit();
  }
  assert.deepEqual(eventData("VoterCountChanged"), [{ voters: 5 }, { voters: 3 }]);

  await admin.click("Disarm fencing");
  await admin.inspect("disarm");
  assert.doesNotMatch(admin.cli("status"), /disarmed/, "nothing changes before the confirmation");
  await admin.submitButton.click();
  await button(admin.page, "Arm fencing").waitFor();
  assert.match(admin.cli("status"), /disarmed/);
  await admin.click("Arm fencing");
  await admin.submit();
  await button(admin.page, "Disarm fencing").waitFor();
  assert.doesNotMatch(admin.cli("status"), /disarmed/);

  await admin.click("Compare hosts");
  await until("the hosts are at one seq", async () => {
    await admin.click("Refresh");
    await admin.dialog.locator("code").first().waitFor();
    assert.match(await admin.dialog.innerText(), /All hosts have the same state/);
    const { hosts } = admin.json<{ hosts: { digest: { digest: string } }[] }>("site state digest");
    assert.ok((await admin.dialog.innerText()).includes(hosts[1]?.digest.digest.slice(0, 16) ?? "?"));
  });
  await admin.inspect("digests");
  await admin.dismiss("Done");
});

test("the failover profile is set, and the history hosts are those of the CLI", async () => {
  await admin.open("/site");
  for (const [label, profile] of [
    ["Fast: about 15 s", "fast"],
    ["Default: about 30 s", "default"],
  ] as const) {
    await admin.click("Set failover profile");
    await admin.fill({ "Failover profile": [label] });
    await admin.inspect(`failover-${profile}`);
    await admin.submit();
    await admin.page.getByRole("main").getByText(label).waitFor();
  }
  assert.deepEqual(eventData("FailoverProfileChanged"), [{ profile: "fast" }, { profile: "default" }]);

  await admin.click("Check history");
  await admin.dialog.getByText("Elected", { exact: true }).first().waitFor();
  const items = admin.json<{ host_name: string; state: string }[]>("site history");
  assert.ok(items.length > 0);
  for (const { host_name, state } of items) {
    assert.match(await admin.dialog.innerText(), new RegExp(`${host_name}\\s+Elected\\s+${state}`, "i"));
  }
  await admin.inspect("history-hosts");
  await admin.dismiss("Done");
});

test("state digests differ only if their hosts are at the same seq", () => {
  const at = (seq: number, digest: string, head_hash = "h") => ({
    host: 1,
    name: "n",
    digest: { seq, digest, head_hash, feature_level: 1 },
  });
  assert.equal(compareDigests([at(1, "a"), at(1, "a")]), "equal");
  assert.equal(compareDigests([at(1, "a"), at(2, "c"), at(1, "b")]), "different");
  assert.equal(compareDigests([at(1, "a"), at(1, "a", "other")]), "different");
  assert.equal(compareDigests([at(1, "a"), at(2, "b")]), "incomplete");
  assert.equal(compareDigests([at(1, "a"), { host: 2, name: "n", digest: null }]), "incomplete");
});

test("a webhook is created with a secret that is shown once, resends events, and is deleted", async (t) => {
  const received: { path: string; body: string; signature: string }[] = [];
  const receiver = createServer((request, response) => {
    void text(request).then((body) => {
      received.push({ path: request.url ?? "", body, signature: String(request.headers["quorate-signature"]) });
      response.end();
    });
  });
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  t.after(() => receiver.close().closeAllConnections());
  const origin = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}`;

  admin.cli("cluster create earlier");
  await admin.open("/site");
  await admin.click("Create webhook");
  await admin.fill({ Name: "chat", URL: "no address" });
  await admin.expectError("URL", /Invalid receiver address/);
  await admin.fill({ URL: `${origin}/private-path`, "All events": false, Filter: "ClusterCr", ClusterCreated: true });
  await admin.inspect("webhook");
  await admin.submitButton.click();
  const secret = await admin.dialog.locator(".command code").innerText();
  await admin.inspect("signing secret");
  await admin.dismiss("Done");
  const [webhook] = admin.json<Record<string, unknown>[]>("webhook list");
  assert.deepEqual([webhook?.name, webhook?.url, webhook?.kinds], ["chat", `${origin}/...`, ["ClusterCreated"]]);

  await cellOf(admin.page, "chat", "Resumes after seq").getByText(/^\d+$/).waitFor();

  admin.cli("cluster create later");
  const { path, body, signature } = await until("the event arrives", () => received[0] ?? assert.fail());
  const [, time = "", hash] = /^t=(\d+),v1=(\w+)$/.exec(signature) ?? [];
  assert.equal(hash, createHmac("sha256", secret).update(`${time}.${body}`).digest("hex"));
  assert.equal(path, "/private-path");
  assert.match(body, /"later"/);

  await admin.choose("chat", "Resend events");
  await admin.inspect("resend");
  await admin.submit();
  await until("the earlier event arrives", () => assert.ok(received.some((it) => it.body.includes('"earlier"'))));

  await admin.click("Create webhook");
  await admin.fill({ Name: "chat", URL: origin });
  await admin.expectError("Name", /already in use/);
  assert.ok(await admin.submitButton.isDisabled(), "creating does not replace a webhook");
  await admin.discard();
  assert.doesNotMatch(await admin.page.content(), new RegExp(`${secret}|private-path`));

  await admin.choose("chat", "Edit");
  await admin.fill({ URL: origin, "Signing secret": "short", "Use the CloudEvents format": true });
  await admin.expectError("Signing secret", /5 bytes/);
  await admin.fill({ "Signing secret": "0123456789abcdef" });
  await admin.submit();
  const [edited] = admin.json<Record<string, unknown>[]>("webhook list");
  assert.deepEqual([edited?.cloud_events, edited?.kinds], [true, ["ClusterCreated"]]);
  await admin.inspectPage("site settings");
  await admin.choose("chat", "Delete");
  await admin.submit();
  assert.deepEqual(admin.json("webhook list"), []);
});

test("the support bundle has the files of the CLI's bundle, and no cloud-init settings", async () => {
  const { site, page } = admin;
  const [userData, fromCli] = [site.image("user-data"), site.image("cli.tar.gz")];
  writeFileSync(userData, "#cloud-config\npassword: guest-s3cret\n");
  admin.cli(`vm create 서버 --hostname web --kernel ${site.image("kernel")} --user-data ${userData}`);
  assert.match(admin.cli("vm show 서버 -o json") + admin.cli("events -o json"), /first_boot/);
  await admin.open("/site");
  await admin.click("Download bundle");
  await admin.inspect("bundle");
  const [download] = await Promise.all([page.waitForEvent("download"), admin.submit()]);
  assert.match(download.suggestedFilename(), /^quorate-berlin-\d{8}T\d{6}Z\.tar\.gz$/);
  admin.cli(`support collect --file ${fromCli}`);
  const file = await download.path();
  const tar = (...args: string[]) => execFileSync("tar", args, { encoding: "utf8", maxBuffer: 1 << 26 });
  const namesIn = (archive: string) => tar("-tzf", archive).replace(/^[^/]+/gm, "");
  assert.equal(namesIn(file), namesIn(fromCli));
  const content = (name: string) => tar("-xzOf", file, "--wildcards", `*/${name}`);
  assert.equal((JSON.parse(content("vms.json")) as { name: string }[])[0]?.name, "서버");
  assert.equal(content("n2/configuration.txt"), tar("-xzOf", fromCli, "--wildcards", "*/n2/configuration.txt"));
  assert.match(content("events.jsonl"), /"VmDefined"/);
  assert.doesNotMatch(content("*"), /first_boot|guest-s3cret/);
});

test("an upgrade is started and stopped, and a failure is shown", async () => {
  const steps = () => admin.json<{ upgrade: string | object | null }[]>("host list").map(({ upgrade }) => upgrade);
  await admin.open("/site");
  await admin.click("Upgrade hosts");
  await admin.fill({ "All hosts that are up": false });
  assert.ok(await admin.submitButton.isDisabled(), "no selection does not mean all hosts");
  await admin.fill({ n1: true, n2: true });
  await admin.inspect("upgrade");
  await admin.submitButton.click();
  await admin.page.getByText("Upgrading", { exact: true }).waitFor();
  assert.equal(steps()[0], "waits");
  assert.deepEqual(eventData("SiteUpgradeOrdered")[0]?.reboot, false);
  await admin.click("Stop upgrade");
  await admin.submit();
  assert.equal(steps()[0], null);
  writeFileSync(join(upgradeDir, "result"), "7");
  await admin.page.getByText(/no mirror/).waitFor();
  assert.match(JSON.stringify(steps()[1]), /^{"failed":.*no mirror/);
});

test("a fence device is created, tested, edited and deleted, and switches the host's power", async (t) => {
  const { page, site } = admin;
  const bmc = await Bmc.start(join(site.dir, "bmc"));
  t.after(() => bmc.stop());
  const devices = () => admin.json("host show n2").fence_devices;
  await admin.open("/hosts/n2/fencing");
  await admin.click("Add fence device");
  await admin.fill({ "Network port": String(bmc.port), Address: "127.0.0.1", "User name": "admin", Password: BMC_PASSWORD, Name: "bmc" });
  await admin.fill({ "Other options": "lanplus" });
  await admin.expectError("Other options", /not KEY=VALUE/);
  await admin.fill({ "Other options": "lanpus=1" });
  await admin.expectError("Other options", /did you mean lanplus/);
  await admin.inspect("fence device");
  await admin.fill({ "Other options": "power_wait = 0" });
  await admin.submit();
  const options = { ip: "127.0.0.1", ipport: String(bmc.port), username: "admin", power_wait: "0" };
  const device = { name: "bmc", agent: "fence_ipmilan", options, secrets: ["password"], order: 1 };
  assert.deepEqual(devices(), [device]);

  await admin.choose("bmc", "Edit");
  await admin.fill({ Order: "2" });
  assert.ok(await admin.submitButton.isDisabled(), "an edit cannot drop the password");
  await admin.fill({ Password: BMC_PASSWORD });
  await admin.submit();
  assert.deepEqual(devices(), [{ ...device, order: 2 }]);
  await admin.click("Test fence devices");
  await rowOf(admin.dialog, "bmc").getByText("Passed").waitFor();
  await admin.inspect("fence test");
  await admin.dismiss("Done");
  assert.ok(!(await page.content()).includes(BMC_PASSWORD));

  // The simulated BMC does not stop hostd, whose heartbeats would clear the result.
  admin.cli("host maintenance n2 --wait");
  await site.second.stop();
  await admin.choose("n2", "Power off");
  await admin.inspect("power off");
  assert.ok(bmc.isOn, "nothing is switched before the confirmation");
  await admin.submit();
  await page.getByText("The host is powered off.").waitFor();
  assert.ok(!bmc.isOn);
  await admin.inspectPage("host");
  await admin.choose("n2", "Power on");
  await admin.submit();
  await until("the BMC is on", () => assert.ok(bmc.isOn));

  await admin.choose("bmc", "Delete");
  await admin.submit();
  assert.deepEqual(devices(), []);
  await admin.choose("n2", "Power on");
  await admin.expectError(null, /no fence device$/);
  await admin.dismiss("Cancel");
  await admin.choose("n2", "Delete");
  await admin.submit();
  assert.deepEqual(
    admin.json<{ name: string }[]>("host list").map(({ name }) => name),
    ["n1"],
  );
});

test("on a phone, More leads to the pages that the bottom bar lacks", async () => {
  const { page } = admin;
  await admin.open("/");
  const links = async (place: "navigation" | "main") =>
    Promise.all((await page.getByRole(place).getByRole("link").all()).map((link) => link.getAttribute("href")));
  await page.getByRole("link", { name: "Site settings" }).waitFor();
  const all = await links("navigation");
  await page.setViewportSize({ width: 320, height: 640 });
  await page.getByRole("link", { name: "More", exact: true }).click();
  await page.getByRole("heading", { name: "More" }).waitFor();
  assert.deepEqual([...(await links("navigation")), ...(await links("main"))].sort(), [...all, "/more"].sort());
  await admin.inspectPage("more");
});
