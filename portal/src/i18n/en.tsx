// The English catalog. Every other catalog must have the same keys.

import type { ReactNode } from "react";
import type { HostStatus, VmStatus } from "../rows.ts";
import { englishOf } from "./reason.ts";
import { actionsInEnglish } from "./actions-en.ts";
import { accessInEnglish } from "./access-en.ts";
import { adminInEnglish } from "./admin-en.ts";
import { backupsInEnglish } from "./backups-en.ts";
import { clustersInEnglish } from "./clusters-en.ts";
import { drillsInEnglish } from "./drills-en.ts";
import { domainsInEnglish } from "./domains-en.ts";
import { healthInEnglish } from "./health-en.ts";
import { reportsInEnglish } from "./reports-en.ts";
import { hostAdminInEnglish } from "./host-admin-en.ts";
import { hostNetworkInEnglish } from "./host-network-en.ts";
import { inboundInEnglish } from "./inbound-en.ts";
import { certificateInEnglish, twoFactorInEnglish } from "./auth-en.ts";
import { networksInEnglish } from "./networks-en.ts";
import { siteInEnglish } from "./site-en.ts";
import { recoveryInEnglish } from "./recovery-en.ts";
import { storageInEnglish } from "./storage-en.ts";
import { tableInEnglish } from "./table-en.ts";
import { siteImportInEnglish } from "./site-import-en.ts";
import { tasksInEnglish } from "./tasks-en.ts";
import { trafficInEnglish } from "./traffic-en.ts";
import { transferInEnglish } from "./transfer-en.ts";
import { usersInEnglish } from "./users-en.ts";
import { objectsInEnglish } from "./objects-en.ts";
import { projectsInEnglish } from "./projects-en.ts";
import { hostDevicesInEnglish } from "./host-devices-en.ts";
import { imageSourcesInEnglish } from "./image-sources-en.ts";
import { directLunsInEnglish } from "./luns-en.ts";
import { inventoryInEnglish } from "./inventory-en.ts";
import { affinityInEnglish, poolsInEnglish } from "./workloads-en.ts";
import { vmsInEnglish } from "./vms-en.ts";
import type { MessageCatalog, EventFormatter } from "./event-text.ts";

const plural = (count: number, one: string, many: string) => `${count.toLocaleString("en")} ${count === 1 ? one : many}`;

const vmStatus: Record<VmStatus, string> = {
  Down: "Down",
  WaitForLaunch: "Wait for launch",
  PoweringUp: "Powering up",
  Up: "Up",
  Paused: "Paused",
  PoweringDown: "Powering down",
  MigratingFrom: "Migrating",
  MigratingTo: "Migrating",
  SavingState: "Saving state",
  Suspended: "Suspended",
  RestoringState: "Restoring state",
  Unknown: "Unknown",
};

const hostStatus: Record<HostStatus, string> = {
  Up: "Up",
  Initializing: "Initializing",
  PreparingForMaintenance: "Preparing for maintenance",
  Maintenance: "Maintenance",
  Connecting: "Connecting",
  NonOperational: "Non-operational",
  NonResponsive: "Non-responsive",
};

const columns = {
  name: "Name",
  status: "Status",
  host: "Host",
  cluster: "Cluster",
  address: "Address",
  vcpus: "vCPUs",
  memory: "Memory",
  ha: "HA",
  since: "Last change",
};

const byCode = (sentences: Record<string, string>): Record<string, string | undefined> => sentences;

const EXIT_REASONS: Record<string, string> = {
  guest_powered_off: "the guest shut down",
  powered_off: "powered off without a shutdown",
  guest_fault: "the guest crashed",
  start_failed: "failed to start",
  lost: "the VMM exited unexpectedly",
  host_rebooted: "the host rebooted",
  host_gone: "the site was recovered without the host",
  host_fenced: "the host was fenced",
};

