// Shared storage dialogs: a button or menu opens a dialog, which dry-runs its request before sending it.

import { type ReactNode, useState } from "react";
import { read, type WriteRequest, lastWriteSeq } from "../api.ts";
import type { Availability } from "../actions/actions.ts";
import { ActionButton } from "../actions/action-button.tsx";
import { type ActionItem, ActionMenuItems, ActionMenu } from "../actions/menu.tsx";
import { WriteDialog } from "../actions/write-dialog.tsx";
import { pointInTime } from "../point-in-time.ts";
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

interface ButtonProps extends RowAction {
  may?: Availability | undefined;
  variant?: "link" | "primary" | "secondary";
}

export function DialogButton({ text, dialog, may, refused, variant = "link" }: ButtonProps) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <ActionButton may={may} refused={refused} variant={variant} isInline={variant === "link"} onClick={() => setOpen(true)}>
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

const JOB_REFRESH_DELAY_MS = 800;

/** Most jobs finish immediately and change no row, so the stream would report them seconds later. */
function refreshAfterJob({ seq }: { seq: number }): void {
  const refresh = async () => lastWriteSeq.set(Math.max(seq, (await read<{ applied_seq: number }>("/v1/jobs")).applied_seq));
  setTimeout(() => void refresh().catch(() => undefined), JOB_REFRESH_DELAY_MS);
}

export function RequestDialog({ loses, children, ...dialogProps }: Props) {
  return (
    <WriteDialog {...dialogProps} isLossy={loses !== undefined} done={refreshAfterJob}>
      {loses && <p>{loses}</p>}
      {children}
    </WriteDialog>
  );
}
