// The dialog of a long operation that runs in the browser: its progress, its cancellation and its error.

import { type ComponentProps, type ReactNode, useEffect, useRef, useState } from "react";
import { ApiError, NetworkError } from "../api.ts";
import { Dialog, STAY_OPEN } from "../components/dialog.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { sanitizeJson } from "../sanitize.ts";
import { LeftoverObjects } from "../vms/progress.tsx";
import { type CreatedObject, PartialFailure } from "../vms/provision.ts";
import { TransferError } from "./errors.ts";
import type { TransferMonitor, Progress } from "./progress.ts";

interface Props extends Omit<ComponentProps<typeof Dialog>, "submit"> {
  /** May return `STAY_OPEN`. After a cancellation, it undoes its changes and throws. */
  run: (monitor: TransferMonitor) => Promise<unknown>;
  /** Why the form is not ready. An error of `run` replaces it, because that usually has the same cause. */
  formError?: ReactNode;
}

export function TransferDialog({ run, formError, close, children, ...dialogProps }: Props) {
  const [isRunning, setRunning] = useState(false);
  const [progress, report] = useState<Progress | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const [leftovers, setLeftovers] = useState<readonly CreatedObject[]>([]);
  const controller = useRef<AbortController>(null);
  useEffect(() => () => controller.current?.abort(), []);
  // A closed tab cannot clean up, so the browser prompts for confirmation.
  useEffect(() => {
    if (!isRunning) return undefined;
    const warnBeforeUnload = (event: Event) => event.preventDefault();
    addEventListener("beforeunload", warnBeforeUnload);
    return () => removeEventListener("beforeunload", warnBeforeUnload);
  }, [isRunning]);
  const submit = async () => {
    const { signal } = (controller.current = new AbortController());
    setRunning(true);
    setError(null);
    try {
      return await run({ signal, report });
    } catch (failure) {
      const isPartial = failure instanceof PartialFailure;
      if (isPartial) setLeftovers((before) => [...before, ...failure.remaining]);
      if (!signal.aborted) setError(isPartial ? failure.reason : (failure as Error));
      return signal.aborted && !isPartial ? undefined : STAY_OPEN;
    } finally {
      controller.current = null;
      setRunning(false);
      report(null);
    }
  };
  // A cancelled operation keeps the dialog open until it has cleaned up.
  const closeOrCancel = () => (controller.current ? controller.current.abort() : close());
  return (
    <Dialog {...dialogProps} ignoresEscape={isRunning} submit={submit} close={closeOrCancel}>
      <fieldset className="transfer" disabled={isRunning} onChange={() => setError(null)}>
        {children}
      </fieldset>
      {(progress !== null || error !== null || Boolean(formError) || leftovers.length > 0) && (
        <div className="form-error transfer">
          {progress && <ProgressBar {...progress} />}
          {error ? <TransferErrorText error={error} /> : formError}
          <LeftoverObjects leftovers={leftovers} change={setLeftovers} />
        </div>
      )}
    </Dialog>
  );
}

function ProgressBar({ step, subject, doneBytes = 0, totalBytes = 0 }: Progress) {
  const texts = useCatalog().transfer;
  const format = useFormat();
  const label = subject === undefined ? texts.steps[step] : `${texts.steps[step]}: ${sanitizeJson(subject)}`;
  return (
    <div className="job-progress">
      <label>
        <span role="status">{label}</span>
        <progress {...(totalBytes > 0 && { value: doneBytes, max: totalBytes })} />
      </label>
      {totalBytes > 0 && <p className="aside">{texts.doneOf(format.bytes(doneBytes), format.bytes(totalBytes))}</p>}
    </div>
  );
}

export function TransferErrorText({ error }: { error: Error }) {
  const { messages } = useCatalog().transfer;
  if (error instanceof ApiError || error instanceof NetworkError) return <RequestError error={error} />;
  return (
    <p className="refused" role="alert">
      {sanitizeJson(error instanceof TransferError ? error.text(messages) : messages.unreadable(error.message))}
    </p>
  );
}
