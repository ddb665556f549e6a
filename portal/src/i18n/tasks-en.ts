// Tasks, the export of events, and the Changes and Resource usage pages, in English.

import type { Task, TaskOperation } from "../tasks/tasks.ts";

const kinds: Record<TaskOperation, string> = {
  create: "Create disk",
  upload: "Upload image",
  adopt: "Adopt disk",
  copy: "Copy disk",
  move: "Move disk",
  resize: "Resize disk",
  sparsify: "Sparsify disk",
  snapshot: "Create snapshot",
  restore: "Restore VM",
  merge: "Merge disk layers",
  checkpoint_merge: "Merge backup checkpoint",
  live_restore: "Live restore",
  overwrite: "Overwrite",
  template: "Create template",
  clone: "Clone VM",
  cleanup: "Delete unused volumes",
  job: "Storage job",
  backup: "Back up VM",
  maintenance: "Maintain repository",
  drill: "Restore drill",
  site_upgrade: "Upgrade site",
  migration: "Migrate VM",
  suspend: "Suspend VM",
  shutdown: "Shut down VM",
  host_upgrade: "Upgrade host",
  host_network: "Change host network",
  power_on: "Power on host",
  power_off: "Power off host",
  power: "Change host power state",
};

const statuses: Record<Task["state"], string> = {
  queued: "Queued",
  running: "Running",
  completed: "Completed",
  failed: "Failed",
  canceled: "Canceled",
  unknown: "No result",
};

/** Formats a duration with its two largest units, given the names of hours, minutes and seconds. */
export function formatDuration(ms: number, [hour, minute, second]: readonly [string, string, string]): string {
  const seconds = Math.round(ms / 1000);
  if (seconds < 60) return `${ms < 1000 ? "< 1" : seconds}${second}`;
  const minutes = Math.floor(seconds / 60);
  return minutes < 60 ? `${minutes}${minute} ${seconds % 60}${second}` : `${Math.floor(minutes / 60)}${hour} ${minutes % 60}${minute}`;
}

export const tasksInEnglish = {
  title: "Tasks",
  all: "All tasks",
  search: "Task, VM, disk, host, user",
  filters: { all: "All", active: "Running", failed: "Failed" },
  none: "No recent tasks. Storage jobs, backups, restore drills, migrations, suspends and host operations appear here.",
  rejectedAreNoTasks: "A rejected request, such as a start for which no host has capacity, creates no task.",
  failedRequests: "Show failed requests",
  wait: "Wait for a task",
  task: "Task",
  object: "Object",
  started: "Started",
  duration: "Duration",
  durationOf: (ms: number) => formatDuration(ms, [" h", " min", " s"]),
  kinds,
  statuses,
  abortReasons: {
    "abort-failed": "A host reported a failure without a cause.",
    "abort-guest-exited": "The guest stopped.",
    "abort-target-lost": "The destination host became unreachable or rebooted.",
    "abort-source-lost": "The VM’s host was lost.",
  },
  cancel: "Cancel task",
  notCancelable: "This task cannot be canceled at its current step.",
  cancelEffects: {
    migration: "The VM keeps running on its current host.",
    drill: "The temporary VM is deleted, and the drill counts as failed.",
    site_upgrade: "A host that is being upgraded continues. The remaining hosts are skipped.",
    host_network: "The host restores its previous network configuration.",
  },
  simulateStart: "Simulate start",

  events: {
    errors: "Errors",
    searchedBackTo: (time: string) => `Searched the events since ${time}.`,
    searchOlder: "Search older events",
    export: "Export log",
    download: "Download",
    exportHelp:
      "The file has all retained events in binary form, with their hash chain. Check it offline with `quorate events verify FILE`",
  },

  top: {
    title: "Resource usage",
    lead: "Averages over each host’s latest 15 seconds.",
    notInPast: "This page shows only current usage. The pages of VMs and hosts have charts of the past.",
    load: "Load average",
    noSamples: "No recent samples",
    busiestVms: "VMs with the highest CPU usage",
    noVms: "No running VM has been measured yet.",
    rates: {
      read_bytes_per_s: "Disk read",
      written_bytes_per_s: "Disk write",
      received_bytes_per_s: "Network in",
      sent_bytes_per_s: "Network out",
    },
  },

  changes: {
    title: "Changes",
    lead: "Compare hosts, VMs, clusters and affinity groups at two points in time.",
    since: "Changes since this event",
    from: "From",
    to: "To (empty for now)",
    compare: "Compare",
    search: "Object, field, value",
    none: "Nothing differs.",
    affinityGroup: "Affinity group",
    change: "Change",
    before: "Before",
    after: "After",
    new: "Created",
    gone: "Deleted",
  },
};
