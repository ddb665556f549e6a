// Storage domains as hosts list them.

import type { Schema } from "../schemas.ts";

export type DomainView = Schema<"DomainView">;

export const iscsiOf = ({ place }: DomainView) => ("block" in place ? (place.block.iscsi ?? null) : null);

export const isOnCeph = ({ place }: DomainView) => "cephfs" in place || "rbd" in place;

export const domainPath = ({ id }: DomainView) => `/v1/storage/${id}`;
