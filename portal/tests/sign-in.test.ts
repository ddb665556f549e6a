// Sign-in through the API against OpenLDAP, Samba's Active Directory and two OpenID Connect providers: account and group mapping.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { connect } from "node:net";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { createServer, connect as connectTls } from "node:tls";
import { CertifiedProvider, noCertifiedProvider } from "./certified-provider.ts";
import { BASE, certify, CLIENT, type TokenOverrides, person, Provider, READER, Slapd } from "./directories.ts";
import { AD_BASE, AD_PASSWORD, noSamba, Samba, SAMBA_ADDRESS } from "./samba.ts";
import { type ApiResponse, PROGRAMS, Site, until } from "./site.ts";

const PROXY = "127.0.3.1";

let site: Site;
let slapd: Slapd;
let provider: Provider;

const quorate = (line: string, ...more: string[]) => site.first.quorate(...line.split(" "), ...more);
const file = (name: string) => join(site.dir, name);
/** Runs asynchronously, because the command connects to servers in this process. */
const setDirectory = async (line: string) => {
  const output = await site.first.quorateAsync(...`directory ${line} --ca-file ${file("ca.pem")}`.split(" "));
  // Sign-ins go to the second host, which starts an OpenID Connect flow from its own state.
  await site.second.catchUp();
  return output;
};
const setLdap = (name: string, urls: string) =>
  setDirectory(`set-ldap ${name} --url ${urls} --base-dn ${BASE} --bind-dn ${READER} --secret-file ${file("bind")}`);
const setOidc = (issuer: string) =>
  setDirectory(`set-oidc sso --issuer ${issuer} --client-id ${CLIENT.id} --secret-file ${file("client")}`);

before(async () => {
  site = await Site.create(["ldap_recheck_s = 1", `trusted_proxies = ["${PROXY}"]`]);
  certify(site.dir, SAMBA_ADDRESS);
  slapd = await Slapd.start(site.dir, "ldap");
  provider = await Provider.start(site.dir);
  writeFileSync(file("bind"), "reader's password");
  writeFileSync(file("client"), CLIENT.secret);
  await setLdap("corp", slapd.urls[1]);
  await setOidc(provider.issuer);
  quorate("role grant admin --group", "virt admins@corp");
  quorate("role grant admin --group admins@sso");
});

after(async () => {
  provider.stop();
  await slapd.stop();
  await site.close();
});

let attempts = 0;

/** Each request uses a new source address, because failures are rate-limited by address. */
function post(method: string, body: object, localAddress = `127.0.1.${(attempts += 1)}`): Promise<ApiResponse> {
  return site.second.request("POST", `/v1/session/${method}`, body, { localAddress });
}

/** `USER ROLE`, or the error. */
const outcome = (response: ApiResponse) => response.detail ?? `${response.name ?? ""} ${response.purpose ?? ""}`;

async function byPassword(user: string, password = `${user}'s password`, directory = "corp"): Promise<string> {
  return outcome(await post("password", { directory, user, password }));
}

async function byOidc(sub: string, name: string, claims: object = { groups: ["admins"] }, overrides: TokenOverrides = {}): Promise<string> {
  provider.overrides = { ...overrides, claims: { sub, preferred_username: name, ...claims } };
  const flow = { directory: "sso", redirect_uri: `${site.second.url}/signed-in` };
  const { url = "", verifier } = await post("oidc/start", flow);
  return outcome(await post("oidc", { ...flow, verifier, code: provider.authorize(url).searchParams.get("code") }));
}

function groupsOf(name: string): string[] | undefined {
  const { items } = JSON.parse(quorate("user list -o json")) as { items: { name: string; groups: string[] }[] };
  return items.find((user) => user.name === name)?.groups;
}

/** The status of the newest API token of a user. */
function tokenStatus(name: string): string | undefined {
  const { items } = JSON.parse(quorate("token list -o json")) as { items: { user?: string; status: string; signed_in_by?: unknown }[] };
  return items.filter((token) => token.user === name && token.signed_in_by === undefined).pop()?.status;
}

