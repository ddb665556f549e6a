// A dialog with a form whose request is validated by dry run.

import type { ComponentProps, ReactNode } from "react";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { write, type WriteRequest } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { type Fields, type Form, FormError, useDraft, useForm } from "./form.tsx";
import { waitForJobs } from "./jobs.ts";
import { forForm } from "./rejection.ts";
import { parsed } from "./syntax.ts";

interface Props<D> extends Pick<ComponentProps<typeof Dialog>, "title" | "does" | "isLossy" | "close"> {
  initial: D;
  /** Returns `null` while the form is incomplete or unchanged. May throw a `FieldSyntaxError`. */
  request: (draft: D) => WriteRequest | null;
  /** For a request that replaces more than the user has edited: builds it again from the latest state when it is sent. */
  rebase?: (draft: D) => Promise<WriteRequest | null>;
  fields?: Fields;
  /** The request starts a storage job. */
  isJob?: boolean;
  /** Runs after the write has succeeded. */
  done?: (draft: D) => void;
  children: (form: Form<D>) => ReactNode;
}

export function FormDialog<D extends object>({
  initial,
  request,
  rebase,
  fields,
  isJob = false,
  done,
  children,
  ...dialogProps
}: Props<D>) {
  const [draft, change] = useDraft(initial);
  const [writeRequest, syntaxError] = parsed(() => request(draft));
  const { error } = useDryRun(writeRequest);
  const form = useForm(draft, change, syntaxError ?? error, fields);
  const submit = async () => {
    if (!writeRequest) return;
    const send = async () => {
      const latest = rebase ? await rebase(draft) : writeRequest;
      return latest && write(latest);
    };
    const result = await send().catch((error: unknown) => Promise.reject(forForm(error as Error)));
    lastCompletedAction.set(dialogProps.title);
    // Polling refreshes the page as soon as the job ends. The list of jobs shows a failure.
    if (isJob && result) waitForJobs([result.seq]).catch(() => undefined);
    done?.(draft);
  };
  return (
    <Dialog {...dialogProps} isReady={writeRequest !== null && !error} submit={submit}>
      {children(form)}
      <FormError form={form} />
    </Dialog>
  );
}
