// People sign in by a password, by LDAP and by OpenID Connect, on a host that does not lead, and see what is theirs.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, type Cookies, cutWords, hindrances, isSidewaysScrolled, launch, rootOn, visit, type Visitor } from "./browser.ts";
import { BASE, certify, CLIENT, HOSTILE_NAME, type Lie, newKeys, Provider, READER, Slapd } from "./directories.ts";
import { end, noKvm, speaking, start } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { type Answer, Site } from "./site.ts";

let site: Site;
let browser: Browser;
let servers: [Slapd, Slapd];
let provider: Provider;
let root: Cookies;
const sheet = new Sheet();

const quorate = (line: string, ...more: string[]) => site.first.quorate(...line.split(" "), ...more);
const file = (name: string) => join(site.folder, name);
const setLdap = (name: string, url: string, more: string) =>
  quorate(`directory set-ldap ${name} --url ${url} --base-dn ${BASE} ${more}`.trim());

before(async () => {
  site = await Site.make();
  browser = await launch();
  certify(site.folder);
  servers = [await Slapd.start(site.folder, "ldap1"), await Slapd.start(site.folder, "ldap2")];
  provider = await Provider.start(site.folder);
  // As Windows saves them.
  writeFileSync(file("bind"), "\ufeffreader's password\r\n", "utf16le");
  execFileSync("openssl", ["x509", "-in", file("ca.pem"), "-outform", "der", "-out", file("ca.cer")]);
  writeFileSync(file("client"), CLIENT.secret);
  setLdap(
    "corp",
    `${servers[0].urls[0]},${servers[1].urls[1]}`,
    `--bind-dn ${READER} --secret-file ${file("bind")} --ca-file ${file("ca.cer")}`,
  );
  await site.first.quorateBeside(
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
  end(site.first);
  await site.close();
});

/** By the keyboard alone. */
async function signIn(user: string, password = `${user}'s password`): Promise<Visitor> {
  const visitor = await visit(browser);
  await visitor.page.goto(site.second.url);
  await visitor.page.getByLabel("User name").waitFor();
  // The browser notes the answer to a stranger.
  visitor.complaints();
  await visitor.page.keyboard.type(user);
  await visitor.page.keyboard.press("Tab");
  await visitor.page.keyboard.type(`${password}\n`);
  return visitor;
}

let tries = 0;

/** Each from an address of its own: failures are limited by address. */
function attempt(way: string, body: object): Promise<Answer> {
  tries += 1;
  return site.second.ask("POST", `/v1/session/${way}`, body, { localAddress: `127.0.1.${tries}` });
}

const byLdap = (user: string, password: string) => attempt("password", { directory: "corp", user, password });
const heading = (page: Page, name: string) => page.getByRole("heading", { name, exact: true });

/** Light on a desk, dark and in Korean on a phone. */
async function looksRight(name: string, as: Cookies, path: string, whole: string): Promise<void> {
  for (const wishes of [{}, { theme: "dark", language: "ko", width: 320 }] as const) {
    const { page, context } = await visit(browser, { ...wishes, as });
    await page.goto(site.first.url + path);
    await page.locator(whole).first().waitFor();
    await sheet.take(page, name);
    assert.deepEqual([await hindrances(page), await cutWords(page), await isSidewaysScrolled(page)], [[], [], false], name);
    await context.close();
  }
}

test("a directory that would not work is refused with its reason", () => {
  const [url, ca] = [servers[0].urls[1], `--ca-file ${file("ca.pem")}`];
  assert.throws(() => setLdap("bad", url, ""), /authority that is not trusted; name that with --ca-file/);
  assert.throws(() => setLdap("bad", url, `--ca-file ${file("ca.key")}`), /certificates in PEM, without a key/);
  assert.throws(() => setLdap("bad", url, `${ca} --bind-dn ${READER} --secret-file ${file("client")}`), /refuses --bind-dn/);
  assert.throws(() => setLdap("bad", url, ca), /does not show dc=example,dc=com.*--bind-dn/);
  assert.throws(() => setLdap("bad", "127.0.0.1", ca), /not like ldaps:/);
  assert.throws(() => quorate(`directory set-oidc bad --client-id a --issuer ${provider.issuer.replace("https", "http")}`), /no https/);
  assert.doesNotMatch(quorate("directory list"), /bad/);
});

test("LDAP lets in who knows their password and has a role, under one name", async () => {
  for (const [user, password] of [
    ["alice", "bob's password"],
    ["alice", ""],
    ["al*", "alice's password"],
    ["nobody", "x"],
  ] as const) {
    assert.equal((await byLdap(user, password)).detail, "the name or the password is wrong", `${user} ${password}`);
  }
  assert.match((await byLdap("carol", "carol's password")).detail ?? "", /no role here.*--user carol@corp/);
  const alice = await byLdap(" ALICE@corp", "alice's password");
  assert.deepEqual([alice.name, alice.purpose], ["alice@corp", "admin"]);
});

test("an administrator adds a user and gives a role, and the log says who did", async () => {
  const { page, context, complaints } = await signIn("alice");
  await page.getByRole("link", { name: "People" }).click();
  await page.getByText(HOSTILE_NAME).waitFor();
  assert.equal(await page.locator("img").count(), 0);
  await button(page, "Add a user").click();
  await page.getByLabel("User name").fill("erin");
  await page.getByLabel("Password").fill("erin's first password");
  assert.deepEqual(await hindrances(page), []);
  await sheet.take(page, "a user");
  await button(page, "Save").click();
  await page.getByRole("link", { name: "erin@local" }).waitFor();
  await button(page, "Give a role").click();
  await page.getByLabel("Name", { exact: true }).fill("erin");
  await page.getByLabel("VM", { exact: true }).fill("web2");
  await page.getByText("quorate role grant operator --user erin --vm web2").waitFor();
  assert.deepEqual(await hindrances(page), []);
  await sheet.take(page, "a role");
  await button(page, "Give").click();
  await page.getByRole("link", { name: "alice@corp" }).click();
  await page.getByText("Role given: erin@local · Operator · VM web2").waitFor();
  await sheet.take(page, "audit");
  assert.match(quorate("events --actor user/alice@corp"), /RoleGranted .*user\/alice@corp/);
  assert.deepEqual(complaints(), []);
  await context.close();
});

test("a local user changes her password, and is out when she is disabled", async () => {
  const { page, context } = await signIn("erin@local", "erin's first password");
  await heading(page, "web2").waitFor();
  await button(page, "Settings and session").click();
  await page.getByRole("menuitem", { name: "Change your password" }).click();
  await page.getByLabel("Present password").fill("erin's first password");
  for (const label of ["New password", "Once more"]) await page.getByLabel(label).fill("erin's second password");
  await button(page, "Save").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  const as = async (which: string) =>
    (await attempt("password", { directory: "local", user: "Erin", password: `erin's ${which} password` })).name;
  assert.deepEqual([await as("first"), await as("second")], [undefined, "erin@local"]);
  quorate("user set erin --disable");
  await page.getByText("Your session has ended.").waitFor();
  await context.close();
});

test("who has a few VMs sees those, as roles come and go", async () => {
  const { page, context, complaints } = await signIn("bob");
  await heading(page, "web1").waitFor();
  quorate("vm change payroll --vcpus 2");
  quorate("vm change web1 --vcpus 2");
  await page.getByText("2 vCPUs").waitFor();
  assert.deepEqual(await page.getByRole("heading").allInnerTexts(), ["My VMs", "web1"]);
  quorate("role grant viewer --user bob@corp --vm web2");
  await heading(page, "web2").waitFor();
  await page.getByRole("link", { name: "web1" }).click();
  await button(page, "Add a disk").hover();
  await page.getByText("It needs the role admin on the cluster").waitFor();
  await button(page, "Change").click();
  await page.getByRole("dialog").getByLabel("Memory").fill("3");
  await button(page, "Save").click();
  await page.getByText("3 GiB").waitFor();
  await sheet.take(page, "one of mine");
  quorate("role grant viewer --user bob@corp");
  await page.getByRole("link", { name: "Hosts" }).waitFor();
  quorate("role revoke --user bob@corp");
  assert.deepEqual(complaints(), []);
  await context.close();
});

test("a console closes when the role goes that opened it", { skip: noKvm() }, async () => {
  start(site, site.first, "build", speaking("hello, bob"));
  quorate("role grant operator --user bob@corp --vm build");
  const { page, context, complaints } = await signIn("bob");
  await page.getByRole("link", { name: "Console" }).click();
  await page.locator(".xterm-rows").getByText("hello, bob").waitFor();
  assert.deepEqual(complaints(), []);
  await looksRight("my VMs", await context.cookies(), "/", ".cards .actions a");
  quorate("role grant viewer --user bob@corp --vm build");
  await page
    .getByRole("status")
    .getByText(/may only look/)
    .waitFor();
  await context.close();
});

test("OpenID Connect leads back to the page that was asked for, and a link of somebody else's nowhere", async () => {
  const { page, context } = await visit(browser);
  await page.goto(`${site.second.url}/signed-in?code=theirs&state=theirs`);
  await page.getByText("This sign-in was not begun in this tab").waitFor();
  await page.goto(`${site.second.url}/vms/payroll`);
  await button(page, "Sign in with sso").click();
  await heading(page, "payroll").waitFor();
  assert.equal(page.url(), `${site.second.url}/vms/payroll`);
  assert.match(quorate("user list"), /dana@example.com@sso +최다나 +by directory +Auditors@sso/);
  await context.close();
});

test("an ID token that is wrong in any way lets nobody in", async () => {
  const trip = { directory: "sso", redirect_uri: `${site.second.url}/signed-in` };
  const by = async (lie: Lie, more = {}) => {
    provider.lie = lie;
    const { url = "", verifier } = await attempt("oidc/start", trip);
    const answer = await attempt("oidc", { ...trip, verifier, code: provider.authorize(url).searchParams.get("code"), ...more });
    return answer.detail ?? "let in";
  };
  assert.match(await by({ key: newKeys().privateKey }), /not signed by the key/);
  assert.match(await by({ alg: "none" }), /ID token is refused/);
  assert.match(await by({ alg: "HS256" }), /ID token is refused/);
  assert.match(await by({ claims: { iss: "https://127.0.0.1" } }), /another issuer/);
  assert.match(await by({ claims: { aud: "wiki" } }), /another client/);
  assert.match(await by({ claims: { exp: 1 } }), /has expired; compare the clocks/);
  assert.match(await by({ claims: { exp: "never" } }), /ID token is refused/);
  assert.match(await by({ claims: { nonce: "old" } }), /another sign-in/);
  assert.match(await by({ claims: { sub: "4712" } }), /another person had this name/);
  assert.match(await by({}, { verifier: "of a thief" }), /invalid_grant/);
  assert.equal(await by({}), "let in");
});

test("these pages are for everybody", async () => {
  await looksRight("sign-in", [], "/", "form");
  await looksRight("people", root, "/people", ".entries .directory");
});

test("the second server answers for the first, and without both people are told why", async () => {
  await servers[0].stop();
  assert.equal((await byLdap("bob", "bob's password")).name, "bob@corp");
  await servers[1].stop();
  assert.match((await byLdap("bob", "bob's password")).detail ?? "", /^directory corp: ldap:.* is not reached.*ldaps:.* is not reached/);
});

test("no file of a host has a password", () => {
  const files = (text: string) => spawnSync("grep", ["-rlF", "-D", "skip", text, file("n1"), file("n2")], { encoding: "utf8" }).stdout;
  assert.notEqual(files("alice@corp"), "", "the search reads the log");
  for (const secret of ["reader's pass", "alice's pass", "erin's", CLIENT.secret]) assert.equal(files(secret), "", secret);
});