const change = (dn: string, ...lines: string[]) => [`dn: ${dn}`, "changetype: modify", ...lines].join("\n");
const group = (cn: string, ...lines: string[]) => [`dn: cn=${cn},${BASE}`, ...lines, `cn: ${cn}`].join("\n");

test("a renamed OIDC user keeps the account, its roles and its disabled state", async () => {
  quorate("role grant operator --user dana@sso");
  assert.equal(await byOidc("1", "dana", { groups: [] }), "dana@sso operator");
  assert.equal(await byOidc("1", "dana2", { groups: [] }), "dana@sso operator");
  quorate("user set dana@sso --enabled false");
  assert.match(await byOidc("1", "dana3"), /dana@sso.*disabled/);
  assert.match(await byOidc("a newcomer", "dana"), /belongs to another person, who is disabled/);
  assert.deepEqual([groupsOf("dana2@sso"), groupsOf("dana3@sso")], [undefined, undefined]);
  assert.match(quorate("user list"), /dana@sso \(now dana3\)/);
});

test("disabling a renamed user's current name keeps them out", async () => {
  assert.equal(await byOidc("6", "kim"), "kim@sso admin");
  quorate("user set kim.lee@sso");
  quorate("user set kim.lee@sso --enabled false");
  assert.match(await byOidc("6", "kim.lee"), /kim.lee@sso.*disabled/);
});

test("a look-alike name does not get the role that waits for another user", async () => {
  quorate("role grant admin --user boss@sso");
  assert.match(await byOidc("7", " boss", { groups: [] }), /begins or ends with a space/);
  const twin = [`dn: uid=boss,ou=other,${BASE}`, "objectClass: inetOrgPerson", "uid: boss", "uid: twin", "cn: Twin", "sn: Twin"];
  slapd.modify([
    person("boss", "Boss"),
    `dn: ou=other,${BASE}\nobjectClass: organizationalUnit\nou: other`,
    [...twin, "userPassword: twin's password"].join("\n"),
  ]);
  quorate("role grant admin --user boss@corp");
  assert.match(await byPassword("twin"), /twin@corp.*has no role;/);
});

test("a disabled LDAP user does not return under another uid", async () => {
  assert.equal(await byPassword("alice"), "alice@corp admin");
  quorate("user set alice@corp --enabled false");
  slapd.modify([change(`uid=alice,${BASE}`, "replace: uid", "uid: alias", "uid: alice")], "alice");
  assert.match(await byPassword("alias", "alice's password"), /alice@corp.*disabled/);
});

test("disabling a mistyped user fails and creates no user", () => {
  quorate("user set eve@corp");
  assert.throws(() => quorate("user set eve --enabled false"), { status: 3, message: /you may mean eve@corp/ });
  assert.throws(() => quorate("user set eve --group ops"), { status: 3 });
  assert.throws(() => quorate("user set evee@corp --enabled false"), { status: 3 });
  assert.deepEqual([groupsOf("eve@local"), groupsOf("evee@corp")], [undefined, undefined]);
  quorate("role grant viewer --user invited@corp");
  quorate("user set invited@corp --enabled false");
  quorate("user set eve@local");
  quorate("user set eve --enabled false");
});

test("user create creates a user and never changes one", () => {
  quorate("user create omar --group ops");
  assert.throws(() => quorate("user create Omar --group admins"), /already exists/);
  assert.deepEqual(groupsOf("omar@local"), ["ops@local"]);
});

test("user set reports that it created a user, and names a similar one", () => {
  quorate("user create margaret");
  const run = (name: string) =>
    spawnSync(join(PROGRAMS, "quorate"), ["--socket", site.first.socket, "user", "set", name, "--full-name", "M"], { encoding: "utf8" });
  const [typo, known] = [run("margret"), run("margaret")];
  assert.deepEqual([typo.status, known.status, known.stderr], [0, 0, ""]);
  assert.match(typo.stdout, /user margret@local created/);
  assert.match(typo.stderr, /if you meant margaret@local/);
  assert.match(known.stdout, /user margaret updated/);
});

