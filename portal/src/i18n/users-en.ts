// Users, roles, directories and signing in, in English.

import { isBuiltInRole, type RoleBinding } from "../users.ts";

const site = "Entire site";
const roleNames = { viewer: "Viewer", operator: "Operator", admin: "Admin" };
const roleName = (role: string) => (isBuiltInRole(role) ? roleNames[role] : role);
const who = ({ user, group }: RoleBinding) => user ?? `Group ${group ?? ""}`;
function what({ vm, cluster, pool, storage, template, data_center, network, project }: RoleBinding): string {
  if (project) return `Project ${project}`;
  if (data_center) return `Data center ${data_center}`;
  if (network) return `Network ${network}`;
  if (storage) return `Storage domain ${storage}`;
  if (template) return `Template ${template}`;
  return vm ? `VM ${vm}` : cluster ? `Cluster ${cluster}` : pool ? `Pool ${pool}` : site;
}

export const usersInEnglish = {
  site,
  roleNames,
  roleName,
  who,
  what,
  binding: (it: RoleBinding) => [who(it), roleName(it.role), what(it)].join(" · "),
  roleMeans: { viewer: "read-only access", operator: "start, stop, migrate, use consoles", admin: "also edit and delete" },

  title: "Users",
  users: "Accounts",
  user: "User",
  group: "Group",
  holder: "User or group",
  noUsers: "No users. Directory users appear here after their first sign-in.",
  addUser: "Create user",
  userName: "User name",
  nameTaken: "A user with this name already exists.",
  fullName: "Full name",
  localGroups: "Local groups",
  groupsMean: "Separated by commas. A group is created with its first member.",
  maySignIn: "Enabled",
  mayNotSignIn: "No (revoke sessions and tokens)",
  disabled: "Disabled",
  removeMeans: "This also deletes the user’s permissions, sessions and tokens. Their events stay in the log.",
  mayComeBack: "A directory user can sign in again if one of their groups has a role. To prevent that, disable the user instead.",
  eventsOf: (name: string) => `Activity of ${name}`,

  roles: "Permissions",
  role: "Role",
  noRoles: "No permissions. root and API tokens do not need any.",
  grantTitle: "Add permission",
  grant: "Add",
  to: "Assign to",
  on: "Scope",
  objectScopes: {
    project: "Project",
    data_center: "Data center",
    network: "Network",
    storage: "Storage domain",
    template: "Template",
    pool: "Pool",
  },
  objectRoleMeans: {
    project: { viewer: "view its objects", operator: "also start and stop its VMs", admin: "also create, edit and delete objects" },
    data_center: { viewer: "view its clusters", operator: "also start and stop their VMs", admin: "also edit VMs and storage domains" },
    network: {
      viewer: "view the network",
      operator: "also connect NICs in isolated clusters",
      admin: "also use profiles and security groups",
    },
    storage: { viewer: "list disks", operator: "also create empty disks", admin: "also resize, move and delete disks" },
    template: { viewer: "list versions", operator: "also create VMs from it", admin: "also delete versions" },
    pool: { viewer: "view the pool", operator: "also allocate a VM", admin: "same as operator" },
  },
  oneVm: "VM",
  oneCluster: "Cluster (all its VMs)",
  nameMeans: "For example, alice (local) or alice@corp (directory corp).",
  revoke: "Remove",
  revokeTitle: "Remove permission?",
  revokeHelp: "Open pages and consoles that depend on this permission close within 5 seconds.",

  directories: "Directories",
  directory: "Directory",
  noDirectories: "No directories. Add one for sign-in with LDAP, Active Directory or OpenID Connect.",

  signInWith: (name: string) => `Sign in with ${name}`,
  otherMethods: "Use a link or an API token",
  password: "Password",
  passwordMeans: "At least 12 characters.",
  changePassword: "Change password",
  oldPassword: "Current password",
  newPassword: "New password",
  confirmPassword: "Confirm password",
  differ: "The passwords do not match.",

  goToVm: "Go to a VM",
  myVms: "My VMs",
  noneOfYours: "No VMs assigned",
  noVmsHint: (name: string) => `VMs appear here when an administrator adds a permission on them for ${name}.`,
};
