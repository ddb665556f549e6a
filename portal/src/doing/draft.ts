// A new VM as it is typed, and as the cluster is asked for it.

import type { Wish } from "../api.ts";
import type { VmView } from "../views.ts";

export interface Draft {
  name: string;
  /** Path of the disk that it boots. */
  disk: string;
  /** Of an ISO image, for a VM that is to be installed. */
  iso: string;
  memoryGib: string;
  vcpus: string;
  bridge: string;
  firmware: "q-uefi-1" | "q-bios-1";
  os: "other" | "windows";
  /** Who may log in, where the disk is a cloud image. */
  user: string;
  sshKey: string;
  runs: "now" | "always" | "later";
}

export const EMPTY: Draft = {
  name: "",
  disk: "",
  iso: "",
  memoryGib: "2",
  vcpus: "2",
  bridge: "",
  firmware: "q-uefi-1",
  os: "other",
  user: "",
  sshKey: "",
  runs: "now",
};

/** MiB. */
export const GIB = 1024;

/** What another VM has and a new one like it would have too. Its disk is in the same folder, under the new name. */
export function like(draft: Draft, { spec }: VmView): Draft {
  const disk = spec.disks[0]?.path ?? "";
  const [, folder = "", ending = ""] = /^(.*\/)[^/]*?(\.[a-z0-9]+)?$/.exec(disk) ?? [];
  return {
    ...draft,
    disk: folder && draft.name && !disk.startsWith("/dev/") ? `${folder}${draft.name}${ending}` : draft.disk,
    memoryGib: String(spec.memory_mib / GIB),
    vcpus: String(spec.vcpus),
    bridge: spec.nics[0]?.bridge ?? "",
    firmware: spec.machine === "q-bios-1" ? "q-bios-1" : "q-uefi-1",
    os: spec.os === "windows" ? "windows" : "other",
  };
}

/** `null`: there is no name yet, so nothing to ask. */
export function createWish(draft: Draft): Wish | null {
  const { name, disk, iso, bridge, user, sshKey } = draft;
  if (name.trim() === "") return null;
  const path = disk.trim();
  const spec = {
    machine: draft.firmware,
    os: draft.os,
    vcpus: whole(draft.vcpus),
    memory_mib: mebibytes(draft.memoryGib),
    disks: path ? [{ id: "root", path, ...(path.endsWith(".qcow2") && { format: "qcow2" }) }] : [],
    ...(iso.trim() && { cdroms: [iso.trim()] }),
    nics: bridge.trim() ? [{ id: "net0", bridge: bridge.trim() }] : [],
    ...(user.trim() && { first_boot: { user: { name: user.trim(), ssh_keys: sshKey.split("\n").filter((key) => key.trim()) } } }),
  };
  return { method: "POST", path: "/v1/vms", body: { name, run_strategy: draft.runs === "always" ? "Always" : "Manual", spec } };
}

/** What is no number is left to the rules, which say so. */
export function whole(text: string): number {
  return Math.max(0, Math.trunc(Number(text)) || 0);
}

/** Guests have whole pages of 2 MiB. */
export function mebibytes(gib: string): number {
  return Math.max(0, Math.round(((Number(gib) || 0) * GIB) / 2) * 2);
}

/** Which field a refusal stands at, by what the rules call it. */
export const FIELDS: Readonly<Record<string, keyof Draft>> = {
  "vm name": "name",
  memory: "memoryGib",
  vcpus: "vcpus",
  disks: "disk",
  "disk path": "disk",
  "disk format": "disk",
  "disk backing": "disk",
  "uefi variables": "disk",
  cdroms: "iso",
  cdrom: "iso",
  nics: "bridge",
  "nic bridge": "bridge",
  "first boot": "user",
};
