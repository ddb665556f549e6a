// Data centers, isolated clusters, instance types and custom roles, in English.

import type { Permission } from "../users.ts";

export const inventoryInEnglish = {
  dataCenters: "Data centers",
  dataCenter: "Data center",
  createDataCenter: "Create data center",
  dataCenterHelp: "Its hosts use only its own storage domains, and elect their own SPM.",
  rename: "Rename",
  addStorage: "Move storage domain here",
  storageDomain: "Storage domain",
  selectDomain: "Select a detached domain",
  addStorageHelp: "Detach the domain first, and activate it afterward. Its VMs can start once they are in a cluster of this data center.",
  deleteDataCenter: "This also deletes its permissions. The data center must have no clusters or storage domains.",
  contents: (clusters: string, storage: string, spm: string | null) =>
    `Clusters: ${clusters || "none"} · Storage domains: ${storage || "none"} · SPM: ${spm ?? "none"}`,
  isolated: "Isolated",
  isolatedHelp: "Its admins use only the networks, storage domains and templates that they have a permission on, and no host files.",
  yes: "Yes",
  no: "No",

  instanceTypes: "Instance types",
  instanceTypesLead: "Named sizes for VMs. A VM copies the size, so changing a type affects no existing VM.",
  createInstanceType: "Create instance type",
  builtIn: "Built in",
  builtInIsFixed: "A built-in type cannot be changed. Create your own instead.",
  deleteInstanceType: "Existing VMs keep their size.",
  wholeNumber: "Enter a whole number.",
  number: "Enter a number without a unit.",

  customRoles: "Custom roles",
  createRole: "Create role",
  noCustomRoles: "No custom roles. A custom role is Viewer plus the actions that you choose.",
  deleteRole: "No user or group may have the role.",
  allows: "Allowed actions",
  permissions: {
    "vm.power": "Start, stop, reboot and pause VMs",
    "vm.migrate": "Migrate VMs",
    "vm.console": "Use consoles",
    "vm.connect": "Connect to guest TCP ports",
    "vm.agent": "Run commands in guests",
    "vm.snapshot": "Manage snapshots",
    "vm.edit": "Edit VMs",
    "vm.create": "Create and clone VMs",
    "vm.delete": "Delete VMs",
    "disk.manage": "Create, resize and delete disks",
    "template.manage": "Manage templates (entire site)",
    "security-group.manage": "Manage security groups (entire site)",
    "host.maintenance": "Put hosts into maintenance (entire site)",
    "host.power": "Power hosts on and off (entire site)",
  } satisfies Record<Permission, string>,
};
