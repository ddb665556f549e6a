// A button for a write action. Users without permission see it disabled, with the reason.

import { Button, type ButtonProps } from "@patternfly/react-core/dist/esm/components/Button";
import { Tooltip } from "@patternfly/react-core/dist/esm/components/Tooltip";
import { pointInTime } from "../point-in-time.ts";
import { useSession } from "../session.ts";
import { useCatalog } from "../i18n/index.ts";
import { type Availability, rejectionOf } from "./actions.ts";
import { hint } from "./menu.tsx";

interface Props extends ButtonProps {
  /** The action's availability according to the cluster. If omitted, the site admin role is required. */
  may?: Availability | undefined;
  /** Omits the button for users without permission, instead of disabling it. */
  hideIfDenied?: boolean;
}

export function ActionButton({ may, hideIfDenied = false, ...props }: Props) {
  const catalog = useCatalog();
  const { purpose } = useSession();
  // A historical view is read-only.
  if (pointInTime !== null) return null;
  const refused = rejectionOf(may) ?? (purpose === "admin" || may === "possible" ? undefined : catalog.actions.forbidden[purpose]);
  if (refused === undefined) return <Button size="sm" {...props} />;
  if (hideIfDenied) return null;
  return (
    <Tooltip content={hint(refused, catalog)}>
      <Button size="sm" {...props} isAriaDisabled />
    </Tooltip>
  );
}
