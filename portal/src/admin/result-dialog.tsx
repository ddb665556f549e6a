// Dialogs that only show something: the result of a query, or a secret that cannot be read again.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { ModalBody, ModalFooter, ModalHeader, ModalVariant } from "@patternfly/react-core/dist/esm/components/Modal";
import { type ReactNode, useEffect, useId, useState } from "react";
import { Command } from "../components/command.tsx";
import { useRowPin } from "../components/table/pinned-row.ts";
import { useCatalog } from "../i18n/index.ts";
import { ErrorText } from "./error-text.tsx";
import { Modal } from "../components/modal.tsx";

interface Props {
  title: string;
  close: () => void;
  isWide?: boolean;
}

export function ResultDialog({ title, close, isWide = false, buttons, children }: Props & { buttons?: ReactNode; children: ReactNode }) {
  const catalog = useCatalog();
  const id = useId();
  useRowPin();
  return (
    <Modal isOpen onClose={close} variant={isWide ? ModalVariant.large : ModalVariant.small} aria-labelledby={id} className="dialog">
      <ModalHeader title={title} labelId={id} />
      <ModalBody tabIndex={0} aria-label={title}>
        <div className="result">{children}</div>
      </ModalBody>
      <ModalFooter>
        <Button onClick={close}>{catalog.admin.done}</Button>
        {buttons}
      </ModalFooter>
    </Modal>
  );
}

export function SecretDialog({ secret, help, ...props }: Props & { secret: string; help: string }) {
  return (
    <ResultDialog {...props}>
      <p>{help}</p>
      <p>
        <Command line={secret} />
      </p>
    </ResultDialog>
  );
}

interface QueryProps<T> extends Props {
  /** Runs when the dialog opens, and at each refresh. */
  query: () => Promise<T>;
  children: (result: T) => ReactNode;
}

export function QueryDialog<T>({ query, children, ...props }: QueryProps<T>) {
  const catalog = useCatalog();
  // A new object starts the query again. A new `query` does not, because each render of the caller creates one.
  const [run, setRun] = useState({ query });
  const [outcome, setOutcome] = useState<{ run: object; result?: T; error?: Error } | null>(null);
  useEffect(() => {
    run.query().then(
      (result) => setOutcome({ run, result }),
      (error: unknown) => setOutcome({ run, error: error as Error }),
    );
  }, [run]);
  const isRunning = outcome?.run !== run;
  const refreshButton = (
    <Button variant="secondary" isAriaDisabled={isRunning} onClick={() => setRun({ query })}>
      {catalog.admin.refresh}
    </Button>
  );
  return (
    <ResultDialog {...props} buttons={refreshButton}>
      {isRunning && <p role="status">{catalog.admin.waiting}</p>}
      {!isRunning && outcome.error && <ErrorText error={outcome.error} />}
      {!isRunning && outcome.result !== undefined && children(outcome.result)}
    </ResultDialog>
  );
}
