// Directories for the tests, on loopback: Debian's slapd, and a small OpenID Connect provider that can send wrong tokens.

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { createHash, createHmac, generateKeyPairSync, type KeyObject, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer, type Server } from "node:https";
import { type AddressInfo, connect } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { reservePort, until } from "./site.ts";

/** Writes `ca.pem`, and `server.pem` and `server.key` for 127.0.0.1, signed by that CA. */
export function certify(dir: string, otherAddress = "127.0.0.1"): void {
  const make = (name: string, more: string) =>
    execFileSync(
      "openssl",
      `req -x509 -newkey rsa:2048 -nodes -subj /CN=${name} -keyout ${name}.key -out ${name}.pem ${more}`.trim().split(" "),
      { cwd: dir, stdio: "ignore" },
    );
  make("ca", "");
  const names = `subjectAltName=IP:127.0.0.1,IP:${otherAddress}`;
  make("server", `-CA ca.pem -CAkey ca.key -addext ${names} -addext basicConstraints=CA:FALSE`);
}

export const BASE = "dc=example,dc=com";
export const READER = `uid=reader,${BASE}`;
export const HOSTILE_NAME = "Alice <img src=x onerror=alert(1)>";

export const person = (uid: string, cn: string) =>
  `dn: uid=${uid},${BASE}\nobjectClass: inetOrgPerson\nuid: ${uid}\ncn: ${cn}\nsn: ${uid}\nuserPassword: ${uid}'s password`;

const ENTRIES = [
  `dn: ${BASE}\nobjectClass: domain\ndc: example`,
  person("reader", "Reader"),
  person("alice", HOSTILE_NAME),
  person("bob", "Bob Park"),
  person("carol", "Carol Lee"),
  `dn: cn=Virt Admins,${BASE}\nobjectClass: groupOfNames\ncn: Virt Admins\nmember: uid=alice,${BASE}`,
  `dn: cn=web,${BASE}\nobjectClass: posixGroup\ncn: web\ngidNumber: 100\nmemberUid: bob`,
];

export class Slapd {
  private constructor(
    private readonly process: ChildProcess,
    readonly urls: [startTls: string, tls: string],
    private readonly dir: string,
  ) {}

  /** The server denies anonymous reads, requires TLS and, like Active Directory, accepts a bind without a password. */
  static async start(dir: string, name: string): Promise<Slapd> {
    const [data, config] = [join(dir, name), join(dir, `${name}.conf`)];
    mkdirSync(data);
    writeFileSync(
      config,
      [
        ...["core", "cosine", "nis", "inetorgperson"].map((schema) => `include /etc/ldap/schema/${schema}.schema`),
        "modulepath /usr/lib/ldap",
        "moduleload back_mdb",
        `TLSCertificateFile ${dir}/server.pem`,
        `TLSCertificateKeyFile ${dir}/server.key`,
        "security tls=1",
        "allow bind_anon_dn",
        "database mdb",
        `suffix "${BASE}"`,
        `directory ${data}`,
        `rootdn "${READER}"`,
        "access to * by self write by users read by anonymous auth\n",
      ].join("\n"),
    );
    // Replicas have the same ids.
    const entries = ENTRIES.map((entry, index) => `${entry}\nentryUUID: 00000000-0000-1000-8000-00000000000${index}\n`);
    execFileSync("/usr/sbin/slapadd", ["-f", config], { input: entries.join("\n") });
    const ports = [reservePort(), reservePort()] as const;
    const urls: [string, string] = [`ldap://127.0.0.1:${ports[0]}`, `ldaps://127.0.0.1:${ports[1]}`];
    const process = spawn("/usr/sbin/slapd", ["-d", "0", "-f", config, "-h", urls.join(" ")], { stdio: "ignore" });
    await until("slapd listens", () => once(connect(ports[1], "127.0.0.1").end(), "connect"));
    return new Slapd(process, urls, dir);
  }

  /** Applies LDIF records, which add entries unless they have a `changetype`. `reader` may write everything. */
  modify(records: string[], uid = "reader"): void {
    execFileSync("ldapmodify", ["-a", "-x", "-H", this.urls[1], "-D", `uid=${uid},${BASE}`, "-w", `${uid}'s password`], {
      input: `${records.join("\n\n")}\n`,
      env: { ...process.env, LDAPTLS_CACERT: join(this.dir, "ca.pem") },
    });
  }

