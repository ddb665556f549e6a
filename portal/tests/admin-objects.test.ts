// Affinity groups, pools, storage domains, API tokens and directories in the browser. The CLI checks the results.

import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { mkdtempSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { Admin } from "./admin.ts";
import { button, visit } from "./browser.ts";
import { BASE, certify, CLIENT, Provider, READER, Slapd } from "./directories.ts";
import { noKvm, start, typewriter } from "./guest.ts";
import { Site, until } from "./site.ts";
import { cellOf, enabledActions, rowNames, rowOf } from "./table.ts";

type Row = Record<string, unknown>;

let admin: Admin;

before(async () => {
  admin = await Admin.start([], { single: true });
});

after(() => admin.close("admin-objects"));

const named = (command: string, name: string) => admin.json<Row[]>(command).find((it) => it.name === name);
const pick = (row: Row | undefined, ...keys: string[]) => keys.map((key) => row?.[key]);
/** The kernel does not exist, so the VM never runs. */
const createVm = (name: string, options = "") => admin.cli(`vm create ${name} --kernel ${admin.site.image("kernel")} ${options}`.trim());

test("an affinity group is created, edited and deleted", async () => {
  for (const name of ["dns1", "dns2", "dns3"]) createVm(name);
  admin.cli("cluster create other");
  createVm("elsewhere", "--cluster other");
  const definition = (name: string) => {
    const group = named("affinity list", name);
    return [...pick(group, "cluster_name", "among_vms", "with_hosts", "priority", "hosts"), (group?.vms as string[]).sort()];
  };
  await admin.open("/affinity-groups");
  await admin.click("Create affinity group");
  await admin.fill({ Name: "no spaces", dns1: true, dns2: true });
  await admin.expectError("Name", /./);
  assert.equal(await admin.field("elsewhere").count(), 0, "only the VMs of the cluster are offered");
  await admin.fill({ Name: "dns", "Host rule": ["On the group’s hosts (soft)"], n1: true, Priority: "1.5" });
  await admin.expectError("Priority", /whole number from 1 to 100/);
  await admin.inspect("affinity group");
  await admin.fill({ Priority: "70" });
  await admin.submit();
  assert.deepEqual(definition("dns"), ["Default", "apart", "prefer-together", 70, ["n1"], ["dns1", "dns2"]]);

  await admin.choose("dns", "Edit");
  await admin.fill({ Name: "resolvers", dns1: false, dns3: true, "VM rule": ["Same host (hard)"] });
  admin.cli("affinity set dns --priority 20");
  await admin.submit();
  const edited = ["Default", "together", "prefer-together", 20, ["n1"], ["dns2", "dns3"]];
  assert.deepEqual(definition("resolvers"), edited, "a concurrent change of another field is kept");
  await rowOf(admin.page, "resolvers").getByText("Satisfied").waitFor();
  await admin.choose("resolvers", "Delete");
  await admin.submit();
  assert.deepEqual(admin.json("affinity list"), []);
});

test("a violated affinity rule is shown with its VM", { skip: noKvm() }, async () => {
  start(admin.site, admin.site.first, "web1", typewriter());
  admin.cli("affinity create avoid --hosts prefer-apart --vm web1 --host n1");
  await admin.open("/affinity-groups");
  await rowOf(admin.page, "avoid").getByText("Violated").waitFor();
  await rowOf(admin.page, "avoid").getByText("web1 runs on n1, but the host is in the group.").waitFor();
  await admin.inspectPage("affinity groups");
  admin.cli("vm stop web1 --power-off --wait");
  await rowOf(admin.page, "avoid").getByText("Satisfied").waitFor();
});

test("a pool is created, edited and deleted, and a user with a role on it takes a VM", async () => {
  const { site, browser } = admin;
  admin.cli("disk create base --size 1MiB");
  createVm("golden", "--disk id=root,path=disk:base");
  admin.cli("template create golden gold");
  const definition = () => pick(named("pool list", "lab"), "template", "size", "prestarted", "stateless");
  await admin.open("/pools");
  await admin.click("Create pool");
  await admin.fill({ Name: "lab", Template: ["gold@1"], "Number of VMs": "1", "Prestarted VMs": "2", Stateless: true });
  await admin.expectError("Number of VMs", /cannot prestart more/);
  await admin.inspect("pool");
  await admin.fill({ "Prestarted VMs": "0" });
  await admin.submit();
  assert.deepEqual(definition(), ["gold@1", 1, 0, true]);
  await admin.choose("lab", "Edit");
  await admin.fill({ "Number of VMs": "2", Stateless: false });
  await admin.submit();
  assert.deepEqual(definition(), ["gold@1", 2, 0, false]);
  await until("the pool is filled", async () => assert.equal(await cellOf(admin.page, "lab", "Available").getByRole("link").count(), 2));
  await admin.inspectPage("pools");

  admin.cli("user create student");
  admin.cli("role grant operator --user student --pool lab");
  const student = await visit(browser);
  await student.page.goto(`${site.first.url}/#signin=${admin.cli("user token student").trim()}`);
  await button(student.page, "Allocate VM").click();
  await student.page.getByRole("dialog").locator("[type=submit]").click();
  await student.page.getByRole("link", { name: "My VMs" }).waitFor();
  const taken = Object.entries(named("pool list", "lab")?.vms as Row).flatMap(([vm, isTaken]) => (isTaken ? [vm] : []));
  assert.equal(taken.length, 1);
  await student.page.getByRole("heading", { level: 1, name: taken[0] ?? "", exact: true }).waitFor();
  await student.context.close();

  admin.cli("pool take lab");
  await cellOf(admin.page, "lab", "Available").getByText("None").waitFor();
  await admin.click("Allocate VM");
  await admin.expectError(null, /all its VMs are taken; an admin can raise/);
  await admin.inspect("take");
  await admin.dismiss("Cancel");
  await admin.choose("lab", "Delete");
  await admin.submit();
  assert.deepEqual(admin.json("pool list"), []);
});

test("a storage domain is edited, detached, deleted, scanned and imported with its VM", async () => {
  const { page, dialog } = admin;
  const dir = mkdtempSync(admin.site.image("domain"));
  await admin.open("/storage");
  await admin.click("Create storage domain");
  await admin.fill({ Name: "data", Type: ["Shared directory (mounted on all hosts)"], Path: "relative" });
  await admin.expectError("Path", /absolute path/);
  await admin.fill({ Path: `${dir}/` });
  await admin.submit();
  assert.deepEqual(admin.json("storage show data").place, { shared: { path: dir } });
  admin.cli("disk create kept --size 1MiB --storage data");
  createVm("keeper", "--disk id=root,path=disk:kept");

  await admin.choose("data", "Edit");
  await admin.fill({ Name: "archive", "Low space warning": "1", "Critical free space": "0.5", Required: false });
  await admin.inspect("edit domain");
  await admin.submit();
  assert.deepEqual(pick(admin.json("storage show archive"), "warning_percent", "critical_bytes", "required"), [1, 512 << 20, false]);
  await page.getByRole("link", { name: "archive" }).click();
  await page.getByText("512 MiB").waitFor();
  await admin.inspectPage("domain");
  await page.goBack();

  await admin.choose("archive", "Delete");
  await admin.expectError(null, /detach it first, or select “Force”/);
  await admin.inspect("delete domain");
  await admin.dismiss("Cancel");
  await admin.choose("archive", "Detach");
  await admin.submit();
  await until("the domain is detached", () => assert.equal(admin.json("storage show archive").status, "Detached"));
  await admin.choose("archive", "Delete");
  await admin.submit();
  assert.equal(named("storage list", "archive"), undefined);
  admin.cli("vm delete keeper");

  await admin.click("Import storage domain");
  await admin.fill({ Name: "back", Type: ["Shared directory (mounted on all hosts)"], Path: dir });
  await admin.click("Scan");
  await dialog.getByRole("group", { name: "Contents" }).getByText("keeper", { exact: true }).waitFor();
  assert.equal(named("storage list", "back"), undefined, "a scan imports nothing");
  await admin.inspect("import");
  await admin.fill({ Name: "restored" });
  await admin.click("Scan");
  await admin.click("Import");
  await button(page, "Actions for restored").waitFor();
  assert.deepEqual(pick(admin.json("storage show restored"), "status", "disks"), ["Active", 1]);
  assert.equal(admin.json("vm show keeper").status, "Down");

  await admin.choose("restored", "Delete");
  await admin.fill({ Force: true });
  await admin.submit();
  assert.equal(named("storage list", "restored"), undefined);
});

test("a storage domain that another site has not detached is imported only with Force", async (t) => {
  const { dialog } = admin;
  const dir = mkdtempSync(admin.site.image("foreign"));
  const lost = await Site.create([], { single: true });
  t.after(() => lost.close());
  lost.first.quorate("storage", "create", "theirs", "--shared", dir);
  await lost.first.stop();
  await admin.open("/storage");
  await admin.click("Import storage domain");
  await admin.fill({ Name: "forced", Type: ["Shared directory (mounted on all hosts)"], Path: dir });
  await admin.click("Scan");
  await dialog.getByText("has not detached this domain").waitFor();
  await admin.click("Import");
  await admin.expectError(null, /detach it there, or select “Force”/);
  await admin.inspect("import of an attached domain");
  await admin.fill({ Force: true });
  await admin.submit();
  assert.equal(admin.json("storage show forced").status, "Active");
});

test("API tokens are shown once, have the chosen rights and lifetime, and are revoked", async () => {
  const { site, page, dialog } = admin;
  const create = async (values: Parameters<Admin["fill"]>[0]) => {
    await admin.click("Create token");
    await admin.fill(values);
    if (values.User) await admin.inspect("token");
    await admin.submitButton.click();
    const secret = await dialog.locator(".command code").innerText();
    await admin.dismiss("Done");
    return secret;
  };
  const sessionOf = (token: string) => site.first.request("GET", "/v1/session", {}, { headers: { authorization: `Bearer ${token}` } });
  admin.cli("user create robot");
  admin.cli("role grant viewer --user robot");
  await admin.open("/people");
  const grafana = await create({
    Description: "grafana",
    Role: ["Operator: start, stop, migrate, use consoles"],
    "Expires after": ["7 days"],
  });
  const backup = await create({ Description: "backup", Role: ["Same as a user"], User: ["robot@local"] });
  assert.equal((await sessionOf(grafana)).purpose, "operator");
  assert.deepEqual(pick(await sessionOf(backup), "name", "purpose"), ["robot@local", "viewer"]);
  const listed = () => admin.json<Record<string, string>[]>("token list").find(({ note }) => note === "grafana") ?? {};
  const { id, created = "", expires = "" } = listed();
  assert.equal(Date.parse(expires) - Date.parse(created), 7 * 86_400_000);

  await page.getByText("Acts as robot@local").waitFor();
  assert.ok(!(await page.content()).includes(grafana));
  await admin.choose(`Token ${String(id)} (grafana)`, "Revoke");
  await admin.submit();
  assert.equal(listed().status, "revoked");
  assert.match((await sessionOf(grafana)).type ?? "", /unauthenticated/);
  await rowOf(page, /grafana/).waitFor({ state: "detached" });
  await page.getByLabel("Show sessions and invalid tokens").check();
  await rowOf(page, /Operator.*Revoked/).waitFor();
});

test("an LDAP directory and an OpenID Connect provider are added, filtered, tested and deleted", async (t) => {
  const { site, page, dialog } = admin;
  certify(site.dir);
  const [slapd, provider] = [await Slapd.start(site.dir, "ldap"), await Provider.start(site.dir)];
  t.after(async () => {
    provider.stop();
    await slapd.stop();
  });
  const pem = readFileSync(join(site.dir, "ca.pem"), "utf8");
  await admin.open("/people");
  await admin.click("Add directory");
  await admin.fill({ Name: "corp", "Server URLs": slapd.urls[1], "User base DN": BASE, "Bind DN": READER, Password: "wrong" });
  await admin.submitButton.click();
  await admin.expectError("CA certificate", /certificate/);
  await admin.field("CA certificate file").setInputFiles({ name: "ca.cer", mimeType: "", buffer: new X509Certificate(pem).raw });
  await until("the DER file is converted", async () => assert.equal(await admin.field("CA certificate").inputValue(), pem.trim()));
  await admin.submitButton.click();
  await admin.expectError("Password", /rejects “Bind DN” or its password/);
  await admin.inspect("LDAP");
  await admin.fill({ Password: "reader's password" });
  await admin.submit();
  const ldap = { urls: [slapd.urls[1]], base_dn: BASE, group_base_dn: null, bind_dn: READER, user_attribute: null };
  assert.deepEqual(named("directory list", "corp")?.protocol, { ldap });

  await admin.choose("corp", "Edit filters");
  await admin.fill({ "User filter": "(uid=nobody)", "Group filter": "(cn=web)" });
  await admin.submitButton.click();
  await admin.expectError("User filter", /no user below/);
  await admin.inspect("filters");
  await admin.fill({ "User filter": "(uid=bob)" });
  await admin.submit();
  assert.deepEqual(named("directory list", "corp")?.filters, { user_filter: "(uid=bob)", group_filter: "(cn=web)" });

  admin.cli("role grant operator --group web@corp");
  await admin.choose("corp", "Test user");
  await admin.fill({ "User name": "nobody" });
  await admin.submitButton.click();
  await admin.expectError(null, /“User base DN”/);
  await admin.fill({ "User name": "bob" });
  await admin.submitButton.click();
  await dialog.getByText(`uid=bob,${BASE}`).waitFor();
  assert.match(await dialog.innerText(), /Bob Park[^]*web\S* \(has a role\)[^]*Role on the site\s+Operator/);
  await admin.inspect("test user");
  await admin.discard();

  await admin.click("Add directory");
  await admin.fill({ Name: "sso", Type: ["OpenID Connect"], "Issuer URL": provider.issuer, "Client ID": CLIENT.id });
  await admin.fill({ "Client secret": CLIENT.secret, "Groups claim": "realm_access.roles", "CA certificate": pem });
  await admin.inspect("OpenID Connect");
  await admin.submit();
  const { oidc } = named("directory list", "sso")?.protocol as { oidc: Row };
  assert.deepEqual(pick(oidc, "issuer", "client_id", "groups_claim", "scopes"), [provider.issuer, CLIENT.id, "realm_access.roles", null]);
  await admin.choose("sso", "Edit");
  await admin.fill({ Scopes: "openid groups", "CA certificate": pem });
  assert.ok(await admin.submitButton.isDisabled(), "an edit cannot drop the client secret");
  await admin.fill({ "Client secret": CLIENT.secret });
  await admin.submit();
  assert.deepEqual(named("directory list", "sso")?.protocol, { oidc: { ...oidc, scopes: "openid groups" } });

  admin.cli("role grant viewer --user Dana@example.com@sso");
  const dana = await visit(admin.browser);
  await dana.page.goto(site.first.url);
  await button(dana.page, "Sign in with sso").click();
  await dana.page.getByRole("heading", { name: "Overview" }).waitFor();
  await dana.context.close();

  assert.doesNotMatch(await page.content(), /reader's password|with\+signs/);
  await admin.inspectPage("users");
  await admin.choose("corp", "Delete");
  await admin.submit();
  assert.equal(named("directory list", "corp"), undefined);
});

test("a viewer reads the administration pages, and is offered no change", async () => {
  admin.cli("affinity create viewed --vms apart");
  const { page, context, consoleErrors } = await visit(admin.browser);
  await page.goto(`${admin.site.first.url}/#signin=${admin.cli("token create --purpose viewer").trim()}`);
  const pages = {
    "Affinity groups": "Create affinity group",
    Pools: "Create pool",
    Users: "Add directory",
    "Site settings": "Create webhook",
  };
  for (const [name, control] of Object.entries(pages)) {
    await page.getByRole("navigation").getByRole("link", { name }).click();
    assert.ok(await button(page, control).isDisabled(), control);
    if (name === "Affinity groups") await rowOf(page, "viewed").waitFor();
    for (const row of await rowNames(page)) assert.deepEqual(await enabledActions(page, row), [], row);
  }
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});
