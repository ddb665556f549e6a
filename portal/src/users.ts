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

/** A role of a user or group, scoped to a VM, a cluster or, if neither is set, the site. */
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

/** The directory name for users that the site itself stores. */
export const LOCAL = "local";

export function isLocal(account: string): boolean {
  return account.endsWith(`@${LOCAL}`);
}
