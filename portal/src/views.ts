// The details on the VM and host pages.

import type { Schema } from "./schemas.ts";

export type Disk = Schema<"Disk">;

/** The settings that the host enforces on a NIC on a network. A VM's spec omits the defaults, and a patch what is unchanged. */
export type NicPolicy = Pick<Nic, "security_groups" | "rate_in_kbps" | "rate_out_kbps" | "mirror">;

export type Nic = VmView["spec"]["nics"][number];

export type VmMetadata = Schema<"VmMetadata">;

export type VmView = Schema<"VmView">;

export type Explanation = Schema<"Explanation">;

export type WhyView = Schema<"WhyView">;

export type FenceDeviceView = Schema<"FenceDeviceView">;

export type HostView = Schema<"HostView">;

export type SimulationView = Schema<"RehearsalView">;
