// A site of real hosts on this machine's loopback, in a folder of its own, by the programs that were built. Its VMs need not run.

import { type ChildProcess, execFile, execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { chmodSync, mkdirSync, mkdtempSync, openSync, rmSync, writeFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { request, type RequestOptions } from "node:https";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";
import { promisify } from "node:util";

export const PROGRAMS = process.env.QUORATE_PROGRAMS ?? "";

/** Runs a program without this machine's control groups and systemd: there a guest's group on one host would be its group on all. */
const APART = [
  "unshare",
  "--mount",
  "sh",
  "-ec",
  'for at in /sys/fs/cgroup /run/systemd; do [ ! -d $at ] || mount -t tmpfs none $at; done; exec "$@"',
  "sh",
] as const;

/** Why no guest can move between these hosts. */
export const noMoves = spawnSync(APART[0], [...APART.slice(1), "true"]).status !== 0 && "only root can make mount namespaces";

/** The texts in an answer of the API; a refusal has a `detail`. */
export type Answer = Partial<Record<string, string>>;

const given = new Set<number>();

/** A host that was stopped keeps its address in the site. */
async function newPort(): Promise<number> {
  const port = await freePort();
  if (given.has(port)) return newPort();
  given.add(port);
  return port;
}

export class Host {
  private process: ChildProcess | null = null;

  private constructor(
    readonly name: string,
    private readonly folder: string,
    readonly port: number,
  ) {}

  static async in(site: string, name: string, settings: string[] = []): Promise<Host> {
    const host = new Host(name, join(site, name), await newPort());
    const images = join(site, "images");
    mkdirSync(images, { recursive: true });
    mkdirSync(join(host.folder, "run"), { recursive: true });
    writeFileSync(
      join(host.folder, "hostd.toml"),
      [
        `name = "${name}"`,
        `address = "127.0.0.1:${host.port}"`,
        `data_dir = "${host.folder}/data"`,
        `run_dir = "${host.folder}/run"`,
        `allowed_paths = ["${images}"]`,
        `vmm = "${PROGRAMS}/vmm"`,
        "reserved_memory_mib = 256",
        ...settings,
      ].join("\n"),
    );
    return host;
  }

  get url(): string {
    return `https://127.0.0.1:${this.port}`;
  }

  get socket(): string {
    return join(this.folder, "run/hostd.sock");
  }

  async start(): Promise<void> {
    const log = openSync(join(this.folder, "log"), "a");
    const [program, ...words] = [...(noMoves ? [] : APART), join(PROGRAMS, "hostd"), "--config", join(this.folder, "hostd.toml")];
    this.process = spawn(program, words, { stdio: ["ignore", log, log] });
    await until(`hostd of ${this.name} answers; its log is ${this.folder}/log`, () => this.quorate("status"));
  }

  async stop(): Promise<void> {
    const { process } = this;
    this.process = null;
    if (process?.exitCode !== null) return;
    const ended = new Promise((done) => process.once("exit", done));
    process.kill("SIGKILL");
    await ended;
  }

  /** It answers nothing any more, and closes nothing. */
  freeze(): void {
    this.process?.kill("SIGSTOP");
  }

  /** What the command line answers here. */
  quorate(...words: string[]): string {
    return execFileSync(join(PROGRAMS, "quorate"), ["--socket", this.socket, ...words], {
      encoding: "utf8",
      stdio: ["ignore", "pipe", "pipe"],
    });
  }

  /** The same while this process goes on, with its servers. */
  async quorateBeside(...words: string[]): Promise<string> {
    return (await promisify(execFile)(join(PROGRAMS, "quorate"), ["--socket", this.socket, ...words])).stdout;
  }

  /** As a program does. */
  async ask(method: string, path: string, body: object, options: RequestOptions): Promise<Answer> {
    const sent = request(this.url + path, { method, rejectUnauthorized: false, ...options }).end(JSON.stringify(body));
    const [response] = (await once(sent, "response")) as [IncomingMessage];
    return (await json(response)) as Answer;
  }
}

export class Site {
  private readonly programs: ChildProcess[] = [];

  private constructor(
    readonly folder: string,
    readonly hosts: Host[],
  ) {}

  /** `settings` are further lines of `hostd.toml`. */
  static async make(settings: string[] = []): Promise<Site> {
    const folder = mkdtempSync(join(tmpdir(), "quorate-portal-"));
    // Guests run as users of their own, who have to come as far as their disks.
    chmodSync(folder, 0o755);
    const [first, second] = [await Host.in(folder, "n1", settings), await Host.in(folder, "n2", settings)];
    const site = new Site(folder, [first, second]);
    try {
      await Promise.all([first.start(), second.start()]);
      first.quorate("init", "--name", "berlin", "--wait");
      second.quorate("join", "--wait", first.quorate("token", "create").trim());
    } catch (error) {
      await site.close();
      throw error;
    }
    return site;
  }

  get first(): Host {
    const [host] = this.hosts;
    if (!host) throw new Error("a site has a host");
    return host;
  }

  get second(): Host {
    const [, host] = this.hosts;
    if (!host) throw new Error("a site is made with two hosts");
    return host;
  }

  /** A host that runs, and has not joined. */
  async add(name: string): Promise<Host> {
    const host = await Host.in(this.folder, name);
    this.hosts.push(host);
    await host.start();
    return host;
  }

  /** One of our programs, until the site is closed. What it prints. */
  run(program: string, ...words: string[]): NodeJS.ReadableStream {
    const running = spawn(join(PROGRAMS, program), words, { stdio: ["ignore", "pipe", "ignore"] });
    this.programs.push(running);
    return running.stdout;
  }

  /** The address of `quorate web` as an administrator has it on a workstation. */
  async web(): Promise<string> {
    const [ca, token] = [join(this.folder, "n1/data/identity/ca.pem"), join(this.folder, "token")];
    writeFileSync(token, this.first.quorate("token", "create", "--purpose", "admin"));
    const options = ["--server", this.hosts.map(({ url }) => url).join(","), "--ca", ca, "--token-file", token];
    for await (const line of createInterface(this.run("quorate", ...options, "web", "--port", "0"))) return line;
    throw new Error("`quorate web` ended without an address");
  }

  image(name: string): string {
    return join(this.folder, "images", name);
  }

  async close(): Promise<void> {
    for (const program of this.programs) program.kill("SIGKILL");
    for (const host of this.hosts) await host.stop();
    rmSync(this.folder, { recursive: true, force: true });
  }
}

/** Asks until `ask` does not throw. */
export async function until<T>(what: string, ask: () => T | Promise<T>, seconds = 30): Promise<T> {
  const end = Date.now() + seconds * 1000;
  for (;;) {
    try {
      return await ask();
    } catch (error) {
      if (Date.now() > end) throw new Error(`not so after ${seconds} s: ${what}`, { cause: error });
    }
    await new Promise((done) => setTimeout(done, 100));
  }
}

let lastPort = 11_000 + Math.floor(Math.random() * 20_000);

/** Below those that the kernel hands out by itself, for UDP too, and never the same twice. */
export function freePort(): Promise<number> {
  const port = (lastPort += 1);
  return new Promise((done) => {
    const server = createServer();
    server.once("error", () => done(freePort()));
    server.listen(port, "127.0.0.1", () => server.close(() => done(port)));
  });
}
