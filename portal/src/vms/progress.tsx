// The state of an operation of several writes: the progress of its job, and what a failure has left behind.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { capitalize } from "../components/command.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { JobProgress } from "./jobs.ts";
import { type Created, remove } from "./provision.ts";
import { withoutCliAdvice } from "./rejection.ts";

export function Progress({ job: { progress, detail } }: { job: JobProgress }) {
  const catalog = useCatalog();
  return (
    <div className="job-progress">
      <label>
        {catalog.vmForm.preparingDisks}
        <progress {...(progress.total_bytes > 0 && { value: progress.done_bytes, max: progress.total_bytes })} />
      </label>
      {detail && <p className="aside">{capitalize(catalog.reason(withoutCliAdvice(detail)))}</p>}
    </div>
  );
}

export function Leftovers({ of, change }: { of: readonly Created[]; change: (remaining: readonly Created[]) => void }) {
  const catalog = useCatalog();
  const [isBusy, setBusy] = useState(false);
  if (of.length === 0) return null;
  const retry = () => {
    setBusy(true);
    void remove(of)
      .then(change)
      .finally(() => setBusy(false));
  };
  const names = of.map(({ kind, name }) => `${kind === "vms" ? catalog.vm : catalog.disk} ${name}`);
  return (
    <div className="banner leftovers" role="alert">
      <span>{catalog.vmForm.leftovers(names.join(", "))}</span>
      <Button variant="danger" size="sm" isLoading={isBusy} isDisabled={isBusy} onClick={retry}>
        {catalog.vmForm.deleteLeftovers}
      </Button>
    </div>
  );
}
