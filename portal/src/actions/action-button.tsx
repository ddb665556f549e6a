// A button for a write action. Users without permission see it disabled, with the reason.

import { Button, type ButtonProps } from "@patternfly/react-core/dist/esm/components/Button";
import { Tooltip } from "@patternfly/react-core/dist/esm/components/Tooltip";
import { pointInTime } from "../point-in-time.ts";
import { useSession } from "../session.ts";
import { useCatalog } from "../i18n/index.ts";
import type { Availability } from "./actions.ts";
import { hint } from "./menu.tsx";

/** `may`: the action's availability according to the cluster. If omitted, the site admin role is required. */
export function ActionButton({ may, ...props }: ButtonProps & { may?: Availability | undefined }) {
  const catalog = useCatalog();
  const { purpose } = useSession();
  // A historical view is read-only.
  if (pointInTime !== null) return null;
  if (purpose === "admin" || may === "possible") return <Button size="sm" {...props} />;
  return (
    <Tooltip content={typeof may === "object" ? hint(may.refused, catalog) : catalog.actions.forbidden[purpose]}>
      <Button size="sm" {...props} isAriaDisabled />
    </Tooltip>
  );
}
