// A confirmation or form dialog. The submit button names the action, and errors appear inside the dialog.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { ModalBody, ModalFooter, ModalHeader, ModalVariant } from "@patternfly/react-core/dist/esm/components/Modal";
import { type SubmitEvent, type ReactNode, useEffect, useId, useState } from "react";
import { flushSync } from "react-dom";
import { writesInFlight } from "../api.ts";
import { useCatalog } from "../i18n/index.ts";
import { useSignal } from "../signal.ts";
import { Command } from "./command.tsx";
import { RequestError, SubmitErrorContext } from "./request-error.tsx";
import { useRowPin } from "./table/pinned-row.ts";
import { closeDiscardDialog, confirmDiscard, isConfirmingDiscard, UnsavedInput, useEditTracking } from "./unsaved-input.tsx";
import { Modal } from "./modal.tsx";

/** The result of a `submit` after which the dialog stays open. */
export const STAY_OPEN = Symbol("stay open");

interface Props {
  title: string;
  /** The label of the submit button. */
  submitLabel: string;
  isDestructive?: boolean;
  isReady?: boolean;
  /** A dialog that only shows information has nothing to cancel. */
  isReadOnly?: boolean;
  /** Keeps a stray Escape from cancelling long work. */
  ignoresEscape?: boolean;
  /** The equivalent CLI command. */
  command?: string;
  /** Throws if the request is rejected. */
  submit: () => Promise<unknown>;
  close: () => void;
  children?: ReactNode;
}

export function Dialog({
  title,
  submitLabel,
  isDestructive,
  isReady = true,
  isReadOnly,
  ignoresEscape,
  command,
  submit,
  close,
  children,
}: Props) {
  const catalog = useCatalog();
  const id = useId();
  const [error, setError] = useState<Error | null>(null);
  const [isBusy, setBusy] = useState(false);
  // Closing cannot stop a write, and would lose its error or a secret that is shown only once.
  const isWriting = useSignal(writesInFlight, (count) => count > 0) && isBusy;
  const { isEdited, listeners } = useEditTracking();
  useRowPin();
  // Long work can finish while the user is being asked whether to discard it.
  useEffect(() => closeDiscardDialog, []);
  const dismiss = () => {
    if (isWriting) return;
    if (isEdited()) confirmDiscard(close);
    else close();
  };
  const send = (event: SubmitEvent) => {
    event.preventDefault();
    if (isBusy || !isReady || isConfirmingDiscard()) return;
    // `submit` may navigate at once, which `UnsavedInput` must already allow.
    flushSync(() => setBusy(true));
    setError(null);
    submit().then(
      (result) => (result === STAY_OPEN ? setBusy(false) : close()),
      (error: unknown) => {
        setError(error as Error);
        setBusy(false);
      },
    );
  };
  return (
    <Modal
      isOpen
      onClose={dismiss}
      {...(ignoresEscape && { onEscapePress: () => undefined })}
      variant={ModalVariant.small}
      aria-labelledby={`${id}-title`}
      className="dialog"
    >
      <ModalHeader title={title} labelId={`${id}-title`} />
      <ModalBody onChange={() => setError(null)} tabIndex={0} aria-label={title}>
        <UnsavedInput isEdited={isEdited} isSaving={isBusy} />
        <form id={id} onSubmit={send} {...(!isReadOnly && listeners)} noValidate>
          <SubmitErrorContext.Provider value={error}>{children}</SubmitErrorContext.Provider>
        </form>
        {command !== undefined && (
          <p className="same">
            <Command line={command} />
          </p>
        )}
        {error && <RequestError error={error} />}
      </ModalBody>
      <ModalFooter>
        <Button
          type="submit"
          form={id}
          variant={isDestructive ? "danger" : "primary"}
          isLoading={isBusy}
          isAriaDisabled={isBusy || !isReady}
        >
          {submitLabel}
        </Button>
        {!isReadOnly && (
          <Button variant="link" isAriaDisabled={isWriting} onClick={dismiss}>
            {catalog.actions.cancel}
          </Button>
        )}
      </ModalFooter>
    </Modal>
  );
}
