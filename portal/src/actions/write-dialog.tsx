// A dialog for one write request. It dry-runs the request, and shows a rejection at the affected field or below the form.

import type { ComponentProps, ReactNode } from "react";
import { type WriteRequest, type WriteResult, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { RequestError } from "../components/request-error.tsx";
import { fieldOf, useDryRun } from "./dry-run.tsx";
import { lastCompletedAction } from "./run-action.ts";

interface Props<F> extends Omit<ComponentProps<typeof Dialog>, "isReady" | "submit" | "children"> {
  /** `null` while the form is incomplete or unchanged. */
  writeRequest: WriteRequest | null;
  /** For a request that replaces more than the user has edited: builds it again from the latest state when it is sent. */
  rebase?: () => Promise<WriteRequest>;
  /** Maps field names in validation errors to form fields. */
  fields?: Readonly<Record<string, F>>;
  /** Runs after the write has succeeded. */
  done?: (result: WriteResult) => void;
  children: ReactNode | ((errorOf: (field: F) => Error | null) => ReactNode);
}

export function WriteDialog<F extends string>({ writeRequest, rebase, fields = {}, done, children, ...dialogProps }: Props<F>) {
  const { error } = useDryRun(writeRequest);
  const rejectedField = fields[fieldOf(error) ?? ""];
  const submit = async () => {
    if (!writeRequest) return;
    const result = await write(rebase ? await rebase() : writeRequest);
    lastCompletedAction.set(dialogProps.title);
    done?.(result);
  };
  return (
    <Dialog {...dialogProps} isReady={writeRequest !== null && !error} submit={submit}>
      {typeof children === "function" ? children((field) => (field === rejectedField ? error : null)) : children}
      {error && rejectedField === undefined && <RequestError error={error} />}
    </Dialog>
  );
}
