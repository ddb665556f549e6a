// A site of real hostd processes on loopback, in a temporary directory, using the built binaries. Its VMs need not run.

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

/** Hides this machine's cgroups and systemd from a process. Otherwise all hosts would share the cgroup of a guest. */
const ISOLATED = [
  "unshare",
  "--mount",
  "sh",
  "-ec",
  'for at in /sys/fs/cgroup /run/systemd; do [ ! -d $at ] || mount -t tmpfs none $at; done; exec "$@"',
  "sh",
] as const;

/** The skip reason if guests cannot migrate between these hosts. */
export const noMigration = spawnSync(ISOLATED[0], [...ISOLATED.slice(1), "true"]).status !== 0 && "only root can create mount namespaces";

/** The string fields of an API response. An error has a `detail`. */
export type ApiResponse = Partial<Record<string, string>>;

export class Host {
  private process: ChildProcess | null = null;

  private constructor(
    readonly name: string,
    private readonly dir: string,
    readonly port: number,
    private readonly ip: string,
  ) {}

  static async in(site: string, name: string, settings: string[] = [], ip = "127.0.0.1"): Promise<Host> {
    const host = new Host(name, join(site, name), await freePort(), ip);
    const images = join(site, "images");
    mkdirSync(images, { recursive: true });
    mkdirSync(join(host.dir, "run"), { recursive: true });
    writeFileSync(
      join(host.dir, "hostd.toml"),
      [
        `name = "${name}"`,
        `address = "${ip}:${host.port}"`,
        `data_dir = "${host.dir}/data"`,
        `run_dir = "${host.dir}/run"`,
        `allowed_paths = ["${images}"]`,
        `vmm = "${PROGRAMS}/vmm"`,
        "reserved_memory_mib = 256",
        ...settings,
      ].join("\n"),
    );
    return host;
  }

  get url(): string {
    return `https://${this.ip}:${this.port}`;
  }

  get socket(): string {
    return join(this.dir, "run/hostd.sock");
  }

  async start(): Promise<void> {
    const log = openSync(join(this.dir, "log"), "a");
    const [program, ...args] = [...(noMigration ? [] : ISOLATED), join(PROGRAMS, "hostd"), "--config", join(this.dir, "hostd.toml")];
    // No test may change the KSM settings of this machine.
    const env = { ...process.env, QUORATE_TEST_MEMORY_DIR: join(this.dir, "memory") };
    this.process = spawn(program, args, { env, stdio: ["ignore", log, log] });
    await until(`hostd of ${this.name} responds; its log is ${this.dir}/log`, () => this.quorate("status"));
  }

  async stop(): Promise<void> {
    const { process } = this;
    this.process = null;
    if (process?.exitCode !== null) return;
    const exited = new Promise((done) => process.once("exit", done));
    process.kill("SIGKILL");
    await exited;
  }

  /** Stops the process, so that it neither responds nor closes its connections. */
  freeze(): void {
    this.process?.kill("SIGSTOP");
  }

  /** Runs the CLI against this host and returns its stdout. */
  quorate(...args: string[]): string {
    return execFileSync(join(PROGRAMS, "quorate"), ["--socket", this.socket, ...args], {
      encoding: "utf8",
      stdio: ["ignore", "pipe", "pipe"],
    });
  }

  /** Like `quorate`, but does not block the servers that run in this process. */
  async quorateAsync(...args: string[]): Promise<string> {
    return (await promisify(execFile)(join(PROGRAMS, "quorate"), ["--socket", this.socket, ...args])).stdout;
  }

  /** Waits until this host has applied every acknowledged write. */
  async catchUp(): Promise<void> {
    const args = ["-sSf", "--unix-socket", this.socket, "http://hostd/v1/spm?consistency=linearizable"];
    await until(`${this.name} has caught up`, () => promisify(execFile)("curl", args));
  }

