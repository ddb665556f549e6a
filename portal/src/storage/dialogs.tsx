// Shared storage dialogs: a button or menu opens a dialog, which dry-runs its request before sending it.

import { type ReactNode, useState } from "react";
import { read, type WriteRequest, write, lastWriteSeq } from "../api.ts";
import type { Availability } from "../actions/actions.ts";
import { lastCompletedAction } from "../actions/run-action.ts";
import { ActionButton } from "../actions/action-button.tsx";
import { type ActionItem, ActionMenuItems, ActionMenu } from "../actions/menu.tsx";
import { useDryRun } from "../actions/dry-run.tsx";
import { pointInTime } from "../point-in-time.ts";
import { Dialog } from "../components/dialog.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";

export interface DialogBaseProps {
  title: string;
  does: string;
  close: () => void;
}

export interface RowAction {
  text: string;
  /** Disables the menu item, with this reason. */
  refused?: ActionItem["refused"];
  dialog: (dialogProps: DialogBaseProps) => ReactNode;
}

export function DialogButton({ text, dialog, may }: RowAction & { may?: Availability | undefined }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <ActionButton may={may} variant="link" isInline onClick={() => setOpen(true)}>
        {text}
      </ActionButton>
      {isOpen && dialog({ title: text, does: text, close: () => setOpen(false) })}
    </>
  );
}

export function RowMenu({ name, rowActions }: { name: string; rowActions: RowAction[] }) {
  const catalog = useCatalog();
  const [rowAction, setRowAction] = useState<RowAction | null>(null);
  if (pointInTime !== null) return null;
  const offers = rowActions.map((it) => ({ id: it.text, text: it.text, refused: it.refused, choose: () => setRowAction(it) }));
  return (
    <div>
      <ActionMenu label={catalog.actions.moreFor(name)}>{(close) => <ActionMenuItems offers={offers} close={close} />}</ActionMenu>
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
    lastCompletedAction.set(dialogProps.title);
    // Most jobs finish immediately and change no row, so the stream would report them seconds later.
    setTimeout(
      () =>
        void read<{ applied_seq: number }>(`/v1/jobs`).then(
          (it) => lastWriteSeq.set(Math.max(seq, it.applied_seq)),
          () => undefined,
        ),
      800,
    );
  };
  return (
    <Dialog {...dialogProps} isLossy={loses !== undefined} isReady={writeRequest !== null && !error} submit={submit}>
      {loses && <p>{loses}</p>}
      {children}
      {error && <RequestError error={error} />}
    </Dialog>
  );
}
