// Real guests that need no operating system: their disk's first sector is the program, which their BIOS starts.

import { accessSync, chmodSync, constants, truncateSync, writeFileSync } from "node:fs";
import type { Host, Site } from "./site.ts";

const SECTOR_BYTES = 512;
const BOOTABLE = [0x55, 0xaa];

/** Why no guest can run on this machine. */
export function noKvm(): string | false {
  try {
    accessSync("/dev/kvm", constants.R_OK | constants.W_OK);
    return false;
  } catch {
    return "there is no /dev/kvm here that this user may open";
  }
}

/** Says this on its serial port, then sends back what it gets there. It sleeps in between. */
export function speaking(said: string): Buffer {
  // prettier-ignore
  const program = [
    0xfa, 0xfc, 0x31, 0xc0, 0x8e, 0xd8, // cli; cld; ds = 0
    0xbe, 0x4a, 0x7c,                   // si = what is to be said; BIOS loads all of this at 0x7c00
    0xac, 0x84, 0xc0, 0x74, 0x05,       // next: al = [si++]; at its end go to `listen`
    0xe8, 0x28, 0x00, 0xeb, 0xf6,       // call put; go to `next`
    0xba, 0xfc, 0x03, 0xb0, 0x0b, 0xee, // listen: the port may interrupt ...
    0xba, 0xf9, 0x03, 0xb0, 0x01, 0xee, // ... when it gets something
    0xba, 0xfd, 0x03, 0xec, 0xa8, 0x01, // echo: has it?
    0x74, 0x09,                         // no: go to `wait`
    0xba, 0xf8, 0x03, 0xec,             // al = what it got
    0xe8, 0x0b, 0x00, 0xeb, 0xef,       // call put; go to `echo`
    0xb0, 0xef, 0xe6, 0x21,             // wait: of all interrupts, the port's alone, which BIOS has turned off
    0xfb, 0xf4, 0xfa, 0xeb, 0xe6,       // sti; hlt; cli; go to `echo`
    0x88, 0xc4, 0xba, 0xfd, 0x03,       // put: ah = al
    0xec, 0xa8, 0x20, 0x74, 0xfb,       // until the port has room
    0x88, 0xe0, 0xba, 0xf8, 0x03,       // al = ah
    0xee, 0xc3,                         // out; ret
  ];
  return sector(Buffer.concat([Buffer.from(program), Buffer.from(`${said}\0`)]));
}

/** Shows on its screen what is typed on its keyboard. BIOS says all of that on the serial port too. */
export function typewriter(): Buffer {
  // again: al = the next key (int 16h); show it (int 10h)
  return sector(Buffer.from([0x31, 0xc0, 0xcd, 0x16, 0xb4, 0x0e, 0xcd, 0x10, 0xeb, 0xf6]));
}

function sector(program: Buffer): Buffer {
  const room = SECTOR_BYTES - BOOTABLE.length;
  if (program.length > room) throw new Error(`the program has ${program.length} bytes, and a first sector has room for ${room}`);
  return Buffer.concat([program, Buffer.alloc(room - program.length), Buffer.from(BOOTABLE)]);
}

export function start(site: Site, host: Host, name: string, disk: Buffer): void {
  // root's hosts run each guest as a user of its own, who has to get to its files.
  chmodSync(site.folder, 0o755);
  const path = site.image(`${name}.raw`);
  writeFileSync(path, disk);
  truncateSync(path, 1 << 20);
  host.quorate("vm", "create", name, "--memory", "128MiB", "--firmware", "bios", "--disk", `id=root,path=${path}`);
  host.quorate("vm", "start", name, "--host", host.name, "--wait");
}

/** Guests outlive their hostd. */
export function end(host: Host): void {
  const { items } = JSON.parse(host.quorate("vm", "list", "-o", "json")) as { items: { name: string; status: string }[] };
  for (const { name, status } of items) if (status !== "Down") host.quorate("vm", "stop", name, "--power-off", "--wait");
}
