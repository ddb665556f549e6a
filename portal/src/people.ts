// Users, roles and directories as hosts list them (`hostd/api/src/people.rs`).

export const ROLES = ["viewer", "operator", "admin"] as const;
export type Role = (typeof ROLES)[number];

export interface UserView {
  name: string;
  full_name: string;
  groups: string[];
  disabled: boolean;
  has_password: boolean;
}

/** Of a user or a group; on a VM, a cluster, or without both on the site. */
export interface RoleBinding {
  role: Role;
  user?: string | null;
  group?: string | null;
  cluster?: string | null;
  vm?: string | null;
}

/** Events and `/v1/storage-roles` also have roles on pools, storage domains and templates, which `/v1/roles` leaves out. */
export interface ScopedRoleBinding extends RoleBinding {
  pool?: string | null;
  storage?: string | null;
  template?: string | null;
}

export interface DirectoryView {
  name: string;
  protocol: { ldap?: { urls: string[] }; oidc?: { issuer: string } };
}

/** In the place of a directory: the site itself keeps it. */
export const LOCAL = "local";

export function isLocal(account: string): boolean {
  return account.endsWith(`@${LOCAL}`);
}
