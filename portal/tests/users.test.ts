// Users sign in on a follower with a password, LDAP or OpenID Connect, and see only what their roles allow.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import {
  button,
  type Cookies,
  clippedText,
  axeViolations,
  scrollsHorizontally,
  launch,
  rootOn,
  visit,
  type Visitor,
  openTab,
} from "./browser.ts";
import { BASE, certify, CLIENT, HOSTILE_NAME, type TokenOverrides, newKeys, Provider, READER, Slapd } from "./directories.ts";
import { noKvm, powerOffAndClose, serialEcho, start } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { type ApiResponse, Site } from "./site.ts";
import { fillMemory } from "./vm-form.ts";
import { cellOf, rowNames, rowOf } from "./table.ts";

let site: Site;
let browser: Browser;
let servers: [Slapd, Slapd];
let provider: Provider;
let root: Cookies;
const sheet = new Sheet();

const quorate = (line: string, ...more: string[]) => site.first.quorate(...line.split(" "), ...more);
const file = (name: string) => join(site.dir, name);
const setLdap = (name: string, url: string, more: string) =>
  quorate(`directory set-ldap ${name} --url ${url} --base-dn ${BASE} ${more}`.trim());

before(async () => {
  site = await Site.create();
  browser = await launch(site.first);
  certify(site.dir);
  servers = [await Slapd.start(site.dir, "ldap1"), await Slapd.start(site.dir, "ldap2")];
  provider = await Provider.start(site.dir);
  // These files use the encodings that Windows saves.
  writeFileSync(file("bind"), "\ufeffreader's password\r\n", "utf16le");
  execFileSync("openssl", ["x509", "-in", file("ca.pem"), "-outform", "der", "-out", file("ca.cer")]);
  writeFileSync(file("client"), CLIENT.secret);
  setLdap(
    "corp",
    `${servers[0].urls[0]},${servers[1].urls[1]}`,
    `--bind-dn ${READER} --secret-file ${file("bind")} --ca-file ${file("ca.cer")}`,
  );
  await site.first.quorateAsync(
    ...`directory set-oidc sso --issuer ${provider.issuer}/ --client-id ${CLIENT.id} --secret-file ${file("client")} --ca-file ${file("ca.pem")}`.split(
      " ",
    ),
  );
  for (const name of ["web1", "web2", "payroll"]) quorate(`vm create ${name} --kernel ${site.image("kernel")}`);
  quorate("role grant admin --group", "Virt Admins@corp");
  quorate("role grant viewer --group Auditors@sso");
  quorate("role grant admin --group web@corp --vm web1");
  root = await rootOn(browser, site.first);
});

after(async () => {
  await sheet.print(browser, "../target/portal-people-sheet.png");
  await browser.close();
  provider.stop();
  for (const server of servers) await server.stop();
  await powerOffAndClose(site);
});

/** Signs in with the keyboard only. */
async function signIn(user: string, password = `${user}'s password`): Promise<Visitor> {
  const visitor = await visit(browser);
  await visitor.page.goto(site.second.url);
  await visitor.page.getByLabel("User name").waitFor();
  // Discard the console error for the unauthenticated request.
  visitor.consoleErrors();
  await visitor.page.keyboard.type(user);
  await visitor.page.keyboard.press("Tab");
  await visitor.page.keyboard.type(`${password}\n`);
  return visitor;
}

let attempts = 0;

/** Each attempt uses a new source address, because failures are rate-limited by address. */
function attempt(method: string, body: object): Promise<ApiResponse> {
  attempts += 1;
  return site.second.request("POST", `/v1/session/${method}`, body, { localAddress: `127.0.1.${attempts}` });
}

const byLdap = (user: string, password: string) => attempt("password", { directory: "corp", user, password });
const heading = (page: Page, name: string) => page.getByRole("heading", { name, exact: true });

/** Checks a page in the light theme at desktop width, and in the dark theme and Korean at phone width. */
async function checkPage(name: string, as: Cookies, path: string, loaded: string): Promise<void> {
  for (const options of [{}, { theme: "dark", language: "ko", width: 320 }] as const) {
    const { page, context } = await visit(browser, { ...options, as });
    await page.goto(site.first.url + path);
    await page.locator(loaded).first().waitFor();
    await sheet.take(page, name);
    assert.deepEqual([await axeViolations(page), await clippedText(page), await scrollsHorizontally(page)], [[], [], false], name);
    await context.close();
  }
}

