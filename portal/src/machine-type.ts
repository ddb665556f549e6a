// Machine types (`common/guest/src/machine.rs`). A dry run shows which version the site supports, because not every user may
// read the site's feature level.

import { useDryRun } from "./actions/dry-run.tsx";
import { ApiError } from "./api.ts";

export const NEWEST_VERSION = 3;
const VERSION_2_LEVEL = 12;
const VERSION_3_LEVEL = 13;

/** The newest version that the error of a request does not rule out. */
export function supportedVersion(error: Error | null): number {
  const level = error instanceof ApiError && error.code === "feature-level" ? Number(error.problem.params?.level) : Infinity;
  return level < VERSION_2_LEVEL ? 1 : level < VERSION_3_LEVEL ? 2 : NEWEST_VERSION;
}

/** Returns the type that `machine` can be upgraded to on this site. */
export function useUpgrade(vm: string, machine: string): string | undefined {
  const upgradeTo = (version: number) =>
    machine !== "q-direct-1" && version > Number(machine.slice(-1)) ? `${machine.slice(0, -1)}${version}` : undefined;
  const newest = upgradeTo(NEWEST_VERSION);
  const { error } = useDryRun(newest ? { method: "PATCH", path: `/v1/vms/${vm}`, body: { spec: { machine: newest } } } : null);
  return upgradeTo(supportedVersion(error));
}
