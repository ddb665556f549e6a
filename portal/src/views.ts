// The details on the VM and host pages: the displayed subset of `VmView`, `WhyView` and `HostView` in hostd/api.

import type { HostStatus, VmStatus } from "./rows.ts";

export interface Disk {
  id: string;
  path: string;
  format: string;
  read_only: boolean;
  shareable: boolean;
  serial?: string;
  bus?: string;
}

/** The settings that the host enforces on a NIC on a network. A VM's spec omits the defaults, and a patch what is unchanged. */
export interface NicPolicy {
  security_groups?: string[];
  /** The limit of the traffic to the guest. 0 is none. */
  rate_in_kbps?: number;
  rate_out_kbps?: number;
  mirror?: boolean;
}

export interface Nic extends NicPolicy {
  id: string;
  /** Empty if the NIC is on a network. */
  bridge: string;
  network?: string;
  /** The pinned address. `VmView.addresses` has the allocated one. */
  ip?: string;
  /** The profile on a physical network. Absent for the default profile. */
  profile?: string;
  link_down?: boolean;
  mac: string | null;
  model?: string;
}

export interface VmMetadata {
  description: string;
  comment: string;
  tags: string[];
  delete_protected: boolean;
}

export interface VmView {
  id: string;
  name: string;
  status: VmStatus;
  cluster_name: string;
  run_strategy: string;
  host_name: string | null;
  last_exit: { reason: string; detail: string; host: number; at: number } | null;
  guest: {
    hostname: string | null;
    os: { pretty_name: string | null; kernel: string | null } | null;
    interfaces: { name: string; mac: string | null; addresses: string[] }[];
  } | null;
  spec: {
    machine: string;
    vcpus: number;
    memory_mib: number;
    kernel: string;
    disks: Disk[];
    nics: Nic[];
    cdroms?: string[];
    boot_order?: string[];
    smbios?: { uuid: string | null } & Record<"manufacturer" | "product" | "version" | "serial" | "sku" | "family", string>;
    highly_available: boolean;
    cpu: { model: string };
    os?: string;
  };
  /** Absent while it is being written. */
  suspension: { host_name: string; bytes: number | null } | null;
  addresses?: { nic: string; network: string; ip: string }[];
  spec_pending: boolean;
  run_once?: { boot_order: string[] | null; cdroms: string[] | null };
  devices: { id: string; state: string; why: string | null }[];
  scheduling: { priority: number; labels: string[]; eviction: string };
  metadata?: VmMetadata;
  /** The times are absent if they precede feature level 12. */
  created?: string;
  started?: string;
  rebooting?: true;
}

export interface Explanation {
  policy: string;
  considered: number;
  chosen: number | null;
  filtered: { filter: string; hosts: number; reasons: string[] }[];
  best: { host: number; name: string; total: number; units: { unit: string; factor: number; score: number; rank: number }[] }[];
}

export interface WhyView {
  placement: Explanation | null;
  waiting: Explanation | null;
}

export interface FenceDeviceView {
  name: string;
  agent: string;
  options: Record<string, string>;
  /** The names of the secret options. Their values cannot be read. */
  secrets: string[];
  order: number;
}

export interface HostView {
  id: number;
  name: string;
  status: HostStatus;
  cluster_name: string;
  failure_domain: string;
  capacity: { cpu_threads: number; memory_mib: number };
  watchdog_timeout_ms: number | null;
  fencing: string;
  labels: string[];
  leaving: { vm: string; how: string; stays: boolean }[];
  address: string;
  spm_priority: number;
  version: string;
  fence_devices: FenceDeviceView[];
  power_order: { action: "on" | "off"; by: string; outcome: "done" | { failed: string } | null } | null;
  upgrade: "waits" | "done" | { under_way: object } | { failed: string } | null;
  certificate: { not_after: string } | null;
  machine: { manufacturer: string; product: string; os: string; kernel: string; sockets: number; cores: number } | null;
}

export interface SimulationView {
  /** Remarks that apply to all guests, such as that the site would have no leader. */
  remarks: string[];
  vms: { vm: string; name: string; fate: "starts" | "moves" | "waits"; to: string | null; why: string | null }[];
}
