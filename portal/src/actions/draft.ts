// The form state for a new VM, and its conversion to a create request.

import type { WriteRequest } from "../api.ts";
import { copyNic, EMPTY_NIC, type NicDraft, nicFields, type SelectedNic } from "../networks/nic-draft.ts";
import type { VmView } from "../views.ts";

export interface Draft {
  name: string;
  /** `null` lets the host choose. */
  cluster: number | null;
  /** The path of the boot disk. */
  disk: string;
  /** The path of an ISO image to install from. */
  iso: string;
  memoryGib: string;
  vcpus: string;
  nic: NicDraft;
  /** The firmware, as its version 1 machine type. */
  firmware: "q-uefi-1" | "q-bios-1";
  os: "other" | "windows";
  /** The login user, if the disk is a cloud image. */
  user: string;
  sshKey: string;
  runs: "now" | "always" | "later";
}

export const EMPTY: Draft = {
  name: "",
  cluster: null,
  disk: "",
  iso: "",
  memoryGib: "2",
  vcpus: "2",
  nic: EMPTY_NIC,
  firmware: "q-uefi-1",
  os: "other",
  user: "",
  sshKey: "",
  runs: "now",
};

/** MiB per GiB. */
export const GIB = 1024;

/** Copies the settings of an existing VM. The disk path uses the same directory and the new name. */
export function copySettings(draft: Draft, { spec }: VmView): Draft {
  const disk = spec.disks[0]?.path ?? "";
  const [, folder = "", ending = ""] = /^(.*\/)[^/]*?(\.[a-z0-9]+)?$/.exec(disk) ?? [];
  return {
    ...draft,
    disk: folder && draft.name && !disk.startsWith("/dev/") ? `${folder}${draft.name}${ending}` : draft.disk,
    memoryGib: String(spec.memory_mib / GIB),
    vcpus: String(spec.vcpus),
    nic: copyNic(spec.nics[0]),
    firmware: spec.machine.startsWith("q-bios-") ? "q-bios-1" : "q-uefi-1",
    os: spec.os === "windows" ? "windows" : "other",
  };
}

/** Returns `null` while the name is empty. */
export function createRequest(draft: Draft & { nic: SelectedNic }, machine: string = draft.firmware): WriteRequest | null {
  const { name, cluster, disk, iso, user, sshKey } = draft;
  if (name.trim() === "") return null;
  const path = disk.trim();
  const nic = nicFields(draft.nic);
  const spec = {
    machine,
    os: draft.os,
    vcpus: parseInteger(draft.vcpus),
    memory_mib: mebibytes(draft.memoryGib),
    disks: path ? [{ id: "root", path, ...(path.endsWith(".qcow2") && { format: "qcow2" }) }] : [],
    ...(iso.trim() && { cdroms: [iso.trim()] }),
    nics: nic ? [{ id: "net0", ...nic }] : [],
    ...(user.trim() && { first_boot: { user: { name: user.trim(), ssh_keys: sshKey.split("\n").filter((key) => key.trim()) } } }),
  };
  return {
    method: "POST",
    path: "/v1/vms",
    body: { name, ...(cluster !== null && { cluster }), run_strategy: draft.runs === "always" ? "Always" : "Manual", spec },
  };
}

/** Non-numeric input is left for the server's validation to report. */
export function parseInteger(text: string): number {
  return Math.max(0, Math.trunc(Number(text)) || 0);
}

/** Guest memory is a multiple of the 2 MiB page size. */
export function mebibytes(gib: string): number {
  return Math.max(0, Math.round(((Number(gib) || 0) * GIB) / 2) * 2);
}

/** Maps field names in validation errors to form fields. */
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
  nics: "nic",
  "nic bridge": "nic",
  "first boot": "user",
};
