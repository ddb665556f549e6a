// A healthy site for the README: three fenced hosts on loopback, and highly available guests with backups.

import { mkdirSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Bmc, BMC_PASSWORD } from "./bmc.ts";
import { powerOffAndClose, serialEcho } from "./guest.ts";
import { Site, until } from "./site.ts";

const MEMORY_MIB = { db1: 2048, db2: 2048, mail: 1024, git: 1024, web1: 512, web2: 512 };

export async function withDemoSite(run: (url: string, token: string) => Promise<void>): Promise<void> {
  const site = await Site.create();
  const bmcs: Bmc[] = [];
  const cli = (line: string) => site.first.quorate(...line.split(" "));
  const file = (name: string, content: string | Buffer) => {
    writeFileSync(site.image(name), content);
    return site.image(name);
  };
  try {
    await (await site.add("n3")).join(site.first);
    site.run("dwhd", "--socket", site.first.socket, "--database", `sqlite:${join(site.dir, "dwh.db")}`);
    for (const { name } of site.hosts) {
      const bmc = await Bmc.start(join(site.dir, `bmc-${name}`));
      bmcs.push(bmc);
      const options = `--option ip=127.0.0.1 --option ipport=${bmc.port} --option username=admin`;
      cli(`fence-device create ${name} bmc --agent fence_ipmilan ${options} --password-file ${file("password", BMC_PASSWORD)}`);
      await until("the fence device works", () => cli(`fence-device test ${name}`));
    }
    mkdirSync(site.image("data"));
    cli(`storage create data --shared ${site.image("data")}`);
    cli(`repository create vault --directory ${join(site.dir, "vault")}`);
    cli(`repository confirm vault --key-file ${file("sheet", cli("repository key vault"))}`);
    cli("backup schedule set nightly --all --daily 02:00 --keep 14d");
    const image = file("guest.raw", serialEcho(""));
    truncateSync(image, 1 << 20);
    for (const [name, mib] of Object.entries(MEMORY_MIB)) {
      cli(`disk upload ${image} --name ${name} --storage data`);
      cli(`vm create ${name} --vcpus 1 --memory ${mib}MiB --firmware bios --ha --disk id=root,path=disk:${name}`);
      cli(`backup create ${name}`);
      cli(`vm start ${name} --wait`);
    }
    await run(site.first.url, cli("token create --purpose admin"));
  } finally {
    for (const bmc of bmcs) bmc.stop();
    await powerOffAndClose(site);
  }
}
