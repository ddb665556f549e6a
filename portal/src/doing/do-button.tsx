// A button that changes something. Who may not sees it, and why it does nothing.

import { Button, type ButtonProps } from "@patternfly/react-core/dist/esm/components/Button";
import { Tooltip } from "@patternfly/react-core/dist/esm/components/Tooltip";
import { moment } from "../moment.ts";
import { visit } from "../session.ts";
import { useSignal } from "../signal.ts";
import { useWords } from "../words/index.ts";

export function DoButton(props: ButtonProps) {
  const words = useWords();
  const purpose = useSignal(visit, (it) => (it.state === "in" ? it.session.purpose : "viewer"));
  // What was cannot be changed.
  if (moment !== null) return null;
  if (purpose === "admin") return <Button size="sm" {...props} />;
  return (
    <Tooltip content={words.doing.notYours[purpose]}>
      <Button size="sm" {...props} isAriaDisabled />
    </Tooltip>
  );
}
