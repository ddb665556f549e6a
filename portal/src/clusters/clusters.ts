// Clusters and their quotas as hosts list them (`hostd/api/src/cluster.rs` and `inventory.rs`).

import type { Schema } from "../schemas.ts";

export const CLUSTERS_PAGE = "/clusters";

export const POLICIES = ["evenly_distributed", "power_saving", "vm_evenly_distributed", "none", "cluster_maintenance"] as const;
export type Policy = (typeof POLICIES)[number];

/** As the model of a cluster, this means the best one that all its hosts support. */
export const AUTOMATIC_CPU = "cluster";

/** The models that a cluster can have. The API does not list them, so a test compares them with those of hostd. */
export const CPU_MODELS = [
  AUTOMATIC_CPU,
  "host",
  ...["v2", "v2.2", "v2.3", "v2.4"].map((level) => `x86-64-${level}`),
  ...["v3", "v3.2", "v3.3", "v3.4", "v3.5", "v3.6", "v3.7"].map((level) => `x86-64-${level}`),
  ...["v4", "v4.6", "v4.7"].map((level) => `x86-64-${level}`),
];

export type ClusterView = Schema<"ClusterView">;

export const memoryPolicyOf = (cluster: ClusterView) => ({ ballooning: false, ksm: false, ...cluster.memory });

export const powerSavingOf = (cluster: ClusterView) => cluster.power_saving ?? { power_off_idle_hosts: false, hosts_in_reserve: 1 };

export type DataCenterView = Schema<"DataCenterView">;

export const RESOURCES = ["vcpus", "memory_mib", "storage_bytes"] as const;
export type Resource = (typeof RESOURCES)[number];

export type QuotaView = Schema<"QuotaView">;

/** Without a cluster, the host chooses one. */
export const clonesPath = (cluster: number | null) => (cluster === null ? "/v1/clones" : `/v1/clusters/${cluster}/clones`);

/** Returns the fields of `after` that differ from `before`, or `null` if there are none. */
export function changedFields<T extends object>(before: T, after: T): Partial<T> | null {
  const changed = Object.entries(after).filter(([field, value]) => value !== before[field as keyof T]);
  return changed.length > 0 ? (Object.fromEntries(changed) as Partial<T>) : null;
}
