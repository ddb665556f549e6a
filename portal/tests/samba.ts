// An Active Directory domain controller (Debian's Samba) that runs only its LDAP service, on a dedicated loopback address.

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { chmodSync, existsSync, mkdirSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { until } from "./site.ts";

export const AD_BASE = "dc=corp,dc=example,dc=com";
export const AD_PASSWORD = "Correct-horse-7";

/** Why Samba cannot run here. */
export const noSamba =
  (!existsSync("/usr/sbin/samba") && "samba-ad-dc is not installed") || (process.getuid?.() !== 0 && "Samba needs root for port 636");

/** Samba's ports are fixed, so each run uses a different address. */
export const SAMBA_ADDRESS = `127.77.${randomInt(256)}.${randomInt(1, 255)}`;

export class Samba {
  private constructor(
    private readonly process: ChildProcess,
    private readonly dir: string,
  ) {}

  /** The domain is CORP, or corp.example.com. `dir` has the files of `certify`. */
  static async start(dir: string): Promise<Samba> {
    const home = join(dir, "samba");
    const config = join(home, "smb.conf");
    mkdirSync(home);
    chmodSync(join(dir, "server.key"), 0o600);
    const directories = [
      "private dir",
      "binddns dir",
      "state directory",
      "cache directory",
      "lock directory",
      "pid directory",
      "ncalrpc dir",
    ];
    const settings = [
      "netbios name = DC1",
      "workgroup = CORP",
      "realm = CORP.EXAMPLE.COM",
      "server role = active directory domain controller",
      "server services = ldap",
      `interfaces = ${SAMBA_ADDRESS}/8`,
      "bind interfaces only = yes",
      ...directories.map((name) => `${name} = ${home}/${name.split(" ")[0] ?? ""}`),
      `log file = ${home}/log`,
      // Not every file system has the extended attributes that the ACLs of sysvol need.
      "vfs objects = acl_xattr xattr_tdb",
      `xattr_tdb:file = ${home}/xattr.tdb`,
      `tls certfile = ${dir}/server.pem`,
      `tls keyfile = ${dir}/server.key`,
      `tls cafile = ${dir}/ca.pem`,
    ];
    const shares = ["[sysvol]", `path = ${home}/sysvol`, "[netlogon]", `path = ${home}/sysvol/corp.example.com/scripts`];
    writeFileSync(config, ["[global]", ...settings, ...shares, ""].join("\n"));
    const provision = `domain provision --realm CORP.EXAMPLE.COM --domain CORP --dns-backend NONE --host-ip ${SAMBA_ADDRESS}`;
    execFileSync("samba-tool", [...provision.split(" "), "--adminpass", AD_PASSWORD, "-s", config], { stdio: "pipe" });
    const process = spawn("/usr/sbin/samba", ["--foreground", "--no-process-group", "--model=single", "-s", config], { stdio: "ignore" });
    await until(`Samba listens; its log is ${home}/log`, () => once(connect(636, SAMBA_ADDRESS).end(), "connect"));
    return new Samba(process, dir);
  }

  get url(): string {
    return `ldaps://${SAMBA_ADDRESS}`;
  }

  /** Applies LDIF records as the domain's administrator. */
  modify(records: string[]): void {
    execFileSync("ldapmodify", ["-a", "-x", "-H", this.url, "-D", "Administrator@corp.example.com", "-w", AD_PASSWORD], {
      input: `${records.join("\n\n")}\n`,
      env: { ...process.env, LDAPTLS_CACERT: join(this.dir, "ca.pem") },
    });
  }

  async stop(): Promise<void> {
    if (this.process.kill("SIGKILL")) await once(this.process, "exit");
  }
}
