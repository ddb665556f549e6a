// The types of `GET /v1/rows`, from hostd/api/src/rows.rs. Hosts compute the rows; the portal has no business logic.

export const VM_STATUSES = [
  "Up",
  "PoweringUp",
  "WaitForLaunch",
  "MigratingFrom",
  "MigratingTo",
  "Paused",
  "Unknown",
  "PoweringDown",
  "SavingState",
  "Suspended",
  "RestoringState",
  "Down",
] as const;
export type VmStatus = (typeof VM_STATUSES)[number];

export const HOST_STATUSES = [
  "Up",
  "Initializing",
  "PreparingForMaintenance",
  "Maintenance",
  "Connecting",
  "NonOperational",
  "NonResponsive",
] as const;
export type HostStatus = (typeof HOST_STATUSES)[number];

/** A host message; `code` and `params` allow translation. */
export interface Message {
  code: string;
  params: Readonly<Record<string, string>>;
  text: string;
}

export interface VmRow {
  id: string;
  name: string;
  status: VmStatus;
  cluster: number;
  host: number | null;
  vcpus: number;
  memory_mib: number;
  priority?: number;
  highly_available?: true;
  tags?: string[];
  addresses: string[];
  guest_host_name?: string;
  guest_os?: string;
  since_ms?: number;
  progress?: { to: number; percent: number };
  notice?: Message;
}

export interface HostRow {
  id: number;
  name: string;
  address: string;
  status: HostStatus;
  cluster: number;
  failure_domain: string;
  spm: boolean;
  votes: boolean;
  leads: boolean;
  vcpus: number;
  memory_mib: number;
  used_vcpus: number;
  used_memory_mib: number;
  vms: number;
  version: string;
  busy: boolean;
  notice?: Message;
}

export interface ClusterRow {
  id: number;
  name: string;
}

export interface SiteRow {
  name: string;
  leader: number | null;
  can_write: boolean;
}

export interface AlarmRow {
  id: string;
  message: Message;
}

/** One atomic update. Absent entries are unchanged. */
export interface Rows {
  seq: number;
  at: number;
  vms?: VmRow[];
  hosts?: HostRow[];
  clusters?: ClusterRow[];
  alarms?: AlarmRow[];
  site?: SiteRow;
  gone?: { vms?: string[]; hosts?: number[]; clusters?: number[] };
}

export interface Synced {
  seq: number;
  at: number;
  host: string;
}
