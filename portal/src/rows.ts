// The types of `GET /v1/rows`. Hosts compute the rows; the portal has no business logic.

import type { Schema } from "./schemas.ts";

/** In the order of the status filter and the sorted column. */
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
] as const satisfies VmStatus[];
export type VmStatus = VmRow["status"];

export type HostStatus = HostRow["status"];

/** A host message; `code` and `params` allow translation. */
export type Message = Schema<"Message">;

export type VmRow = Schema<"VmRow">;

export type HostRow = Schema<"HostRow">;

export type ClusterRow = Schema<"ClusterRow">;

export type SiteRow = Schema<"SiteRow">;

export type AlarmRow = Schema<"AlarmRow">;

/** One atomic update. Absent entries are unchanged. */
export type Rows = Schema<"Rows">;

export type Synced = Schema<"Synced">;