export const en = {
  // Application shell.
  navigation: "Pages",
  overview: "Overview",
  vms: "VMs",
  hosts: "Hosts",
  events: "Events",
  page: "Page",
  vm: "VM",
  host: "Host",
  searchAll: "Go to a VM, host, network or page",
  found: "Search results",
  live: "Live",
  asOf: (time: string) => `As of ${time}`,
  pauseUpdates: "Pause live updates",
  resumeUpdates: "Resume live updates",
  opening: "Loading…",
  menu: "Settings and session",
  theme: "Theme",
  themes: { system: "System", light: "Light", dark: "Dark" },
  language: "Language",
  keyboard: "Keyboard",
  singleKeys: "Single-key shortcuts",
  singleKeysMean: "Press / to search",
  signedInAs: (name: string) => `Signed in as ${name}`,
  signOut: "Sign out",
  cannotSignOut: "This session uses the CLI’s API token",
  copy: (line: string) => `Copy: ${line}`,
  copied: "Copied",
  tryAgain: "Retry",
  noResponse: "No host is responding.",
  clear: "Clear",
  more: (count: number) => `${count.toLocaleString("en")} more`,
  nothingFound: "No results",
  broken: "This page failed to load",
  brokenMeans: "Other pages are not affected. Reload the page, or use the CLI to get the same information.",
  outdated: "A newer version of the portal is available.",
  reload: "Reload",
  noRecentEvents: "No recent events.",
  noSuchPage: "Page not found",

  // Banners on all pages.
  oldSince: (time: string) => `Last updated at ${time}.`,
  silent: (host: string) => `Host ${host} is not responding. Reconnecting…`,
  otherHosts: "Open this page on another host:",
  noQuorum: "No quorum:",
  noQuorumHelp: "changes are blocked until a majority of the voters is up and connected. Guests without a lease keep running.",

  past: {
    look: "View past state",
    when: "Date and time",
    means: "All pages show the site as it was at that time. By default, hosts keep 30 days of history.",
    show: "View",
    was: (time: string) => `Site state as of ${time}.`,
    nothingCanBeDone: (seq: number) => `This view (seq ${seq}) is read-only.`,
    now: "Return to live view",
    siteThen: "View site at this time",
  },

  simulate: {
    title: "Simulate host failure",
    means: "Select hosts that could fail together. The simulation changes nothing.",
    lose: (hosts: number) => (hosts === 0 ? "Select hosts" : `Simulate failure of ${plural(hosts, "host", "hosts")}`),
  },
  health: healthInEnglish,
  reports: reportsInEnglish,
  charts: {
    chartOf: (title: string) => `${title} chart`,
    title: "Usage",
    hour: "Hour",
    day: "Day",
    month: "Month",
    year: "Year",
    nothing: "No data for this period.",
    cpu: "CPU",
    disks: "Disk I/O",
    read: "read",
    written: "write",
    network: "Network",
    received: "in",
    sent: "out",
  },

  // Signing in.
  signIn: "Sign in",
  signOutDelayed:
    "You are signed out in this browser. Keep this page open to end the session on the site too, as soon as a host accepts the request.",
  sessionEnded: "Your session has ended.",
  signInHow: "Run as root on a host:",
  signInLink: "Then open the printed link. The link works once and expires after 5 minutes.",
  token: "Or paste an API token",
  tokenMeans: "Use an admin token, or a viewer token for read-only access: `quorate token create --purpose viewer`",

  // Overview.
  noAlerts: "No alerts",
  alarms: (count: number) => plural(count, "alert", "alerts"),
  hostsUp: "Hosts up",
  vmsUp: "VMs up",
  memoryTaken: "Memory allocated",
  vcpusTaken: "vCPUs allocated",
  runningTasks: "Running tasks",
  memoryByHost: "Memory by host",
  free: (size: string) => `${size} free`,
  latest: "Recent activity",
  allEvents: "All events",

  // Tables.
  columns,
  vmStatus,
  hostStatus,
  usedOf: (used: string, all: string) => `${used} of ${all}`,
  /** Units shown after a number that has no column heading. */
  units: {
    vcpus: (count: number): string => (count === 1 ? "vCPU" : "vCPUs"),
    vms: (count: number): string => (count === 1 ? "VM" : "VMs"),
  },
  threads: (count: number) => plural(count, "thread", "threads"),
  towards: (host: string, percent: number) => `to ${host}, ${percent} %`,
  deleted: "This VM was deleted.",
  removed: "This host was deleted.",
  busy: "high load",
  duties: "Roles",
  leads: "Leader",
  votes: "Voter",
  spm: "SPM",
  noDomain: "No failure domain",

  // VMs.
  searchVms: "Name, address, tag=prod, status=up",
  searchHelp:
    "A word matches part of a name, address, host, tag, description or guest agent data. A field matches exactly, with * as a wildcard: name=web* and status=up and not tag=test.",
  previousResults: "The list shows the previous results.",
  noVms: "No VMs",
  firstVm: "Create a VM from an ISO image, a disk image or a template. Storage has the images, and the storage domains that hold disks.",
  goToImages: "Go to Images",
  noSuchVm: "VM not found.",

  // VM page.
  vmNow: (status: string, host: ReactNode, since: string | null) => (
    <>
      {status}
      {host && <> on {host}</>}
      {since !== null && ` since ${since}`}
    </>
  ),
  moving: (from: ReactNode, to: ReactNode, percent: number) => (
    <>
      Migrating{from && <> from {from}</>}
      {to && <> to {to}</>}, {percent} %
    </>
  ),
  rebooting: "Rebooting",
  whyHere: "Placement",
  whyWaits: "Waiting for a host",
  chosen: (host: string, considered: number) =>
    considered === 1 ? `${host} was the only candidate host.` : `${host} ranked best of ${plural(considered, "host", "hosts")}.`,
  notThere: "The last migration has not completed. Its target was selected as follows:",
  fitsNowhere: (considered: number) =>
    `${considered === 0 ? "The cluster has no hosts." : considered === 1 ? "The only host cannot run this VM now." : `None of the ${considered} hosts can run this VM now.`} The VM starts automatically when a host can run it.`,
  migrationSource: "source of the migration",
  ranks: "Host ranking",
  sum: "Total",
  machine: "Details",
  boots: "Firmware",
  firmware: (machine: string) =>
    ({ uefi: "UEFI", bios: "BIOS", direct: "None (direct kernel boot)" })[machine.split("-")[1] ?? ""] ?? machine,
  machineType: "Machine type",
  machineUpgrade: (machine: string) => `${machine} (upgrade at the next start)`,
  bootOrder: "Boot order",
  smbios: {
    uuid: "SMBIOS UUID",
    manufacturer: "SMBIOS manufacturer",
    product: "SMBIOS product",
    version: "SMBIOS version",
    serial: "SMBIOS serial number",
    sku: "SMBIOS SKU",
    family: "SMBIOS family",
  },
  diskSerial: (serial: string) => `serial ${serial}`,
  cpuModel: "CPU model",
  runStrategy: "Run strategy",
  runStrategies: byCode({ Manual: "Manual", Always: "Always (restart automatically)", Halted: "Halted (never run)" }),
  highlyAvailable: "Highly available",
  yes: "Yes",
  no: "No",
  cluster: "Cluster",
  labels: "Labels",
  priority: "Priority",
  created: "Created",
  lastStart: "Last start",
  diskPaths: "Disk paths",
  boundToHosts: (hosts: string) => `The files that host ${hosts} reaches`,
  shutdownTimeout: "Shutdown",
  shutdownFailsAfter: (seconds: string) => `Fails after ${seconds} s`,
  lastExit: "Last exit",
  exits: byCode(EXIT_REASONS),
  id: "ID",
  atNextStart: (value: string) => `${value} at next start`,
  fromNextStart: "at next start",
  runOnce: "Run once: the boot order, media or initialization differ from the definition until the VM stops.",
  pending: "Pending changes take effect at the next start.",
  metadata: {
    title: "Notes and tags",
    description: "Description",
    tags: "Tags",
    tagsHelp: "Separated by commas or spaces.",
    comment: "Comment",
    deleteProtection: "Delete protection",
    deleteProtectionHelp: "The VM cannot be deleted until this is turned off.",
  },
  vmPage: {
    summary: "Summary",
    hardware: "Hardware",
    goToDevices: "Go to disks, CDs and NICs",
    device: "Device",
    source: "Source",
    options: "Options",
    mac: "MAC address",
    state: "Contents",
    needsStoredDisk: "Snapshots need a disk on a storage domain. Add or adopt one on the Hardware tab.",
  },
  disk: "Disk",
  nic: "NIC",
  cdrom: "CD-ROM",
  noMedium: "empty",
  readOnly: "read-only",
  shared: "shareable",
  deviceStates: byCode({
    plugging: "hot plug in progress",
    not_plugged: "not plugged",
    leaving: "hot unplug in progress",
    kept: "not released by the guest",
  }),
  guest: "Guest",
  reportedByAgent: "Reported by the guest agent.",
  hostName: "Hostname",
  system: "Operating system",
  kernel: "Kernel",
  history: "History",

  // Commands.
  commands: "CLI commands",
  does: {
    start: "Start",
    stop: "Shut down",
    console: "Serial console",
    screen: "Console (VNC)",
    move: "Migrate",
    change: "Edit",
    delete: "Delete, with the disks created for the VM",
    simulate: "Simulate host failure",
    maintenance: "Evacuate for maintenance",
    activate: "Activate",
    log: "Show log",
    domain: "Set failure domain",
  },

  // Hosts.
  oneHost: "Single-host site",
  secondHost:
    "A site needs three hosts to survive a host failure. To add a host, create a token with the command below, then run on the new host: `quorate join TOKEN`",
  noSuchHost: "Host not found.",
  guests: (count: number) => plural(count, "VM", "VMs"),
  noGuests: "No VMs are running on this host.",
  leaving: "Evacuation",
  capacity: "Capacity",
  ifLost: "Fencing",
  simulateFailure: "Simulate host failure",
  simulateMaintenance: "Simulate maintenance",
  simulationResult: "Simulation result (nothing was changed):",
  nothingWouldMove: "No VMs would be affected.",
  fate: (fate: "starts" | "moves" | "waits", host: string, why: string) =>
    ({ starts: `would start on ${host}`, moves: `would migrate to ${host}`, waits: `would wait${why && ` because ${why}`}` })[fate],
  failureDomain: "Failure domain",
  fenceDevices: "Fence devices",
  watchdog: "Watchdog",
  seconds: (count: number) => `${count} s`,
  none: "None",
  unknown: "Unknown",
  model: "Model",
  version: "Quorate version",
  certificate: "Certificate",
  until: (day: string) => `Valid until ${day}`,

  // Events.
  searchEvents: "Search events",
  severity: { title: "Severity", problems: "Warnings and errors", warning: "Warning", error: "Error" },
  whose: "Event source",
  allSources: "All",
  onlyUsers: "User actions",
  older: "Load older events",
  allOf: (seq: number) => `Details of log entry ${seq}`,
  batch: (seq: number, time: string, address: string | null) => `Seq ${seq}, ${time}${address === null ? "" : `, from ${address}`}`,
  actor: (kind: string, host: ReactNode, id: string): ReactNode => {
    switch (kind) {
      case "root":
        return <>root on {host}</>;
      case "user":
        return id;
      case "token":
        return `token ${id}`;
      case "host":
        return <>host {host}</>;
      case "duty":
        return "Quorate";
      default:
        return "a new host";
    }
  },
  ...vmsInEnglish,
  /** Translations by kind. The English sentences come from the host. */
  event: {} as Readonly<Record<string, EventFormatter | undefined>>,
  table: tableInEnglish,
  tasks: tasksInEnglish,
  siteImport: siteImportInEnglish,
  actions: actionsInEnglish,
  admin: adminInEnglish,
  access: accessInEnglish,
  affinity: affinityInEnglish,
  pools: poolsInEnglish,
  recovery: recoveryInEnglish,
  backups: backupsInEnglish,
  drills: drillsInEnglish,
  objects: objectsInEnglish,
  projects: projectsInEnglish,
  hostDevices: hostDevicesInEnglish,
  directLuns: directLunsInEnglish,
  imageSources: imageSourcesInEnglish,
  inventory: inventoryInEnglish,
  transfer: transferInEnglish,
  domains: domainsInEnglish,
  site: siteInEnglish,
  hostAdmin: hostAdminInEnglish,
  clusters: clustersInEnglish,
  networks: networksInEnglish,
  hostNetwork: hostNetworkInEnglish,
  traffic: trafficInEnglish,
  inbound: inboundInEnglish,
  twoFactor: twoFactorInEnglish,
  siteCertificate: certificateInEnglish,
  storage: storageInEnglish,
  users: usersInEnglish,

  /** Host messages are already in English. These replace the ones that name a command for which the page has a button. */
  messages: { "vm-paused": () => "Paused by a user. Select “Resume” to continue." } as MessageCatalog,
  problems: {} as MessageCatalog,
  reason: englishOf,
};

export type Catalog = typeof en;
