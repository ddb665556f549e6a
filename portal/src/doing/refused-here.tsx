// The error of the last action on an entity, shown until it is dismissed or the action succeeds.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import CloseIcon from "@patternfly/react-icons/dist/esm/icons/close-icon";
import { Refused } from "../parts/refused.tsx";
import { useSignal } from "../signal.ts";
import { useWords } from "../words/index.ts";
import { dismissError, refusals } from "./deeds.ts";

export function RefusedHere({ about }: { about: string }) {
  const words = useWords();
  const refused = useSignal(refusals, (it) => it.get(about));
  if (!refused) return null;
  return (
    <div className="banner refused-here">
      <div>
        <strong>{words.doing.refused(refused.what)}</strong>
        <Refused error={refused.error} again={refused.again} />
      </div>
      <Button variant="plain" size="sm" icon={<CloseIcon />} aria-label={words.doing.dismiss} onClick={() => dismissError(about)} />
    </div>
  );
}
