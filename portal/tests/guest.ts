// Real guests without an operating system: the BIOS runs their code from the boot sector.

import { accessSync, chmodSync, constants, truncateSync, writeFileSync } from "node:fs";
import type { Host, Site } from "./site.ts";

const SECTOR_BYTES = 512;
const BOOTABLE = [0x55, 0xaa];

/** The skip reason if guests cannot run on this machine. */
export function noKvm(): string | false {
  try {
    accessSync("/dev/kvm", constants.R_OK | constants.W_OK);
    return false;
  } catch {
    return "/dev/kvm is missing or not accessible to this user";
  }
}

/** A guest that prints `greeting` on its serial port and then echoes its input. It halts while idle. */
export function serialEcho(greeting: string): Buffer {
  // prettier-ignore
  const code = [
    0xfa, 0xfc, 0x31, 0xc0, 0x8e, 0xd8, // cli; cld; ds = 0
    0xbe, 0x4a, 0x7c,                   // si = the greeting; the BIOS loads this sector at 0x7c00
    0xac, 0x84, 0xc0, 0x74, 0x05,       // next: al = [si++]; at its end go to `listen`
    0xe8, 0x28, 0x00, 0xeb, 0xf6,       // call put; go to `next`
    0xba, 0xfc, 0x03, 0xb0, 0x0b, 0xee, // listen: enable the port's interrupt ...
    0xba, 0xf9, 0x03, 0xb0, 0x01, 0xee, // ... for received data
    0xba, 0xfd, 0x03, 0xec, 0xa8, 0x01, // echo: is data ready?
    0x74, 0x09,                         // no: go to `wait`
    0xba, 0xf8, 0x03, 0xec,             // al = the received byte
    0xe8, 0x0b, 0x00, 0xeb, 0xef,       // call put; go to `echo`
    0xb0, 0xef, 0xe6, 0x21,             // wait: unmask only the port's IRQ, which the BIOS has masked
    0xfb, 0xf4, 0xfa, 0xeb, 0xe6,       // sti; hlt; cli; go to `echo`
    0x88, 0xc4, 0xba, 0xfd, 0x03,       // put: ah = al
    0xec, 0xa8, 0x20, 0x74, 0xfb,       // wait until the transmitter is empty
    0x88, 0xe0, 0xba, 0xf8, 0x03,       // al = ah
    0xee, 0xc3,                         // out; ret
  ];
  return sector(Buffer.concat([Buffer.from(code), Buffer.from(`${greeting}\0`)]));
}

/** A guest that echoes keystrokes to its display. The BIOS mirrors them to the serial port. */
export function typewriter(): Buffer {
  // again: al = the next key (int 16h); show it (int 10h)
  return sector(Buffer.from([0x31, 0xc0, 0xcd, 0x16, 0xb4, 0x0e, 0xcd, 0x10, 0xeb, 0xf6]));
}

function sector(code: Buffer): Buffer {
  const capacity = SECTOR_BYTES - BOOTABLE.length;
  if (code.length > capacity) throw new Error(`the boot code has ${code.length} bytes, but a boot sector holds ${capacity}`);
  return Buffer.concat([code, Buffer.alloc(capacity - code.length), Buffer.from(BOOTABLE)]);
}

export function start(site: Site, host: Host, name: string, disk: Buffer): void {
  // A hostd that runs as root starts each guest as a separate user, which needs access to its files.
  chmodSync(site.dir, 0o755);
  const path = site.image(`${name}.raw`);
  writeFileSync(path, disk);
  truncateSync(path, 1 << 20);
  host.quorate("vm", "create", name, "--memory", "128MiB", "--firmware", "bios", "--disk", `id=root,path=${path}`);
  host.quorate("vm", "start", name, "--host", host.name, "--wait");
}

/** Powers off all VMs, because guests outlive their hostd, and closes the site. */
export async function powerOffAndClose(site: Site): Promise<void> {
  const host = site.first;
  try {
    const { items } = JSON.parse(host.quorate("vm", "list", "-o", "json")) as { items: { name: string; status: string }[] };
    for (const { name, status } of items) if (status !== "Down") host.quorate("vm", "stop", name, "--power-off", "--wait");
  } finally {
    // A hostd that keeps running keeps the test process alive, and the test's failure would never be reported.
    await site.close();
  }
}
