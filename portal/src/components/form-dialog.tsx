// The dialog of a form that sends one request. Errors of the dry run and of the write itself appear at the affected field.

import { type ComponentProps, type ReactNode, useEffect, useState } from "react";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { write, type WriteRequest } from "../api.ts";
import { Dialog, STAY_OPEN } from "./dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { ErrorText, errorText } from "../admin/error-text.tsx";
import { fieldOfError, type FieldErrorKeys } from "../admin/errors.ts";

/** Returns the error of a field, in the form that `errorMessage` of `Field` takes. */
export type ErrorOf<F> = (field: F) => string | false;

interface Props<F extends string> extends Omit<ComponentProps<typeof Dialog>, "isReady" | "submit" | "children"> {
  /** `null` while the form is incomplete or unchanged. */
  request: WriteRequest | null;
  /** For requests that have no dry run, or whose dry run would send half-typed input to another server. */
  skipDryRun?: boolean;
  fields?: FieldErrorKeys<F>;
  /** Replaces the plain write. It may return `STAY_OPEN`. */
  send?: (request: WriteRequest) => Promise<unknown>;
  /** `children` shows every error itself. */
  hasOwnErrors?: boolean;
  children?: ReactNode | ((errorOf: ErrorOf<F>, error: Error | null) => ReactNode);
}

export function FormDialog<F extends string>(props: Props<F>) {
  const { request, skipDryRun = false, fields, send = write, hasOwnErrors = false, children, ...dialogProps } = props;
  const catalog = useCatalog();
  const dryRun = useDryRun(skipDryRun ? null : request);
  const [failure, setFailure] = useState<{ request: string; error: Error } | null>(null);
  useEffect(() => {
    if (failure) document.querySelector<HTMLElement>('.dialog [aria-invalid="true"]')?.focus();
  }, [failure]);
  const error = failure?.request === JSON.stringify(request) ? failure.error : dryRun.error;
  const invalidField = error && fields && fieldOfError(error, fields);

  // The error of a field that the form does not show at the moment goes below the form.
  const renderedFields = new Set<F>();
  const errorOf = (field: F) => {
    renderedFields.add(field);
    return error !== null && field === invalidField && errorText(error, catalog);
  };
  const form = typeof children === "function" ? children(errorOf, error) : children;

  const submit = async () => {
    if (!request) return STAY_OPEN;
    setFailure(null);
    try {
      const result = await send(request);
      lastCompletedAction.set(dialogProps.title);
      return result;
    } catch (error) {
      setFailure({ request: JSON.stringify(request), error: error as Error });
      return STAY_OPEN;
    }
  };
  return (
    <Dialog {...dialogProps} isReady={request !== null && !dryRun.error} submit={submit}>
      {form}
      {error && !hasOwnErrors && !(invalidField && renderedFields.has(invalidField)) && (
        <div className="form-error">
          <ErrorText error={error} />
        </div>
      )}
    </Dialog>
  );
}
