// A site of real hosts on this machine's loopback, in a folder of its own, by the programs that were built. Its VMs need not run.

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { chmodSync, mkdirSync, mkdtempSync, openSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

const PROGRAMS = process.env.QUORATE_PROGRAMS ?? "";

export class Host {
  private process: ChildProcess | null = null;

  private constructor(
    readonly name: string,
    private readonly folder: string,
    readonly port: number,
  ) {}

  static async in(site: string, name: string): Promise<Host> {
    const host = new Host(name, join(site, name), await freePort());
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
      ].join("\n"),
    );
    return host;
  }

  get url(): string {
    return `https://127.0.0.1:${this.port}`;
  }

  async start(): Promise<void> {
    const log = openSync(join(this.folder, "log"), "a");
    this.process = spawn(join(PROGRAMS, "hostd"), ["--config", join(this.folder, "hostd.toml")], { stdio: ["ignore", log, log] });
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

  /** What the command line answers here. */
  quorate(...words: string[]): string {
    const socket = join(this.folder, "run/hostd.sock");
    return execFileSync(join(PROGRAMS, "quorate"), ["--socket", socket, ...words], { encoding: "utf8", stdio: ["ignore", "pipe", "pipe"] });
  }
}

export class Site {
  private constructor(
    readonly folder: string,
    readonly hosts: Host[],
  ) {}

  static async make(): Promise<Site> {
    const folder = mkdtempSync(join(tmpdir(), "quorate-portal-"));
    // Guests run as users of their own, who have to come as far as their disks.
    chmodSync(folder, 0o755);
    const [first, second] = [await Host.in(folder, "n1"), await Host.in(folder, "n2")];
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

  image(name: string): string {
    return join(this.folder, "images", name);
  }

  async close(): Promise<void> {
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

function freePort(): Promise<number> {
  return new Promise((done, fail) => {
    const server = createServer();
    server.once("error", fail);
    server.listen(0, "127.0.0.1", () => {
      const address = server.address();
      server.close(() => (typeof address === "object" && address ? done(address.port) : fail(new Error("no port"))));
    });
  });
}