test("OIDC groups are compared with their case, and the received groups are logged", async () => {
  assert.match(await byOidc("9", "max", { groups: ["ADMINS"] }), /has no role;/);
  const log = site.hosts.map(({ name }) => readFileSync(file(`${name}/log`), "utf8")).join("");
  assert.match(log, /a directory authenticated a user.*ADMINS/);
  quorate("role grant viewer --group ADMINS@sso");
  assert.equal(await byOidc("9", "max", { groups: ["ADMINS"] }), "max@sso viewer");
  assert.equal(await byOidc("9", "max", { groups: ["admins"] }), "max@sso admin");
});

test("names with spaces and punctuation can sign in and have roles", async () => {
  slapd.modify([person("John Smith", "John"), group("Ops!", "objectClass: groupOfNames", `member: uid=John Smith,${BASE}`)]);
  quorate("role grant operator --group Ops!@corp");
  assert.equal(await byPassword("John Smith"), "john smith@corp operator");
  assert.match(quorate("events --entity", "user/John Smith@corp"), /UserDefined/);
  const guest = "ann_example.com#EXT#@tenant.example";
  assert.match(await byOidc("10", guest, { groups: [] }), /--user 'ann_example.com#ext#@tenant.example@sso'/);
  quorate(`role grant viewer --user ${guest}@sso`);
  assert.equal(await byOidc("10", guest, { groups: [] }), `${guest.toLowerCase()}@sso viewer`);
});

test("a grant to an LDAP group that does not exist is rejected", () => {
  for (const name of ["virt admnis", `cn=Virt Admins,ou=nowhere,${BASE}`, "Bob Park"])
    assert.throws(() => quorate("role grant admin --group", `${name}@corp`), { status: 3, message: /no such group/ });
});

test("a role for a DN applies to that group only", async () => {
  const entry = (dn: string, cn: string, uid: string) => `dn: ${dn}\nobjectClass: groupOfNames\ncn: ${cn}\nmember: uid=${uid},${BASE}`;
  const real = `cn=dba,${BASE}`;
  slapd.modify([
    person("pia", "Pia"),
    person("quinn", "Quinn"),
    `dn: ou=clubs,${BASE}\nobjectClass: organizationalUnit\nou: clubs`,
    entry(real, "dba", "pia"),
    entry(`cn=dba,ou=clubs,${BASE}`, "dba", "quinn"),
    entry(`cn=${real.replaceAll(",", "\\,")},ou=clubs,${BASE}`, real, "quinn"),
  ]);
  quorate("role grant operator --group", "CN=DBA, DC=example, DC=com@corp");
  assert.equal(await byPassword("pia"), "pia@corp operator");
  assert.deepEqual(groupsOf("pia@corp"), [`${real}@corp`, "dba@corp"]);
  assert.match(await byPassword("quinn"), /has no role;/);
  assert.match(quorate("role list"), /cn=dba,/);
  quorate("role revoke --group", "CN=DBA, DC=example, DC=com@corp");
  assert.doesNotMatch(quorate("role list"), /cn=dba,/);
});