  async stop(): Promise<void> {
    if (this.process.kill("SIGKILL")) await once(this.process, "exit");
  }
}

export const CLIENT = { id: "quorate", secret: "a secret: with+signs" };

/** How an ID token differs from a good one. */
export interface TokenOverrides {
  claims?: object;
  alg?: string;
  key?: KeyObject;
  /** Signs with this shared secret instead of the key. */
  macKey?: string;
  /** The userinfo endpoint responds with this error. */
  userinfoStatus?: number;
}

export const newKeys = () => generateKeyPairSync("rsa", { modulusLength: 2048 });

/** Authenticates every request as dana. Only the userinfo endpoint returns the groups. */
export class Provider {
  overrides: TokenOverrides = {};
  private readonly keys = newKeys();
  private readonly codes = new Map<string, URLSearchParams>();

  private constructor(private readonly server: Server) {
    server.on("request", (request: IncomingMessage, response: ServerResponse) => void this.respond(request, response));
  }

  static async start(dir: string): Promise<Provider> {
    const server = createServer({ cert: readFileSync(join(dir, "server.pem")), key: readFileSync(join(dir, "server.key")) });
    await once(server.listen(0, "127.0.0.1"), "listening");
    return new Provider(server);
  }

  get issuer(): string {
    return `https://127.0.0.1:${(this.server.address() as AddressInfo).port}`;
  }

  /** Returns the redirect for the authorization request `url`. */
  authorize(url: string): URL {
    const [params, code] = [new URL(url, this.issuer).searchParams, randomUUID()];
    this.codes.set(code, params);
    return new URL(`?${new URLSearchParams({ code, state: params.get("state") ?? "" })}`, params.get("redirect_uri") ?? "");
  }

  stop(): void {
    this.server.close().closeAllConnections();
  }

  private async respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const [{ url = "", headers }, { issuer }] = [request, this];
    if (url.startsWith("/authorize")) return void response.writeHead(302, { location: this.authorize(url).href }).end();
    if (url === "/userinfo" && this.overrides.userinfoStatus) return void response.writeHead(this.overrides.userinfoStatus).end();
    const form = new URLSearchParams(await text(request));
    const routes: Record<string, () => object> = {
      "/.well-known/openid-configuration": () => ({
        issuer,
        authorization_endpoint: `${issuer}/authorize`,
        token_endpoint: `${issuer}/token`,
        userinfo_endpoint: `${issuer}/userinfo`,
        jwks_uri: `${issuer}/keys`,
      }),
      "/keys": () => ({ keys: [{ kty: "unknown" }, { ...this.keys.publicKey.export({ format: "jwk" }), kid: "1" }] }),
      "/token": () => this.tokens(form, headers.authorization),
      "/userinfo": () => (headers.authorization === "Bearer access" ? { sub: "4711", groups: ["Auditors"] } : { error: "invalid_token" }),
    };
    const body = routes[url]?.() ?? { error: "not_found" };
    response.writeHead("error" in body ? 400 : 200, { "content-type": "application/json" }).end(JSON.stringify(body));
  }

  private tokens(form: URLSearchParams, authorization = ""): object {
    if (authorization !== `Basic ${btoa(`${CLIENT.id}:${encodeURIComponent(CLIENT.secret)}`)}`) return { error: "invalid_client" };
    const code = form.get("code") ?? "";
    const params = this.codes.get(code);
    this.codes.delete(code);
    const challenge = createHash("sha256")
      .update(form.get("code_verifier") ?? "")
      .digest("base64url");
    if (params?.get("code_challenge") !== challenge || params.get("redirect_uri") !== form.get("redirect_uri"))
      return { error: "invalid_grant" };
    const { claims, alg = "RS256", key = this.keys.privateKey, macKey } = this.overrides;
    const dana = { sub: "4711", preferred_username: "Dana@example.com", name: "최다나" };
    const good = { iss: this.issuer, aud: CLIENT.id, exp: Math.floor(Date.now() / 1000) + 300, nonce: params.get("nonce"), ...dana };
    const signed = [
      { alg, kid: "1" },
      { ...good, ...claims },
    ]
      .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
      .join(".");
    const bytes = macKey ? createHmac("sha256", macKey).update(signed).digest() : sign("sha256", Buffer.from(signed), key);
    const signature = alg === "none" ? "" : bytes.toString("base64url");
    return { access_token: "access", token_type: "Bearer", id_token: `${signed}.${signature}` };
  }
}
