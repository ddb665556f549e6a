// The client-side site state: one map of rows per entity kind, replaced atomically so that a page never sees a partial
// update.

import type { AlarmRow, ClusterRow, HostRow, Rows, SiteRow, VmRow } from "./rows.ts";

export interface Site {
  vms: ReadonlyMap<string, VmRow>;
  hosts: ReadonlyMap<number, HostRow>;
  clusters: ReadonlyMap<number, ClusterRow>;
  alarms: readonly AlarmRow[];
  site: SiteRow;
  seq: number;
}

export const EMPTY_SITE: Site = {
  vms: new Map(),
  hosts: new Map(),
  clusters: new Map(),
  alarms: [],
  site: { id: "", name: "", leader: null, can_write: true },
  seq: 0,
};

/** Returns `site` with all `changes` applied in order. */
export function applyChanges(site: Site, changes: readonly Rows[]): Site {
  const last = changes.at(-1);
  if (!last) return site;
  return {
    vms: applyRowChanges(
      site.vms,
      changes,
      (rows) => rows.vms,
      (rows) => rows.gone?.vms,
    ),
    hosts: applyRowChanges(
      site.hosts,
      changes,
      (rows) => rows.hosts,
      (rows) => rows.gone?.hosts,
    ),
    clusters: applyRowChanges(
      site.clusters,
      changes,
      (rows) => rows.clusters,
      (rows) => rows.gone?.clusters,
    ),
    alarms: changes.findLast((rows) => rows.alarms)?.alarms ?? site.alarms,
    site: changes.findLast((rows) => rows.site)?.site ?? site.site,
    seq: last.seq,
  };
}

function applyRowChanges<Id, Row extends { id: Id }>(
  current: ReadonlyMap<Id, Row>,
  changes: readonly Rows[],
  upsertedOf: (rows: Rows) => readonly Row[] | undefined,
  removedOf: (rows: Rows) => readonly Id[] | undefined,
): ReadonlyMap<Id, Row> {
  if (!changes.some((rows) => [upsertedOf(rows), removedOf(rows)].some((part) => part?.length))) return current;
  const map = new Map(current);
  for (const rows of changes) {
    for (const row of upsertedOf(rows) ?? []) map.set(row.id, row);
    for (const id of removedOf(rows) ?? []) map.delete(id);
  }
  return map;
}
