// The response of `GET /v1/vms/{vm}` (`hostd/api/src/vm_details.rs`), and the types of its parts.

import type { VmMetadata, VmView } from "../views.ts";
import type { Format } from "../format.ts";

export type Spec = VmView["spec"];
export type DiskDevice = Spec["disks"][number];
export type FirstBoot = NonNullable<Spec["first_boot"]>;
export type Probe = NonNullable<VmView["scheduling"]["probes"]>[number];

/** The OpenAPI document mentions these fields only in the description of the response. */
export type VmDetails = VmView & {
  pending_changes?: string[];
  pending_reasons?: { vcpus?: string; memory_mib?: string; usb_devices?: string };
  stored_disks?: Record<string, { name: string; bytes: number }>;
  mac_addresses?: Record<string, string>;
  import_hold?: string;
};

export const metadataOf = ({ metadata }: VmView): VmMetadata =>
  metadata ?? { description: "", comment: "", tags: [], delete_protected: false };

/** The hot plug of vCPUs or memory that the host has not completed. Its ID is the new size (`VmSpec::size_id`). */
export const incompleteResize = ({ devices }: VmView) => devices.find(({ id, state }) => id.includes("vCPU") && state !== "plugged");

export type Firmware = "uefi" | "bios" | "direct";

/** A machine type is `q-FIRMWARE-VERSION`. */
export function firmwareOf(machine: string): Firmware {
  return machine.startsWith("q-uefi-") ? "uefi" : machine.startsWith("q-bios-") ? "bios" : "direct";
}

/** Describes a storage domain disk by name and size, and any other path verbatim. */
export function diskLabel({ stored_disks }: VmDetails, path: string, format: Format): string {
  const disk = stored_disks?.[path];
  if (!disk) return path;
  return disk.bytes > 0 ? `${disk.name}, ${format.bytes(disk.bytes)}` : disk.name;
}