test("an unusable directory configuration is rejected with the reason", () => {
  const [url, ca] = [servers[0].urls[1], `--ca-file ${file("ca.pem")}`];
  assert.throws(() => setLdap("bad", url, ""), /signed by an untrusted CA; specify that CA with --ca-file/);
  assert.throws(() => setLdap("bad", url, `--ca-file ${file("ca.key")}`), /PEM certificates and no private key/);
  assert.throws(() => setLdap("bad", url, `${ca} --bind-dn ${READER} --secret-file ${file("client")}`), /rejects --bind-dn/);
  assert.throws(() => setLdap("bad", url, ca), /does not show dc=example,dc=com.*--bind-dn/);
  assert.throws(() => setLdap("bad", "127.0.0.1", ca), /not like ldaps:/);
  assert.throws(
    () => quorate(`directory set-oidc bad --client-id a --issuer ${provider.issuer.replace("https", "http")}`),
    /not an https:\/\/ URL/,
  );
  assert.doesNotMatch(quorate("directory list"), /bad/);
});

test("LDAP sign-in needs the password and a role, and normalizes the user name", async () => {
  for (const [user, password] of [
    ["alice", "bob's password"],
    ["alice", ""],
    ["al*", "alice's password"],
    ["unknown", "x"],
  ] as const) {
    assert.equal((await byLdap(user, password)).detail, "the name or the password is wrong", `${user} ${password}`);
  }
  assert.match((await byLdap("carol", "carol's password")).detail ?? "", /has no role;.*--user carol@corp/);
  const alice = await byLdap(" ALICE@corp", "alice's password");
  assert.deepEqual([alice.name, alice.purpose], ["alice@corp", "admin"]);
});

test("an administrator creates a user and grants a role, and the log records the actor", async () => {
  const { page, context, consoleErrors } = await signIn("alice");
  await page.getByRole("link", { name: "Users", exact: true }).click();
  await page.getByText(HOSTILE_NAME).waitFor();
  assert.equal(await page.locator("img").count(), 0);
  await button(page, "Create user").click();
  await page.getByLabel("User name").fill("erin");
  await page.getByLabel("Password").fill("erin's first password");
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "a user");
  await button(page, "Create").click();
  await page.getByRole("link", { name: "erin@local" }).waitFor();
  await button(page, "Add permission").click();
  await page.getByLabel("Name", { exact: true }).fill("erin");
  await page.getByLabel("VM", { exact: true }).fill("web2");
  await page.getByText("quorate role grant operator --user erin --vm web2").waitFor();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "a role");
  await button(page, "Add").click();
  await page.getByRole("link", { name: "alice@corp" }).click();
  await page.getByText("Role operator on VM web2 granted to user erin@local").waitFor();
  await sheet.take(page, "audit");
  assert.match(quorate("events --actor user/alice@corp"), /RoleGranted .*user\/alice@corp/);
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a local user changes their password, and is signed out when disabled", async () => {
  const { page, context } = await signIn("erin@local", "erin's first password");
  await rowOf(page, "web2").waitFor();
  await button(page, "Settings and session").click();
  await page.getByRole("menuitem", { name: "Change password" }).click();
  await page.getByLabel("Current password").fill("erin's first password");
  for (const label of ["New password", "Confirm password"]) await page.getByLabel(label).fill("erin's second password");
  await button(page, "Save").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  const as = async (which: string) =>
    (await attempt("password", { directory: "local", user: "Erin", password: `erin's ${which} password` })).name;
  assert.deepEqual([await as("first"), await as("second")], [undefined, "erin@local"]);
  quorate("user set erin --enabled false");
  await page.getByText("Your session has ended.").waitFor();
  await context.close();
});

