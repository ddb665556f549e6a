// A button for a write action. Users without permission see it disabled, with the reason.

import { Button, type ButtonProps } from "@patternfly/react-core/dist/esm/components/Button";
import { Tooltip } from "@patternfly/react-core/dist/esm/components/Tooltip";
import { pointInTime } from "../point-in-time.ts";
import { useSession } from "../session.ts";
import { useCatalog } from "../i18n/index.ts";
import type { Availability } from "./actions.ts";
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
  if (purpose === "admin" || may === "possible") return <Button size="sm" {...props} />;
  if (hideIfDenied) return null;
  return (
    <Tooltip content={typeof may === "object" ? hint(may.refused, catalog) : catalog.actions.forbidden[purpose]}>
      <Button size="sm" {...props} isAriaDisabled />
    </Tooltip>
  );
}
