// A button for a write action. Users without permission see it disabled, with the reason.

import { Button, type ButtonProps } from "@patternfly/react-core/dist/esm/components/Button";
import { Tooltip } from "@patternfly/react-core/dist/esm/components/Tooltip";
import { moment } from "../moment.ts";
import { useSession } from "../session.ts";
import { useWords } from "../words/index.ts";
import type { Possibility } from "./actions.ts";
import { hint } from "./menu.tsx";

/** `may`: the action's availability according to the cluster. If omitted, the site admin role is required. */
export function DoButton({ may, ...props }: ButtonProps & { may?: Possibility | undefined }) {
  const words = useWords();
  const { purpose } = useSession();
  // A historical view is read-only.
  if (moment !== null) return null;
  if (purpose === "admin" || may === "possible") return <Button size="sm" {...props} />;
  return (
    <Tooltip content={typeof may === "object" ? hint(may.refused, words) : words.doing.notYours[purpose]}>
      <Button size="sm" {...props} isAriaDisabled />
    </Tooltip>
  );
}
