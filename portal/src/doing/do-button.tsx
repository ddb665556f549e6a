// A button that changes something. Who may not sees it, and why it does nothing.

import { Button, type ButtonProps } from "@patternfly/react-core/dist/esm/components/Button";
import { Tooltip } from "@patternfly/react-core/dist/esm/components/Tooltip";
import { moment } from "../moment.ts";
import { useSession } from "../session.ts";
import { useWords } from "../words/index.ts";
import type { Possibility } from "./actions.ts";
import { hint } from "./menu.tsx";

/** `may`: what the cluster has said of it. Without that it is for those who administer the site. */
export function DoButton({ may, ...props }: ButtonProps & { may?: Possibility | undefined }) {
  const words = useWords();
  const { purpose } = useSession();
  // What was cannot be changed.
  if (moment !== null) return null;
  if (purpose === "admin" || may === "possible") return <Button size="sm" {...props} />;
  return (
    <Tooltip content={typeof may === "object" ? hint(may.refused, words) : words.doing.notYours[purpose]}>
      <Button size="sm" {...props} isAriaDisabled />
    </Tooltip>
  );
}
