// The navigation groups and the texts that all administration forms share, in English.

const count = (value: number, unit: string) => `${value} ${unit}${value === 1 ? "" : "s"}`;

export const adminInEnglish = {
  groups: {
    compute: "Compute",
    network: "Networking",
    infrastructure: "Infrastructure",
    activity: "Activity",
    administration: "Administration",
  },
  more: "More",

  done: "Done",
  refresh: "Refresh",
  waiting: "Waiting for the result…",
  filter: "Filter",
  narrowFilter: "Type in the filter to find more",
  default: "Default",
  nameTaken: "This name is already in use.",
  retypeSecret: "Enter it again. A stored secret cannot be read or kept.",
  wholeNumber: (min: number, max: number) => `Enter a whole number from ${min} to ${max}.`,
  minutes: (minutes: number) => (minutes < 60 ? count(minutes, "minute") : count(minutes / 60, "hour")),
  days: (days: number) => count(days, "day"),

  /** These replace the advice in an error that names a CLI command or flag; see `admin/errors.ts`. */
  remedies: {
    deleteDevice: "delete that device first",
    useOptions: "enter it under “Other options”",
    maintenance: "put it into maintenance first",
    stopUpgrade: "to cancel that, select “Stop upgrade”",
    stopVm: "shut that VM down first",
    detachDisk: "detach or eject it on that VM’s page first",
    leaveGroup: "remove it from the group on the “Affinity groups” page first",
    createUser: "check the name, or create the user on the Users page",
    moveDisk: "move the disk again",
    detachOrForce: "detach it first, or select “Force” if it is permanently lost",
    deleteDomain: "delete the storage domain",
    refreshLuns: "select “Refresh LUN sizes”",
    discover: "“Discover targets” lists the targets",
    scanListsAll: "the scan lists all",
    force: "select “Force”",
    enlargePool: "an admin can raise its number of VMs",
    saveRecoveryKey: "save the recovery sheet and confirm the key first",
    addExisting: "select “Existing repository”",
    createRepository: "clear “Existing repository” to create one",
    nameDisks: "clear “All disks in the backup”, and select the disks to overwrite",
    chooseDisks: "select only the other disks, or restore a copy",
    correctCredentials: "correct them",
  },
  /** The labels of the fields for CLI flags. */
  flags: {
    "base-dn": "User base DN",
    "group-base-dn": "Group base DN",
    "bind-dn": "Bind DN",
    "user-attribute": "User name attribute",
    "user-filter": "User filter",
    "group-filter": "Group filter",
    "ca-file": "CA certificate",
    "secret-file": "Password",
    "password-file": "Password",
    issuer: "Issuer URL",
    option: "Other options",
  },
};
