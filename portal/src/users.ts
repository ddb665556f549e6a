// Users, roles and directories as hosts list them (`hostd/api/src/users.rs`).

import type { Schema } from "./schemas.ts";

export const ROLES = ["viewer", "operator", "admin"] as const;
export type Role = (typeof ROLES)[number];

export type UserView = Schema<"UserView"> & { has_totp?: true };

export type Permission = Schema<"Permission">;
export type CustomRoleView = Schema<"CustomRoleView">;
export type RoleAssignment = Schema<"RoleAssignment">;
export type ScopeKind = Schema<"ScopeKind">;

/** A built-in or custom role of a user or group. At most one object is set; without any, the role is on the site. */
export type RoleBinding = { role: string } & Partial<Record<"user" | "group" | Exclude<ScopeKind, "site">, string | null>>;

export function bindingOf({ role, user, group, scope, object }: RoleAssignment): RoleBinding {
  return { role: role ?? "", user: user ?? null, group: group ?? null, ...(scope !== "site" && { [scope]: object }) };
}

export const isBuiltInRole = (role: string): role is Role => ROLES.some((it) => it === role);

/** The OpenAPI document lacks `filters` and `case_insensitive_groups`. */
export type DirectoryView = Omit<Schema<"DirectoryView">, "protocol"> & {
  protocol: { ldap?: Schema<"LdapDirectory">; oidc?: Schema<"OidcProvider"> };
  filters?: Schema<"LdapFilters">;
  case_insensitive_groups?: string[];
};

export const directoryPath = (name: string) => `/v1/directories/${encodeURIComponent(name)}`;

/** The directory name for users that the site itself stores. */
export const LOCAL_DIRECTORY = "local";

export function isLocalAccount(account: string): boolean {
  return account.endsWith(`@${LOCAL_DIRECTORY}`);
}
