// The reason why a VM cannot start or resume, as a banner, because a touch screen shows no tooltips.

import { ApiError } from "../api.ts";
import { StatusIcon } from "../components/status.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { VmRow, VmStatus } from "../rows.ts";
import { errorText } from "../vms/form.tsx";
import { type Availabilities, rejectionOf } from "./actions.ts";
import { actionFailures } from "./run-action.ts";
import { useSignal } from "../signal.ts";

const ACTIONS: Partial<Record<VmStatus, "start" | "resume">> = { Down: "start", Suspended: "start", Paused: "resume" };

export function BlockedStart({ row, availabilities }: { row: VmRow; availabilities: Availabilities<"start" | "resume"> | null }) {
  const catalog = useCatalog();
  const action = ACTIONS[row.status];
  const problem = action && rejectionOf(availabilities?.[action]);
  const failure = useSignal(actionFailures, (it) => it.get(`vm/${row.id}`))?.error;
  if (!problem) return null;
  const error = new ApiError(problem);
  // A missing role is no fault of the VM, and the button names it.
  if (error.code === "forbidden") return null;
  // The banner of the failed attempt already has the reason.
  if (failure instanceof ApiError && failure.code === error.code) return null;
  return (
    <p className="banner blocked-start">
      <StatusIcon tone="waiting" />
      <span>
        <strong>{catalog.actions.blocked[action]}</strong> {errorText(error, catalog)}
      </span>
    </p>
  );
}
