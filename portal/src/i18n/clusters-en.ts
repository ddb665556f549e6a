// Clusters and quotas, in English.

export const clustersInEnglish = {
  title: "Clusters",
  lead: "A VM runs only on the hosts of its cluster.",
  list: "List clusters",
  create: "Create cluster",
  noHosts: "None. Move a host here from its page.",
  automaticCpu: (model: string | null): string => (model === null ? "Automatic" : `Automatic (${model})`),
  cpuModelHelp: "VMs without a model of their own get this one at their next start. Automatic is the best that all hosts support.",
  deleteWarning: "This also deletes the cluster’s permissions, policies and quota. The cluster must have no hosts, VMs or disks.",

  moveToCluster: "Move to cluster…",
  moveHost: "Move a host to a cluster",
  moveTitle: (name: string) => `Move ${name} to another cluster`,
  move: "Move",
  select: "Select a cluster",
  moveHelp: {
    vm: "The VM must be stopped. The quota and permissions of the new cluster then apply to the VM and its disks.",
    host: "The host must run no VMs. Put it into maintenance first to migrate them away.",
  },

  scheduling: "Scheduling policy",
  schedulingOf: (name: string) => `Scheduling policy of ${name}`,
  policy: "Policy",
  policies: {
    evenly_distributed: "Evenly distributed",
    power_saving: "Power saving",
    vm_evenly_distributed: "VM evenly distributed",
    none: "None",
    cluster_maintenance: "Cluster maintenance",
  },
  policyHelp: {
    evenly_distributed: "VMs start on the host with the most free capacity.",
    power_saving: "VMs start on the host with the least free capacity, so that other hosts stay empty.",
    vm_evenly_distributed: "VMs start on the host with the fewest VMs.",
    none: "VMs start on the first host that fits.",
    cluster_maintenance: "Only highly available VMs start.",
  },
  memoryOvercommit: "Memory overcommit",
  cpuOvercommit: "CPU overcommit",
  balance: "Load balancing",
  balanceHelp: "Migrates running VMs to the hosts that the policy prefers.",
  haReservation: "HA reservation",
  haReservationHelp: "Keeps enough capacity free to restart the highly available VMs of any one host.",

  memory: "Memory policy",
  memoryOf: (name: string) => `Memory policy of ${name}`,
  ballooning: "Ballooning",
  ballooningHelp: "A host that is low on memory reclaims it from guests, down to the guaranteed memory of each.",
  ksm: "KSM",
  ksmHelp:
    "Merges identical memory pages of guests, from their next start or migration. A guest can then detect what others have in memory, so leave it off if tenants share hosts.",

  migration: "Migration policy",
  migrationOf: (name: string) => `Migration policy of ${name}`,
  migrationHelp: "These settings apply to VMs that have none of their own.",
  automaticMigration: "Migrate automatically",
  automaticMigrationHelp: "For example, when a host enters maintenance.",
  downtime: "Maximum downtime",
  bandwidth: "Bandwidth limit",
  timeout: "Timeout per GiB of memory",

  quota: "Quota",
  quotaOf: (name: string) => `Quota of cluster ${name}`,
  listQuotas: "List quotas",
  quotaHelp:
    "All VMs count, whether they run or not. Storage is the virtual size of disks and snapshots. A snapshot schedule reserves all the snapshots that it keeps, and a pool reserves the VMs that it has yet to create. ISO images and templates do not count.",
  resources: { vcpus: "vCPUs", memory_mib: "Memory", storage_bytes: "Storage" },
  unlimited: "Unlimited",
  usedWithoutLimit: (used: string) => `${used} (no limit)`,
  inUse: (used: string) => `In use: ${used}`,
  limitSyntax: "Enter a number without a unit, or leave the field empty for no limit.",
};
