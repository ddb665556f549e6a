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
  protocol: {
    ldap?: { urls: string[]; base_dn: string } & Record<"group_base_dn" | "bind_dn" | "user_attribute", string | null>;
    oidc?: { issuer: string; client_id: string } & Record<"scopes" | "user_claim" | "groups_claim", string | null>;
  };
  filters?: Record<"user_filter" | "group_filter", string | null>;
  case_insensitive_groups?: string[];
}

export const directoryPath = (name: string) => `/v1/directories/${encodeURIComponent(name)}`;

/** The directory name for users that the site itself stores. */
export const LOCAL = "local";

export function isLocal(account: string): boolean {
  return account.endsWith(`@${LOCAL}`);
}