test("filters restrict the users and groups of an LDAP directory, and directory test explains the result", async () => {
  const member = `member: uid=rosa,${BASE}`;
  slapd.modify([
    `${person("rosa", "Rosa")}\nou: IT`,
    `${person("sam", "Sam")}\nou: IT`,
    group("virt-ops", "objectClass: groupOfNames", member),
    group("chess", "objectClass: groupOfNames", member),
  ]);
  await setLdap("it", slapd.urls[1]);
  for (const holder of ["--group virt-ops@it", "--user sam@it", "--user bob@it"]) quorate(`role grant viewer ${holder}`);
  quorate("role grant admin --group chess@it");
  assert.throws(() => quorate("directory set-filters it --user-filter (ou=IT"), /not an LDAP filter/);
  assert.throws(() => quorate("directory set-filters it --user-filter (ou=TI)"), /no user below .* matches/);
  assert.throws(() => quorate("directory set-filters it --group-filter (cn=vrit-*)"), /no group below .* matches/);
  quorate("directory set-filters it --user-filter (ou=IT) --group-filter (cn=virt-*)");
  await setLdap("it", slapd.urls[1]);
  const signIn = (user: string) => byPassword(user, undefined, "it");
  assert.equal(await signIn("rosa"), "rosa@it viewer");
  assert.match(await signIn("bob"), /password is wrong/);

  assert.deepEqual(JSON.parse(quorate("directory test rosa@it -o json")), {
    user: "rosa@it",
    dn: `uid=rosa,${BASE}`,
    full_name: "Rosa",
    groups: [
      { name: "virt-ops", has_role: true },
      { name: `cn=virt-ops,${BASE}`, has_role: false },
    ],
    site_role: "viewer",
    problems: [],
  });
  assert.match(quorate("directory test bob@it"), /does not match the user filter/);
  assert.throws(() => quorate("directory test unknown@it"), { status: 3 });
  const headers = { authorization: `Bearer ${quorate("token create --purpose operator").trim()}` };
  const denied = await site.first.request("GET", "/v1/directories/it/users/rosa", {}, { headers });
  assert.equal(denied.status, 403);

  assert.equal(await signIn("sam"), "sam@it viewer");
  quorate("user token sam@it");
  slapd.modify([change(`uid=sam,${BASE}`, "delete: ou")]);
  await until("the token is revoked", () => assert.equal(tokenStatus("sam@it"), "revoked"));
  quorate("directory set-filters it --none");
  assert.equal(await signIn("rosa"), "rosa@it admin");
});

test("an LDAP user cannot get a group by editing their own entry", async () => {
  slapd.modify([
    person("mallory", "Mallory"),
    person("dave", "Dave"),
    group("ops", "objectClass: posixGroup", "gidNumber: 7", "memberUid: dave"),
  ]);
  quorate("role grant viewer --user mallory@corp");
  const edits = ["add: objectClass", "objectClass: extensibleObject", "-", "replace: cn", "cn: Virt Admins", "-", "add: memberUid"];
  slapd.modify([change(`uid=mallory,${BASE}`, ...edits, "memberUid: mallory", "-", "add: uid", "uid: dave")], "mallory");
  assert.equal(await byPassword("mallory"), "mallory@corp viewer");
  assert.deepEqual(groupsOf("mallory@corp"), []);
});

test("LDAP groups count through nesting, by their RDN, and by each uid", async () => {
  const names = "objectClass: groupOfNames";
  slapd.modify([
    `${person("frank", "Frank")}\nuid: fli`,
    group("inner", names, `member: uid=frank,${BASE}`, `member: cn=outer,${BASE}`),
    group("outer", names, "cn: a second name", `member: cn=inner,${BASE}`),
    group("unix", "objectClass: posixGroup", "gidNumber: 8", "memberUid: fli"),
  ]);
  quorate("role grant operator --group outer@corp");
  assert.equal(await byPassword("fli", "frank's password"), "frank@corp operator");
  assert.deepEqual(groupsOf("frank@corp"), ["inner@corp", "outer@corp", "unix@corp"]);
});

