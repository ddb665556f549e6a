// Machine types (`common/guest/src/machine.rs`). A dry run shows whether the site supports version 2, because not every user may
// read the site's feature level.

import { useDryRun } from "./actions/dry-run.tsx";
import { ApiError } from "./api.ts";

const VERSION_2_LEVEL = 12;
const VERSION_2: Readonly<Record<string, string>> = { "q-uefi-1": "q-uefi-2", "q-bios-1": "q-bios-2" };

export function lacksVersion2(error: Error | null): boolean {
  return error instanceof ApiError && error.code === "feature-level" && Number(error.problem.params?.level) < VERSION_2_LEVEL;
}

/** Returns the type that `machine` can be upgraded to on this site. */
export function useUpgrade(vm: string, machine: string): string | undefined {
  const upgrade = VERSION_2[machine];
  const { error } = useDryRun(upgrade ? { method: "PATCH", path: `/v1/vms/${vm}`, body: { spec: { machine: upgrade } } } : null);
  return lacksVersion2(error) ? undefined : upgrade;
}
