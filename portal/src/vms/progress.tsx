// The state of an operation of several writes: the progress of its job, and what a failure has left behind.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { capitalize } from "../components/command.tsx";
import { useCatalog } from "../i18n/index.ts";
import { rewriteReason } from "../i18n/reason.ts";
import type { JobProgress } from "./jobs.ts";
import { type CreatedObject, deleteCreated } from "./provision.ts";
import { withoutCliAdvice } from "./rejection.ts";

export function Progress({ job: { progress, detail } }: { job: JobProgress }) {
  const catalog = useCatalog();
  return (
    <div className="job-progress">
      <label>
        {catalog.vmForm.preparingDisks}
        <progress {...(progress.total_bytes > 0 && { value: progress.done_bytes, max: progress.total_bytes })} />
      </label>
      {detail && <p className="aside">{capitalize(catalog.reason(rewriteReason(detail, withoutCliAdvice)))}</p>}
    </div>
  );
}

export function LeftoverObjects({
  leftovers,
  change,
}: {
  leftovers: readonly CreatedObject[];
  change: (remaining: readonly CreatedObject[]) => void;
}) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  const [step, setStep] = useState<"offered" | "confirming" | "deleting">("offered");
  const [uncertain, failed] = [leftovers.filter((it) => it.isUncertain), leftovers.filter((it) => !it.isUncertain)];
  const retry = () => {
    setStep("deleting");
    void deleteCreated(failed)
      .then((remaining) => change([...uncertain, ...remaining]))
      .finally(() => setStep("offered"));
  };
  const namesOf = (objects: CreatedObject[]) =>
    objects.map(({ kind, name }) => `${kind === "vms" ? catalog.vm : catalog.disk} ${name}`).join(", ");
  // The confirmation is inline, because this banner also appears in a dialog.
  return (
    <>
      {uncertain.length > 0 && (
        <p className="banner leftovers" role="alert">
          {texts.unknownResult(namesOf(uncertain))}
        </p>
      )}
      {failed.length > 0 && (
        <div className="banner leftovers" role="alert">
          <span>{texts.leftovers(namesOf(failed))}</span>
          {step !== "offered" && (
            <Button variant="danger" size="sm" isLoading={step === "deleting"} isDisabled={step === "deleting"} onClick={retry}>
              {texts.confirmLeftovers}
            </Button>
          )}
          <Button
            variant="secondary"
            size="sm"
            isDisabled={step === "deleting"}
            onClick={() => setStep(step === "offered" ? "confirming" : "offered")}
          >
            {step === "offered" ? texts.deleteLeftovers : texts.keepLeftovers}
          </Button>
        </div>
      )}
    </>
  );
}
