// The error of the last action on an entity, shown until it is dismissed or the action succeeds.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import CloseIcon from "@patternfly/react-icons/dist/esm/icons/close-icon";
import { RequestError } from "../components/request-error.tsx";
import { useSignal } from "../signal.ts";
import { useCatalog } from "../i18n/index.ts";
import { dismissError, actionFailures } from "./run-action.ts";

export function ActionError({ objectKey }: { objectKey: string }) {
  const catalog = useCatalog();
  const failure = useSignal(actionFailures, (it) => it.get(objectKey));
  if (!failure) return null;
  return (
    <div className="banner refused-here">
      <div>
        <strong>{catalog.actions.refused(failure.description)}</strong>
        <RequestError error={failure.error} retry={failure.retry} />
      </div>
      <Button variant="plain" size="sm" icon={<CloseIcon />} aria-label={catalog.actions.dismiss} onClick={() => dismissError(objectKey)} />
    </div>
  );
}
