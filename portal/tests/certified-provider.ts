// The OpenID-certified `oidc-provider` package on loopback, with its own sign-in and consent forms.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { IncomingMessage, RequestListener } from "node:http";
import { createServer, request, type Server } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { CLIENT, newKeys } from "./directories.ts";

interface Package {
  default: new (issuer: string, configuration: object) => { callback(): RequestListener };
}

// The package has no type declarations, so its name is hidden from the compiler.
const PACKAGE = "oidc-provider";
const installed = await (import(PACKAGE) as Promise<Package>).catch((error: unknown) => {
  if ((error as NodeJS.ErrnoException).code !== "ERR_MODULE_NOT_FOUND") throw error;
  return undefined;
});

/** Why the provider cannot run here. */
export const noCertifiedProvider = !installed && "oidc-provider is not installed; run `npm ci` in portal/";

const MAX_REDIRECTS = 12;

export class CertifiedProvider {
  /** The claims of each `sub`. */
  readonly accounts = new Map<string, object>();

  private constructor(
    private readonly server: Server,
    private readonly ca: Buffer,
  ) {}

  /** `dir` has the files of `certify`. */
  static async start(dir: string, redirectUri: string): Promise<CertifiedProvider> {
    if (!installed) throw new Error(String(noCertifiedProvider));
    const read = (name: string) => readFileSync(join(dir, name));
    const server = createServer({ cert: read("server.pem"), key: read("server.key") });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const started = new CertifiedProvider(server, read("ca.pem"));
    const provider = new installed.default(started.issuer, {
      clients: [{ client_id: CLIENT.id, client_secret: CLIENT.secret, redirect_uris: [redirectUri] }],
      jwks: { keys: [newKeys().privateKey.export({ format: "jwk" })] },
      cookies: { keys: ["a test key"] },
      ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
      claims: { profile: ["name", "preferred_username"], groups: ["groups"] },
      findAccount: (_: unknown, sub: string) => ({ accountId: sub, claims: () => ({ sub, ...started.accounts.get(sub) }) }),
    });
    server.on("request", provider.callback());
    return started;
  }

  get issuer(): string {
    return `https://127.0.0.1:${(this.server.address() as AddressInfo).port}`;
  }

  /** Acts as a new browser: opens `url`, signs in as `sub` and consents. Returns the redirect back to the client. */
  async authorize(url: string, sub: string): Promise<URL> {
    const cookies = new Map<string, string>();
    const send = async (target: URL, form?: Record<string, string>) => {
      const headers = { cookie: [...cookies.values()].join("; "), "content-type": "application/x-www-form-urlencoded" };
      const sent = request(target, { method: form ? "POST" : "GET", ca: this.ca, headers }).end(new URLSearchParams(form).toString());
      const [response] = (await once(sent, "response")) as [IncomingMessage];
      for (const [pair = ""] of (response.headers["set-cookie"] ?? []).map((line) => line.split(";")))
        cookies.set(pair.slice(0, pair.indexOf("=")), pair);
      return { location: response.headers.location, page: await text(response) };
    };
    let next = new URL(url);
    for (let count = 0; count < MAX_REDIRECTS; count += 1) {
      if (next.origin !== this.issuer) return next;
      let response = await send(next);
      const prompt = /name="prompt" value="(\w+)"/.exec(response.page)?.[1];
      if (prompt) response = await send(next, { prompt, login: sub, password: "any" });
      if (!response.location) throw new Error(`the provider did not redirect from ${next.pathname}: ${response.page}`);
      next = new URL(response.location, next);
    }
    throw new Error(`the provider redirected more than ${MAX_REDIRECTS} times`);
  }

  stop(): void {
    this.server.close().closeAllConnections();
  }
}
