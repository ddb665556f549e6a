// A button for a write action. Users without permission see it disabled, with the reason.

import { Button, type ButtonProps } from "@patternfly/react-core/dist/esm/components/Button";
import { Tooltip } from "@patternfly/react-core/dist/esm/components/Tooltip";
import type { Problem } from "../api.ts";
import { pointInTime } from "../point-in-time.ts";
import { useSession } from "../session.ts";
import { useCatalog } from "../i18n/index.ts";
import { type Availability, rejectionOf } from "./actions.ts";
import { type ActionItem, rejectionText } from "./menu.tsx";

interface Props extends ButtonProps {
  /** The action's availability according to the cluster. If omitted, the site admin role is required. */
  availability?: Availability | undefined;
  /** Omits the button for users without permission, instead of disabling it. */
  hideIfDenied?: boolean;
  /** Why the action is unavailable even with the permission. */
  disabledReason?: ActionItem["disabledReason"];
}

/** Returns why the user may not run an action, or `undefined` if they may. */
export function useDenial(): (availability: Availability | undefined) => Problem | string | undefined {
  const catalog = useCatalog();
  const { purpose } = useSession();
  return (availability) =>
    rejectionOf(availability) ?? (purpose === "admin" || availability === "possible" ? undefined : catalog.actions.forbidden[purpose]);
}

export function ActionButton({ availability, hideIfDenied = false, disabledReason, ...props }: Props) {
  const catalog = useCatalog();
  const denial = useDenial()(availability);
  // A historical view is read-only.
  if (pointInTime !== null || (denial && hideIfDenied)) return null;
  const reason = denial ?? disabledReason;
  if (!reason) return <Button size="sm" {...props} />;
  return (
    <Tooltip content={rejectionText(reason, catalog)}>
      <Button size="sm" {...props} isAriaDisabled />
    </Tooltip>
  );
}
