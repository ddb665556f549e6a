// Users, roles, directories and signing in, in English.

import type { ScopedRoleBinding, RoleBinding } from "../people.ts";

const site = "The whole site";
const roleNames = { viewer: "Viewer", operator: "Operator", admin: "Admin" };
const who = ({ user, group }: RoleBinding) => user ?? `Group ${group ?? ""}`;
function what({ vm, cluster, pool, storage, template }: ScopedRoleBinding): string {
  if (storage) return `Storage domain ${storage}`;
  if (template) return `Template ${template}`;
  return vm ? `VM ${vm}` : cluster ? `Cluster ${cluster}` : pool ? `Pool ${pool}` : site;
}

export const peopleInEnglish = {
  site,
  roleNames,
  who,
  what,
  binding: (it: ScopedRoleBinding) => [who(it), roleNames[it.role], what(it)].join(" · "),
  roleMeans: { viewer: "looks", operator: "starts, stops, moves, uses consoles", admin: "also changes and deletes" },

  title: "People",
  search: "User, group, role, VM",
  users: "Users",
  user: "A user",
  group: "A group",
  noUsers: "Nobody yet. People of a directory appear here when they have signed in.",
  addUser: "Add a user",
  userName: "User name",
  nameTaken: "Somebody is called so already.",
  fullName: "Full name",
  localGroups: "Local groups",
  groupsMean: "Divided by commas. A group begins with its first member.",
  maySignIn: "May sign in",
  mayNotSignIn: "No: end their sessions and tokens",
  disabled: "Disabled",
  removeUser: (name: string) => `Remove ${name}`,
  removeMeans: "Their roles, sessions and tokens go with them. What they did stays in the log.",
  mayComeBack: "If one of their groups has a role they can sign in again; disable them to keep them out.",
  eventsOf: (name: string) => `What ${name} did`,

  roles: "Roles",
  role: "Role",
  noRoles: "No user or group has one. root and API tokens need none.",
  giveRole: "Give a role",
  give: "Give",
  to: "To",
  on: "On",
  storageScopes: { storage: "Storage domain", template: "Template", pool: "Pool" },
  storageRoleMeans: {
    storage: { viewer: "lists its disks", operator: "also creates empty disks", admin: "also resizes, moves and deletes disks" },
    template: { viewer: "lists its versions", operator: "also creates VMs from it", admin: "also deletes versions" },
    pool: { viewer: "sees the pool", operator: "also takes a VM", admin: "same as operator" },
  },
  oneVm: "One VM",
  oneCluster: "All VMs of a cluster",
  nameMeans: "alice is local, alice@corp is of the directory corp.",
  takeAway: "Take away",
  takeRoleAway: "Take this role away?",
  takeAwayMeans: "Pages and consoles that are open by it close within 5 seconds.",

  directories: "Directories",
  directory: "Directory",
  noDirectories: "People can sign in by LDAP, Active Directory or OpenID Connect: `quorate directory --help`",

  signInWith: (name: string) => `Sign in with ${name}`,
  otherWays: "By a link or a token",
  password: "Password",
  passwordMeans: "12 characters or more.",
  changePassword: "Change your password",
  oldPassword: "Present password",
  newPassword: "New password",
  onceMore: "Once more",
  differ: "The two differ.",

  goToVm: "Go to a VM",
  myVms: "My VMs",
  noneOfYours: "No VM is yours yet",
  askForOne: (name: string) => `Ask an administrator to give ${name} a role on one. It then appears here by itself.`,
};
