// VM pools as hosts list them.

import type { Schema } from "../schemas.ts";

export type PoolView = Schema<"PoolView">;

export const poolPath = (name: string) => `/v1/pools/${encodeURIComponent(name)}`;
