// Shared storage dialogs: a button or menu opens a dialog, which dry-runs its request before sending it.

import { type ReactNode, useState } from "react";
import { read, type WriteRequest, write, written } from "../api.ts";
import type { Possibility } from "../doing/actions.ts";
import { done } from "../doing/deeds.ts";
import { DoButton } from "../doing/do-button.tsx";
import { OfferItems, OfferMenu } from "../doing/menu.tsx";
import { useDryRun } from "../doing/outlook.tsx";
import { moment } from "../moment.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Field } from "../parts/field.tsx";
import { Refused } from "../parts/refused.tsx";
import { useWords } from "../words/index.ts";

export interface DialogBaseProps {
  title: string;
  does: string;
  close: () => void;
}

interface RowAction {
  text: string;
  dialog: (dialogProps: DialogBaseProps) => ReactNode;
}

export function Opener({ text, dialog, may }: RowAction & { may?: Possibility | undefined }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <DoButton may={may} variant="link" isInline onClick={() => setOpen(true)}>
        {text}
      </DoButton>
      {isOpen && dialog({ title: text, does: text, close: () => setOpen(false) })}
    </>
  );
}

export function RowMenu({ name, rowActions }: { name: string; rowActions: RowAction[] }) {
  const words = useWords();
  const [rowAction, setRowAction] = useState<RowAction | null>(null);
  if (moment !== null) return null;
  const offers = rowActions.map((it) => ({ id: it.text, text: it.text, choose: () => setRowAction(it) }));
  return (
    <div>
      <OfferMenu label={words.doing.moreFor(name)}>{(close) => <OfferItems offers={offers} close={close} />}</OfferMenu>
      {rowAction?.dialog({ title: `${rowAction.text}: ${name}`, does: rowAction.text, close: () => setRowAction(null) })}
    </div>
  );
}

interface Props extends DialogBaseProps {
  writeRequest: WriteRequest | null;
  loses?: string;
  children?: ReactNode;
}

export function RequestDialog({ writeRequest, loses, children, ...dialogProps }: Props) {
  const { error } = useDryRun(writeRequest);
  const submit = async () => {
    if (!writeRequest) return;
    const { seq } = await write(writeRequest);
    done.set(dialogProps.title);
    // Most jobs finish immediately and change no row, so the stream would report them seconds later.
    setTimeout(
      () =>
        void read<{ applied_seq: number }>(`/v1/jobs`).then(
          (it) => written.set(Math.max(seq, it.applied_seq)),
          () => undefined,
        ),
      800,
    );
  };
  return (
    <Dialog {...dialogProps} isLossy={loses !== undefined} isReady={writeRequest !== null && !error} submit={submit}>
      {loses && <p>{loses}</p>}
      {children}
      {error && <Refused error={error} />}
    </Dialog>
  );
}

export function NameDialog({ path, from, ...dialogProps }: DialogBaseProps & { path: string; from?: object }) {
  const words = useWords();
  const [name, setName] = useState("");
  return (
    <RequestDialog {...dialogProps} writeRequest={name ? { method: "POST", path, body: { name, from } } : null}>
      <Field label={words.columns.name} value={name} change={setName} autoFocus />
    </RequestDialog>
  );
}
