// English. Whatever stands here, every other catalogue has to have.

import type { ReactNode } from "react";
import type { HostStatus, VmStatus } from "../rows.ts";
import type { Column } from "../search.ts";
import { doingInEnglish } from "./doing-en.ts";
import { eventsInEnglish } from "./events-en.tsx";
import { storageInEnglish } from "./storage-en.ts";
import { peopleInEnglish } from "./people-en.ts";
import type { MessageWords } from "./telling.ts";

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
  NonOperational: "Non operational",
  NonResponsive: "Non responsive",
};

const columns: Record<Column, string> = {
  name: "Name",
  status: "Status",
  host: "Host",
  address: "Address",
  vcpus: "vCPUs",
  memory: "Memory",
  since: "Since",
};

const byCode = (sentences: Record<string, string>): Record<string, string | undefined> => sentences;

export const en = {
  // The frame.
  navigation: "Pages",
  overview: "Overview",
  vms: "VMs",
  hosts: "Hosts",
  events: "Events",
  page: "Page",
  vm: "VM",
  host: "Host",
  searchAll: "Go to a VM, host or page",
  found: "Found",
  live: "Live",
  asOf: (time: string) => `As of ${time}`,
  holdStill: "Hold the page still",
  goOn: "Show what is so now",
  opening: "Reading the site…",
  menu: "Settings and session",
  theme: "Colours",
  themes: { system: "As the system", light: "Light", dark: "Dark" },
  language: "Language",
  keyboard: "Keyboard",
  singleKeys: "Single keys",
  singleKeysMean: "/ goes to the search",
  signedInAs: (name: string) => `Signed in: ${name}`,
  signOut: "Sign out",
  cannotSignOut: "This page was opened with a token of the command line",
  copy: (line: string) => `Copy: ${line}`,
  copied: "Copied",
  tryAgain: "Try again",
  noAnswer: "No host answers.",
  clear: "Clear",
  more: (count: number) => `${count.toLocaleString("en")} more`,
  nothingFound: "Nothing is found",
  broken: "This page failed",
  brokenMeans: "The others work. Loading it anew may help; if not, the command line shows the same.",
  outdated: "This host has a newer portal.",
  reload: "Load it",
  nothingLately: "Nothing of late.",
  noSuchPage: "There is no such page",

  // What holds for all pages.
  oldSince: (time: string) => `What you see is as of ${time}.`,
  silent: (host: string) => `Host ${host} does not answer; the page asks it again and again.`,
  elsewhere: "This page on other hosts:",
  noMajority: "Nothing can be changed now:",
  noMajorityMeans: "no majority of the voting hosts is up and connected. Guests run on.",

  past: {
    look: "Look at the past",
    when: "When",
    means: "Every page is then as it was. Hosts know the last 30 days, unless they were told otherwise.",
    show: "Show it",
    was: (time: string) => `The site as it was on ${time}.`,
    nothingCanBeDone: (seq: number) => `Seq ${seq}: to look at, and not to change.`,
    now: "Back to now",
    siteThen: "The site at that moment",
  },

  rehearse: {
    title: "Rehearse a loss",
    means: "Choose hosts that might fail together. Nothing is done to them.",
    lose: (hosts: number) => (hosts === 0 ? "Choose hosts" : `What if ${plural(hosts, "host is", "hosts are")} lost?`),
  },
  charts: {
    title: "Usage",
    hour: "Hour",
    day: "Day",
    month: "Month",
    year: "Year",
    nothing: "Nothing was measured in this time.",
    cpu: "Processor",
    disks: "Disks",
    read: "read",
    written: "written",
    network: "Network",
    received: "in",
    sent: "out",
  },

  // Signing in.
  signIn: "Sign in",
  sessionEnded: "Your session has ended.",
  signInHow: "On a host, as root, type",
  signInLink: "and open the link that it prints. It is good once, for 5 minutes.",
  token: "Or paste an API token",
  tokenMeans: "Of purpose admin, or viewer to look only: `quorate token create --purpose viewer`",

  // Overview.
  allWell: "All is well",
  alarms: (count: number) => plural(count, "thing needs you", "things need you"),
  hostsUp: "Hosts up",
  vmsUp: "VMs up",
  memoryTaken: "Memory taken",
  vcpusTaken: "vCPUs taken",
  underWay: "Under way",
  memoryByHost: "Memory by host",
  free: (size: string) => `${size} free`,
  latest: "What people did last",
  allEvents: "All events",

  // Tables.
  columns,
  vmStatus,
  hostStatus,
  usedOf: (used: string, all: string) => `${used} of ${all}`,
  /** Behind a number, where no column says what it is. */
  units: {
    vcpus: (count: number): string => (count === 1 ? "vCPU" : "vCPUs"),
    vms: (count: number): string => (count === 1 ? "VM" : "VMs"),
  },
  threads: (count: number) => plural(count, "thread", "threads"),
  towards: (host: string, percent: number) => `to ${host}, ${percent} %`,
  deleted: "This VM was deleted.",
  removed: "This host was removed from the site.",
  busy: "busy",
  duties: "Duties",
  leads: "Leader",
  votes: "Voter",
  spm: "SPM",
  noDomain: "No failure domain",

  // VMs.
  searchVms: "Name, address, host, status:paused",
  searchHelp:
    "All words must match. Name, address, host and what the guest says are searched; status:up, host:n1, name: and address: ask for one of them.",
  moreVms: (shown: string, more: string) => `These are the first ${shown}; ${more} more match.`,
  noVms: "No VM yet",
  firstVm: "A VM boots its first disk: a cloud image, or a disk that ran elsewhere. On a host, as root:",
  firstVmCommand: "quorate vm create web1 --disk id=root,path=/var/lib/quorate/images/web1.raw --start",
  noSuchVm: "No VM is called so.",

  // One VM.
  vmNow: (status: string, host: ReactNode, since: string | null) => (
    <>
      {status}
      {host && <> on {host}</>}
      {since !== null && ` since ${since}`}
    </>
  ),
  moving: (host: ReactNode, percent: number) => (
    <>
      to {host}, {percent} %
    </>
  ),
  whyHere: "Why here",
  whyWaits: "Why it waits",
  chosen: (host: string, considered: number) =>
    considered === 1 ? `${host} was the only host to choose.` : `${host} was the best of ${plural(considered, "host", "hosts")}.`,
  notThere: "It was to move, and has not arrived. For that move:",
  fitsNowhere: (considered: number) =>
    `${considered === 0 ? "Its cluster has no host." : considered === 1 ? "The only host cannot run it now." : `None of ${considered} hosts can run it now.`} It starts by itself when one can.`,
  ranks: "Ranks of the hosts",
  sum: "Sum",
  machine: "Machine",
  boots: "Boots by",
  firmware: (machine: string) => ({ "q-uefi-1": "UEFI", "q-bios-1": "BIOS", "q-direct-1": "kernel file" })[machine] ?? machine,
  cpuModel: "CPU model",
  runStrategy: "Run strategy",
  runStrategies: byCode({ Manual: "Manual: by command", Always: "Always", Halted: "Halted: never runs" }),
  highlyAvailable: "Highly available",
  yes: "Yes",
  no: "No",
  cluster: "Cluster",
  labels: "Labels",
  priority: "Priority",
  lastExit: "Last exit",
  exits: byCode({
    guest_powered_off: "the guest shut down",
    powered_off: "powered off by command",
    guest_fault: "the guest could not go on",
    start_failed: "it did not start",
    lost: "its process was gone",
    host_rebooted: "its host rebooted",
    host_gone: "its host is gone",
    host_fenced: "its host was fenced",
  }),
  id: "ID",
  atNextStart: (value: string) => `${value} at next start`,
  pending: "Its settings were changed; some hold from its next start on.",
  devices: "Devices",
  noDevices: "Neither disks nor network cards.",
  disk: "Disk",
  nic: "Network card",
  cdrom: "CD-ROM",
  noMedium: "empty",
  readOnly: "read only",
  shared: "shared",
  deviceStates: byCode({
    plugging: "is being plugged",
    not_plugged: "not plugged",
    leaving: "the guest is to release it",
    kept: "the guest keeps it",
  }),
  guest: "Guest",
  guestsWord: "As the agent in the guest says.",
  hostName: "Host name",
  system: "System",
  kernel: "Kernel",
  history: "History",

  // Commands.
  commands: "Commands",
  does: {
    start: "Start it",
    stop: "Shut it down",
    console: "Its serial console",
    screen: "Its screen",
    move: "Move it to another host",
    change: "Change it",
    delete: "Delete it, and the disks made with it",
    rehearse: "What if it were lost?",
    maintenance: "Empty it for maintenance",
    activate: "End maintenance",
    log: "Its log",
    domain: "Say where it stands",
  },

  // Hosts.
  oneHost: "One host alone",
  secondHost:
    "From three hosts on, a site survives the loss of one. This makes a token, with which the next host joins by `quorate join TOKEN`",
  noSuchHost: "No host is called so.",
  guests: (count: number) => plural(count, "guest", "guests"),
  noGuests: "It runs no guest.",
  leaving: "Leaving",
  capacity: "Capacity",
  ifLost: "If it is lost",
  ifItWereLost: "Rehearse its loss",
  ifItWereEmptied: "Rehearse maintenance",
  wouldFollow: "Nothing was done; this would follow:",
  nothingWouldMove: "No guest would be touched.",
  fate: (fate: "starts" | "moves" | "waits", host: string, why: string) =>
    ({ starts: `would start on ${host}`, moves: `would move to ${host}`, waits: `would wait${why && `: ${why}`}` })[fate],
  failureDomain: "Failure domain",
  fenceDevices: "Fence devices",
  watchdog: "Watchdog",
  seconds: (count: number) => `${count} s`,
  none: "None",
  unknown: "Unknown",
  model: "Model",
  version: "Quorate",
  certificate: "Certificate",
  until: (day: string) => `until ${day}`,

  // Events.
  searchEvents: "Search events",
  severity: { title: "Severity", problems: "Warnings and errors", warning: "Warning", error: "Error" },
  whose: "Whose events",
  everybody: "All",
  onlyPeople: "By people",
  older: "Older",
  allOf: (seq: number) => `All of ${seq}`,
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
  event: eventsInEnglish,
  doing: doingInEnglish,
  storage: storageInEnglish,
  people: peopleInEnglish,

  /** Sentences of hosts come in English. */
  messages: {} as MessageWords,
  problems: {} as MessageWords,
  reason: (why: string) => why,
};

export type Words = typeof en;