test("the second LDAP server is used when the first hangs after the TLS handshake", async (context) => {
  let isHung = false;
  const proxy = createServer({ cert: readFileSync(file("server.pem")), key: readFileSync(file("server.key")) }, (client) => {
    client.on("error", () => client.destroy());
    if (isHung) return void client.resume();
    const socket = connect(Number(new URL(slapd.urls[1]).port), "127.0.0.1");
    const server = connectTls({ socket, host: "127.0.0.1", ca: readFileSync(file("ca.pem")) });
    client.pipe(server.on("error", () => client.destroy())).pipe(client);
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  context.after(() => proxy.close());
  await setLdap("pair", `ldaps://127.0.0.1:${(proxy.address() as AddressInfo).port},${slapd.urls[1]}`);
  // A grant to a known user skips the lookup, which the proxy could not serve while this process waits.
  quorate("user create bob@pair");
  quorate("role grant viewer --user bob@pair");
  isHung = true;
  assert.equal(await byPassword("bob", "bob's password", "pair"), "bob@pair viewer");
});

test("only failed sign-ins count towards the limit of an address", async () => {
  quorate("role grant viewer --user carol@corp");
  const from = async (password: string) => outcome(await post("password", { directory: "corp", user: "carol", password }, "127.0.2.1"));
  for (let count = 0; count < 15; count += 1) assert.equal(await from("carol's password"), "carol@corp viewer");
  for (let count = 0; count < 10; count += 1) assert.match(await from("a guess"), /password is wrong/);
  assert.match(await from("carol's password"), /too many/);
});

test("an outage of a directory does not lock out the local users of an address", async () => {
  const stopped = await Slapd.start(site.dir, "stopped");
  await setLdap("down", stopped.urls[1]).finally(() => stopped.stop());
  assert.match(quorate("-o json role grant viewer --group unchecked@down"), /cannot check that group unchecked@down exists/);
  assert.match(quorate("-o json role grant operator --group unchecked@down"), /cannot check that group unchecked@down exists/);
  assert.match(quorate("-o json role grant viewer --group", "cn=ops, dc=com@down"), /group cn=ops,dc=com@down exists/);
  assert.match(quorate("-o json role grant viewer --group unchecked"), /if you meant unchecked@down/);
  assert.match(quorate("-o json role grant viewer --user alcie@corp"), /shows no user alcie/);
  writeFileSync(file("local"), "a local password");
  quorate(`user set fallback --password-file ${file("local")}`);
  const from = async (directory: string) =>
    outcome(await post("password", { directory, user: "fallback", password: "a local password" }, "127.0.2.2"));
  for (let count = 0; count < 12; count += 1) assert.match(await from("down"), /cannot reach/);
  assert.equal(await from("local"), "fallback@local user");
});

test("behind a trusted proxy, each client has its own limit", async () => {
  const from = async (localAddress: string, client: string) => {
    const options = { localAddress, headers: { "x-forwarded-for": client } };
    return outcome(await site.second.request("POST", "/v1/session", { secret: "a guess" }, options));
  };
  for (let count = 0; count < 10; count += 1) await from(PROXY, "192.0.2.1");
  assert.match(await from(PROXY, "192.0.2.1"), /^192.0.2.1 has made too many/);
  assert.doesNotMatch(await from(PROXY, "192.0.2.2"), /too many/);
  assert.doesNotMatch(await from("127.0.3.2", "192.0.2.1"), /too many/);
});

test("a user attribute that no entry has is rejected", async () => {
  const line = `set-ldap typo --url ${slapd.urls[1]} --base-dn ${BASE} --bind-dn ${READER} --secret-file ${file("bind")}`;
  await assert.rejects(setDirectory(`${line} --user-attribute sAMAccountName`), /correct --user-attribute/);
  await setDirectory(`${line} --user-attribute uid`);
});

test("a token follows the groups, the rename and the deletion of its LDAP account, but not an outage", async (context) => {
  const other = await Slapd.start(site.dir, "outage");
  context.after(() => other.stop());
  await setLdap("outage", other.urls[1]);
  quorate("role grant viewer --user bob@outage");
  assert.equal(await byPassword("bob", "bob's password", "outage"), "bob@outage viewer");
  quorate("user token bob@outage");
  await other.stop();

  slapd.modify([person("noor", "Noor")]);
  quorate("role grant viewer --user noor@corp");
  assert.equal(await byPassword("noor"), "noor@corp viewer");
  quorate("user token noor@corp");
  slapd.modify([group("night", "objectClass: groupOfNames", `member: uid=noor,${BASE}`)]);
  await until("the new group applies", () => assert.deepEqual(groupsOf("noor@corp"), ["night@corp"]));
  slapd.modify([`dn: uid=noor,${BASE}\nchangetype: modrdn\nnewrdn: uid=nora\ndeleteoldrdn: 1`]);
  await until("the new name is shown", () => assert.match(quorate("user list"), /noor@corp \(now nora\)/));
  assert.equal(tokenStatus("noor@corp"), "valid");
  slapd.modify([`dn: uid=nora,${BASE}\nchangetype: delete`, person("noor", "Another Noor")]);
  await until("the token is revoked", () => assert.equal(tokenStatus("noor@corp"), "revoked"));
  assert.equal(tokenStatus("bob@outage"), "valid");
});

test("an ID token for other clients, from the future or without a subject is rejected", async () => {
  const groups = ["admins"];
  assert.match(await byOidc("2", "gil", { groups, aud: [CLIENT.id, "wiki"] }), /also for another client/);
  assert.match(await byOidc("2", "gil", { groups, nbf: Math.floor(Date.now() / 1000) + 3600 }), /not valid yet/);
  assert.match(await byOidc("", "gil"), /sub claim is empty/);
  assert.match(await byOidc("2", "gil", { groups: [" admins"] }), /has no role;/);
  assert.equal(await byOidc("2", "gil", { groups, aud: [CLIENT.id, "wiki"], azp: CLIENT.id }), "gil@sso admin");
});

test("an ID token may be signed with the client secret, and with no other", async () => {
  assert.equal(await byOidc("3", "hana", undefined, { alg: "HS256", macKey: CLIENT.secret }), "hana@sso admin");
  assert.match(await byOidc("3", "hana", undefined, { alg: "HS256", macKey: "a guess" }), /ID token is invalid/);
});

test("without groups from the provider, a role by name works and other users see the cause", async () => {
  const overage = { _claim_names: { groups: "src1" } };
  assert.match(await byOidc("4", "ines", {}, { userinfoStatus: 401 }), /no groups claim.*userinfo/);
  assert.match(await byOidc("4", "ines", overage), /group overage.*assigned to the application/);
  quorate("role grant viewer --user ines@sso");
  assert.equal(await byOidc("4", "ines", {}, { userinfoStatus: 401 }), "ines@sso viewer");
  assert.equal(await byOidc("4", "ines", overage), "ines@sso viewer");
  for (const cause of [/without the directory's groups.*userinfo/, /without the directory's groups.*group overage/]) {
    await until("the leader logs the cause", () => assert.match(readFileSync(file("n1/log"), "utf8"), cause));
  }
});

test("an outage of the userinfo endpoint fails the sign-in and keeps the stored groups", async () => {
  quorate("role grant viewer --user lena@sso");
  assert.equal(await byOidc("8", "lena"), "lena@sso admin");
  assert.match(await byOidc("8", "lena", {}, { userinfoStatus: 503 }), /userinfo returned 503/);
  assert.deepEqual(groupsOf("lena@sso"), ["admins@sso"]);
});

test("a directory with users cannot be pointed at another issuer", async (context) => {
  const other = await Provider.start(site.dir);
  context.after(() => other.stop());
  assert.equal(await byOidc("5", "jo"), "jo@sso admin");
  await assert.rejects(setOidc(other.issuer), /their ids are valid only there/);
  await setOidc(`${provider.issuer}/`);
});

test("a user of oidc-provider gets their groups and keeps the account after a rename", { skip: noCertifiedProvider }, async (context) => {
  const flow = { directory: "certified", redirect_uri: `${site.second.url}/signed-in` };
  const certified = await CertifiedProvider.start(site.dir, flow.redirect_uri);
  context.after(() => certified.stop());
  const client = `--client-id ${CLIENT.id} --secret-file ${file("client")}`;
  await setDirectory(`set-oidc certified --issuer ${certified.issuer} ${client} --scopes profile,groups`);
  quorate("role grant operator --group /ops@certified");
  const signIn = async (sub: string, name: string, groups: string[]) => {
    certified.accounts.set(sub, { preferred_username: name, groups });
    const { url = "", state, verifier } = await post("oidc/start", flow);
    const { searchParams } = await certified.authorize(url, sub);
    assert.equal(searchParams.get("state"), state);
    return outcome(await post("oidc", { ...flow, verifier, code: searchParams.get("code") }));
  };
  assert.equal(await signIn("id-1", "uma", ["/ops", "/lunch"]), "uma@certified operator");
  assert.deepEqual(groupsOf("uma@certified"), ["/lunch@certified", "/ops@certified"]);
  assert.equal(await signIn("id-1", "uma.cho", ["/ops"]), "uma@certified operator");
  assert.deepEqual([groupsOf("uma@certified"), groupsOf("uma.cho@certified")], [["/ops@certified"], undefined]);
  assert.match(await signIn("id-2", "uma", ["/ops"]), /belonged to a different directory account/);
});

test(
  "Active Directory checks the domain, explains account problems and counts security groups only",
  { skip: noSamba },
  async (context) => {
    const samba = await Samba.start(site.dir);
    context.after(() => samba.stop());
    const dn = (name: string) => `cn=${name},cn=Users,${AD_BASE}`;
    const entry = (name: string, ...lines: string[]) => [`dn: ${dn(name)}`, `sAMAccountName: ${name}`, ...lines].join("\n");
    const unicodePwd = `unicodePwd:: ${Buffer.from(`"${AD_PASSWORD}"`, "utf16le").toString("base64")}`;
    const user = (name: string, control: number, ...lines: string[]) =>
      entry(name, "objectClass: user", unicodePwd, `userAccountControl: ${control}`, ...lines);
    const [normal, disabled, globalSecurity, globalDistribution] = [512, 514, -2147483646, 2];
    samba.modify([
      user("alice", normal, "userPrincipalName: a.kim@example.org"),
      user("fresh", normal),
      change(dn("fresh"), "replace: pwdLastSet", "pwdLastSet: 0"),
      user("gone", disabled),
      entry("team", "objectClass: group", `groupType: ${globalSecurity}`, `member: ${dn("alice")}`),
      entry("staff", "objectClass: group", `groupType: ${globalSecurity}`, `member: ${dn("team")}`),
      entry("newsletter", "objectClass: group", `groupType: ${globalDistribution}`, `member: ${dn("alice")}`),
    ]);
    writeFileSync(file("ad"), AD_PASSWORD);
    await setDirectory(
      `set-ldap ad --url ${samba.url} --base-dn ${AD_BASE} --bind-dn Administrator@corp.example.com --secret-file ${file("ad")}`,
    );
    quorate("role grant viewer --group staff@ad");
    assert.throws(() => quorate("role grant admin --group newsletter@ad"), /no such security group/);
    assert.throws(() => quorate("role grant admin --group", "domain users@ad"), /primary group/);

    const names = ["alice", "corp\\Alice", "corp.example.com\\alice", "a.kim@example.org", "alice@corp.example.com"];
    const attempts: [user: string, password: string, expected: RegExp][] = [
      ...names.map((name): [string, string, RegExp] => [name, AD_PASSWORD, /^alice@ad viewer$/]),
      ["OTHER\\alice", AD_PASSWORD, /password is wrong/],
      ["alice@example.org", AD_PASSWORD, /password is wrong/],
      ["fresh", AD_PASSWORD, /password must be changed/],
      ["gone", AD_PASSWORD, /account is disabled/],
      // The state of an account is not revealed without its password.
      ["fresh", "a guess", /password is wrong/],
      ["gone", "a guess", /password is wrong/],
    ];
    const wrong = [];
    for (const [name, password, expected] of attempts) {
      const result = await byPassword(name, password, "ad");
      if (!expected.test(result)) wrong.push(`${name}: ${result}`);
    }
    assert.deepEqual(wrong, []);
    assert.deepEqual(groupsOf("alice@ad"), ["staff@ad", "team@ad"]);

    quorate("user token alice@ad");
    samba.modify([change(dn("alice"), "replace: sAMAccountName", "sAMAccountName: akim")]);
    await until("the account is found by its objectGUID", () => assert.match(quorate("user list"), /alice@ad \(now akim\)/));
    assert.equal(tokenStatus("alice@ad"), "valid");
    samba.modify([change(dn("alice"), "replace: userAccountControl", `userAccountControl: ${disabled}`)]);
    await until("the token is revoked", () => assert.equal(tokenStatus("alice@ad"), "revoked"));
  },
);