  /** Sends an HTTPS request to the API. */
  async request(method: string, path: string, body: object, options: RequestOptions): Promise<ApiResponse> {
    const sent = request(this.url + path, { method, rejectUnauthorized: false, ...options });
    // Node.js sends the body of a GET without a length, which corrupts the next request on the connection.
    sent.end(method === "GET" ? undefined : JSON.stringify(body));
    const [response] = (await once(sent, "response")) as [IncomingMessage];
    return (await json(response)) as ApiResponse;
  }
}

export class Site {
  private readonly children: ChildProcess[] = [];

  private constructor(
    readonly dir: string,
    readonly hosts: Host[],
  ) {}

  /** `settings` are further lines of `hostd.toml`. */
  static async create(settings: string[] = [], { single = false, ip = "127.0.0.1" } = {}): Promise<Site> {
    const dir = mkdtempSync(join(tmpdir(), "quorate-portal-"));
    // Each guest runs as a separate user, which needs access to its disks.
    chmodSync(dir, 0o755);
    const first = await Host.in(dir, "n1", settings, ip);
    const second = single ? null : await Host.in(dir, "n2", settings, ip);
    const site = new Site(dir, second ? [first, second] : [first]);
    try {
      await Promise.all([first.start(), second?.start()]);
      first.quorate("init", "--name", "berlin", "--no-network", "--wait");
      second?.quorate("join", "--wait", first.quorate("token", "create").trim());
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

  /** Starts a host that has not joined the site. */
  async add(name: string): Promise<Host> {
    const host = await Host.in(this.dir, name);
    this.hosts.push(host);
    await host.start();
    return host;
  }

  /** Runs one of the built binaries until the site is closed, and returns its stdout. */
  run(program: string, ...args: string[]): NodeJS.ReadableStream {
    const running = spawn(join(PROGRAMS, program), args, { stdio: ["ignore", "pipe", "ignore"] });
    this.children.push(running);
    return running.stdout;
  }

  /** Starts `quorate web` as on an administrator's workstation, and returns its URL. */
  async web(): Promise<string> {
    const [ca, token] = [join(this.dir, "n1/data/identity/ca.pem"), join(this.dir, "token")];
    writeFileSync(token, this.first.quorate("token", "create", "--purpose", "admin"));
    const options = ["--server", this.hosts.map(({ url }) => url).join(","), "--ca", ca, "--token-file", token];
    for await (const line of createInterface(this.run("quorate", ...options, "web", "--port", "0"))) return line;
    throw new Error("`quorate web` exited without printing an address");
  }

  image(name: string): string {
    return join(this.dir, "images", name);
  }

  async close(): Promise<void> {
    for (const program of this.children) program.kill("SIGKILL");
    for (const host of this.hosts) await host.stop();
    rmSync(this.dir, { recursive: true, force: true });
  }
}

/** Polls until `check` does not throw. */
export async function until<T>(what: string, check: () => T | Promise<T>, seconds = 30): Promise<T> {
  const deadline = Date.now() + seconds * 1000;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw new Error(`timed out after ${seconds} s waiting until: ${what}`, { cause: error });
    }
    await new Promise((done) => setTimeout(done, 100));
  }
}

/**
 * Returns a port below the kernel's ephemeral range, so that it is also free for UDP. A stopped host keeps its address, so an
 * abstract socket keeps other tests away from the port until this process ends. The CLI's tests use the ports from 20,000 on.
 */
export async function freePort(): Promise<number> {
  for (let attempt = 0; attempt < 1000; attempt += 1) {
    const port = 11_000 + Math.floor(Math.random() * 9000);
    const probe = createServer();
    try {
      await once(createServer().unref().listen(`\0quorate-test-port-${port}`), "listening");
      await once(probe.listen(port, "127.0.0.1"), "listening");
    } catch {
      continue;
    }
    await once(probe.close(), "close");
    return port;
  }
  throw new Error("no loopback port between 11000 and 19999 is free");
}
