// A simulated BMC on loopback: OpenIPMI's `ipmi_sim`, whose power state is a file.

import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { reservePort, until } from "./site.ts";

export const BMC_PASSWORD = "bmc-s3cret";

export class Bmc {
  private constructor(
    private readonly process: ChildProcess,
    private readonly dir: string,
    readonly port: number,
  ) {}

  static async start(dir: string): Promise<Bmc> {
    const port = reservePort();
    const files = {
      power: "1",
      control: `#!/bin/sh\ncd ${dir}\ncase "$1 $2" in\n'get power') echo power:$(cat power) ;;\n'set power') echo $3 >next; mv next power ;;\nesac\n`,
      commands: "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n",
      "lan.conf": [
        'name "bmc"\nset_working_mc 0x20\nstartlan 1',
        `addr 127.0.0.1 ${port}\npriv_limit admin`,
        ...["callback", "user", "operator", "admin"].map((role) => `allowed_auths_${role} md5`),
        "guid a123456789abcdefa123456789abcdef\nendlan",
        `chassis_control "${dir}/control"`,
        `user 2 true "admin" "${BMC_PASSWORD}" admin 10 md5\n`,
      ].join("\n"),
    };
    mkdirSync(dir);
    for (const [name, text] of Object.entries(files)) writeFileSync(join(dir, name), text, { mode: 0o755 });
    const process = spawn("ipmi_sim", ["-n", "-c", "lan.conf", "-f", "commands", "-s", "."], { cwd: dir, stdio: "ignore" });
    const status = `-I lan -H 127.0.0.1 -p ${port} -U admin -P ${BMC_PASSWORD} power status`.split(" ");
    await until("the BMC responds", () => execFileSync("ipmitool", status, { stdio: "ignore" }));
    return new Bmc(process, dir, port);
  }

  get isOn(): boolean {
    return readFileSync(join(this.dir, "power"), "utf8").trim() === "1";
  }

  stop(): void {
    this.process.kill("SIGKILL");
  }
}
