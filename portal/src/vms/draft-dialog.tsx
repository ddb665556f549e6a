// Connects `FormDialog` to the bound fields that dialogs share with the page for a new VM.

import type { ComponentProps, ReactNode } from "react";
import { write, type WriteRequest } from "../api.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { type FieldByErrorSubject, type Form, FormError, useDraft, useForm } from "./form.tsx";
import { writeJob } from "./jobs.ts";
import { catchSyntaxError } from "./syntax.ts";

interface Props<D> extends Pick<ComponentProps<typeof FormDialog>, "title" | "submitLabel" | "isDestructive" | "close"> {
  initial: D;
  /** Returns `null` while the form is incomplete or unchanged. May throw a `FieldSyntaxError`. */
  request: (draft: D) => WriteRequest | null;
  /** For a request that replaces more than the user has edited: builds it again from the latest state when it is sent. */
  rebase?: (draft: D) => Promise<WriteRequest | null>;
  fields?: FieldByErrorSubject;
  /** The request starts a storage job. */
  isJob?: boolean;
  /** Runs after the write has succeeded. */
  onSuccess?: (draft: D) => void;
  children: (form: Form<D>) => ReactNode;
}

export function DraftDialog<D extends object>({ initial, request, rebase, fields, isJob, onSuccess, children, ...dialogProps }: Props<D>) {
  const [draft, change] = useDraft(initial);
  const [writeRequest, syntaxError] = catchSyntaxError(() => request(draft));
  const send = async (checkedRequest: WriteRequest) => {
    const finalRequest = rebase ? await rebase(draft) : checkedRequest;
    if (finalRequest) await (isJob ? writeJob(finalRequest) : write(finalRequest));
    onSuccess?.(draft);
  };
  return (
    <FormDialog {...dialogProps} request={writeRequest} send={send} hasOwnErrors>
      {(_, error) => <BoundFields<D> formArgs={[draft, change, syntaxError ?? error, fields]} render={children} />}
    </FormDialog>
  );
}

function BoundFields<D extends object>({ formArgs, render }: { formArgs: Parameters<typeof useForm<D>>; render: Props<D>["children"] }) {
  const form = useForm(...formArgs);
  return (
    <>
      {render(form)}
      <FormError form={form} />
    </>
  );
}
