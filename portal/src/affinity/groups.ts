// Affinity groups as hosts list them (`hostd/api/src/affinity.rs`).

export const GROUPS_PATH = "/v1/affinity-groups";

export const RULES = ["none", "apart", "prefer-apart", "together", "prefer-together"] as const;
export type Rule = (typeof RULES)[number];

export interface AffinityGroupView {
  id: number;
  name: string;
  cluster_name: string;
  priority: number;
  among_vms: Rule;
  with_hosts: Rule;
  vms: string[];
  hosts: string[];
  broken: { vm: string; host: string; why: string }[];
}
