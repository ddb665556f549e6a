// What people do, in English.

import type { HostAction, VmAction } from "../doing/actions.ts";

const vm: Record<VmAction, string> = {
  start: "Start",
  resume: "Resume",
  shut_down: "Shut down",
  migrate: "Move",
  cancel_migration: "Stay here",
  suspend: "Suspend",
  pause: "Pause",
  reset: "Reset",
  power_off: "Power off",
  delete: "Delete",
};

const host: Record<HostAction, string> = {
  maintenance: "Maintenance",
  call_back: "Activate, guests return",
  activate: "Activate",
  confirm_off: "It is off",
  remove: "Remove",
};

const vmLoses: Partial<Record<VmAction, string>> = {
  reset: "The guest loses what it has not written to its disks, as by a reset button.",
  power_off: "The guest loses what it has not written to its disks, as when its plug is pulled.",
  delete: "Its definition, history and snapshots go, and the disks that were made with it. Other disks and files stay.",
};

const hostLoses: Partial<Record<HostAction, string>> = {
  confirm_off:
    "Its guests start on other hosts. If it still runs, they run twice and destroy their disks: look at the machine, or at its power, before you say so.",
  remove: "It leaves the site, and its certificate is refused from then on. To come back it joins anew.",
};

export const doingInEnglish = {
  vm,
  host,
  vmLoses,
  hostLoses,
  actions: "Actions",
  notYours: {
    operator: "You may start, stop and move VMs, and no more.",
    viewer: "You may only look.",
    user: "This is for administrators.",
  },
  cancel: "Cancel",
  asking: "Asking the cluster…",
  moreFor: (name: string) => `More for ${name}`,
  sure: (what: string, name: string) => `${what} ${name}?`,
  /** As people say it: Start web1. */
  did: (what: string, name: string) => `${what} ${name}`,
  maintenanceOf: (name: string) => `Empty ${name} for maintenance?`,
  refused: (what: string) => `${what}: refused`,
  dismiss: "Dismiss",
  choose: (name: string) => `Choose ${name}`,
  chooseAll: "Choose all that are shown",
  chosen: (count: number) => `${count.toLocaleString("en")} chosen`,
  bulkDone: (what: string, done: number, all: number) => `${what}: ${done.toLocaleString("en")} of ${all.toLocaleString("en")}`,
  willFollow: "This will follow:",

  console: "Console",
  screen: "Screen",
  moveTo: "Move to…",
  moveWhere: (name: string) => `Where to move ${name}?`,
  clusterChooses: "The cluster chooses",

  create: "Create",
  createVm: "Create a VM",
  newVm: "New VM",
  change: "Change",
  changeOf: (name: string) => `Change ${name}`,
  save: "Save",
  form: {
    like: "Like",
    likeNone: "No other VM",
    disk: "Disk that it boots",
    diskMeans: "A path on the hosts, or disk:NAME: a cloud image of its own, a disk that ran elsewhere, or an empty one for an installer.",
    bridge: "Network bridge",
    runs: "Runs",
    runsNow: "From now on, until somebody stops it",
    runsAlways: "Always: the cluster starts it again",
    runsLater: "When somebody starts it",
    login: "Login, for a cloud image",
    user: "User",
    userMeans: "Made by cloud-init at the first boot, and may use sudo.",
    sshKey: "SSH public key",
    install: "Installer, firmware, Windows",
    iso: "ISO image",
    isoMeans: "A path on the hosts. It boots when the disk is empty.",
    osOther: "Linux or another",
    createAndStart: "Create and start",
  },

  devices: {
    add: "Add",
    addDisk: "Add a disk",
    diskMeans: "Or disk:NAME, for a disk of a storage domain.",
    diskPath: "Path on the hosts",
    addNic: "Add a network card",
    remove: "Remove",
    removeOf: (id: string) => `Remove ${id}?`,
    removeMeans: "A guest that runs is asked to release it first. The file of a disk stays.",
    changeMedium: "Change the CD",
    isoPath: "Path of an ISO image on the hosts",
    mediumMeans: "Empty: nothing is in the drive.",
    insert: "Insert",
    eject: "Eject",
  },

  addHost: "Add a host",
  joinHow: "Install the package quorate on the new host. Then type there, as root:",
  joinMeans: "The line is good for one host, for 3 hours. Whoever has it can join the site, so treat it as a password.",
};

export type DoingWords = typeof doingInEnglish;