test("a user with per-VM roles sees only those VMs as roles are granted and revoked", async () => {
  const { page, context, consoleErrors } = await signIn("bob");
  await rowOf(page, "web1").waitFor();
  quorate("vm set payroll --vcpus 2");
  quorate("vm set web1 --vcpus 2");
  await cellOf(page, "web1", "vCPUs").getByText("2").waitFor();
  assert.deepEqual(await page.getByRole("heading").allInnerTexts(), ["My VMs"]);
  assert.deepEqual(await rowNames(page), ["web1"]);
  quorate("role grant viewer --user bob@corp --vm web2");
  await rowOf(page, "web2").waitFor();
  await page.getByRole("link", { name: "web1" }).click();
  await openTab(page, "Hardware");
  await button(page, "Add disk").hover();
  await page.getByText("It needs the role admin on the cluster").waitFor();
  await button(page, "Edit").click();
  await Promise.all([page.waitForResponse((it) => it.status() === 422), fillMemory(page, "3", "MiB")]);
  await fillMemory(page, "3", "GiB");
  await button(page, "Save").click();
  await page.getByText("3 GiB").waitFor();
  await sheet.take(page, "one of mine");
  quorate("role grant viewer --user bob@corp");
  await page.getByRole("link", { name: "Hosts" }).waitFor();
  quorate("role revoke --user bob@corp");
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a console closes when the user loses the required role", { skip: noKvm() }, async () => {
  start(site, site.first, "build", serialEcho("hello, bob"));
  quorate("role grant operator --user bob@corp --vm build");
  const { page, context, consoleErrors } = await signIn("bob");
  await page.getByRole("link", { name: "Serial console", exact: true }).click();
  await page.locator(".xterm-rows").getByText("hello, bob").waitFor();
  assert.deepEqual(consoleErrors(), []);
  await checkPage("my VMs", await context.cookies(), "/", ".row-controls a");
  quorate("role grant viewer --user bob@corp --vm build");
  await page
    .getByRole("status")
    .getByText(/requires the operator role/)
    .waitFor();
  await context.close();
});

test("OpenID Connect returns to the requested page and rejects a callback from another session", async () => {
  const { page, context } = await visit(browser);
  await page.goto(`${site.second.url}/signed-in?code=theirs&state=theirs`);
  await page.getByText("This sign-in was not started in this tab").waitFor();
  await page.goto(`${site.second.url}/vms/payroll`);
  await button(page, "Sign in with sso").click();
  await heading(page, "payroll").waitFor();
  assert.equal(page.url(), `${site.second.url}/vms/payroll`);
  assert.match(quorate("user list"), /dana@example.com@sso +최다나 +by directory +Auditors@sso/);
  await context.close();
});

test("every kind of invalid ID token is rejected", async () => {
  const flow = { directory: "sso", redirect_uri: `${site.second.url}/signed-in` };
  const by = async (overrides: TokenOverrides, more = {}) => {
    provider.overrides = overrides;
    const { url = "", verifier } = await attempt("oidc/start", flow);
    const response = await attempt("oidc", { ...flow, verifier, code: provider.authorize(url).searchParams.get("code"), ...more });
    return response.detail ?? "signed in";
  };
  assert.match(await by({ key: newKeys().privateKey }), /not signed by the key/);
  assert.match(await by({ alg: "none" }), /ID token is invalid/);
  assert.match(await by({ alg: "HS256" }), /ID token is invalid/);
  assert.match(await by({ claims: { iss: "https://127.0.0.1" } }), /another issuer/);
  assert.match(await by({ claims: { aud: "wiki" } }), /another client/);
  assert.match(await by({ claims: { exp: 1 } }), /has expired; compare the clocks/);
  assert.match(await by({ claims: { exp: "never" } }), /ID token is invalid/);
  assert.match(await by({ claims: { nonce: "old" } }), /another sign-in/);
  assert.match(await by({ claims: { sub: "4712" } }), /belonged to a different directory account/);
  assert.match(await by({}, { verifier: "wrong verifier" }), /invalid_grant/);
  assert.equal(await by({}), "signed in");
});

test("the sign-in and Users pages are accessible", async () => {
  await checkPage("sign-in", [], "/", "form");
  await checkPage("people", root, "/people", "[data-table=directories] [data-row]");
});

test("sign-in fails over to the second LDAP server, and the error names both if both are down", async () => {
  await servers[0].stop();
  assert.equal((await byLdap("bob", "bob's password")).name, "bob@corp");
  await servers[1].stop();
  assert.match((await byLdap("bob", "bob's password")).detail ?? "", /^directory corp: cannot reach ldap:.*cannot reach ldaps:/);
});

test("no file on a host contains a password", () => {
  const files = (text: string) => spawnSync("grep", ["-rlF", "-D", "skip", text, file("n1"), file("n2")], { encoding: "utf8" }).stdout;
  assert.notEqual(files("alice@corp"), "", "the search reads the log");
  for (const secret of ["reader's pass", "alice's pass", "erin's", CLIENT.secret]) assert.equal(files(secret), "", secret);
});
