// Affinity groups as hosts list them.

import type { Schema } from "../schemas.ts";

export const GROUPS_PATH = "/v1/affinity-groups";

export const RULES = ["none", "apart", "prefer-apart", "together", "prefer-together"] as const;
export type Rule = (typeof RULES)[number];

export type AffinityGroupView = Schema<"AffinityGroupView">;
