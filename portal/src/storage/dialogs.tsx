// A button and a row menu that open dialogs.

import { type ReactNode, useState } from "react";
import type { Availability } from "../actions/actions.ts";
import { ActionButton } from "../actions/action-button.tsx";
import { type ActionItem, ActionMenuItems, ActionMenu } from "../actions/menu.tsx";
import { pointInTime } from "../point-in-time.ts";
import { useCatalog } from "../i18n/index.ts";

export interface DialogBaseProps {
  title: string;
  submitLabel: string;
  close: () => void;
}

export interface RowAction {
  text: string;
  /** Disables the menu item, with this reason. */
  disabledReason?: ActionItem["disabledReason"];
  dialog: (dialogProps: DialogBaseProps) => ReactNode;
}

interface ButtonProps extends RowAction {
  availability?: Availability | undefined;
  variant?: "link" | "primary" | "secondary";
}

export function DialogButton({ text, dialog, availability, disabledReason, variant = "link" }: ButtonProps) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <ActionButton
        availability={availability}
        disabledReason={disabledReason}
        variant={variant}
        isInline={variant === "link"}
        onClick={() => setOpen(true)}
      >
        {text}
      </ActionButton>
      {isOpen && dialog({ title: text, submitLabel: text, close: () => setOpen(false) })}
    </>
  );
}

export function RowMenu({ name, rowActions }: { name: string; rowActions: RowAction[] }) {
  const catalog = useCatalog();
  const [rowAction, setRowAction] = useState<RowAction | null>(null);
  if (pointInTime !== null) return null;
  const menuItems = rowActions.map((it) => ({
    id: it.text,
    text: it.text,
    disabledReason: it.disabledReason,
    onSelect: () => setRowAction(it),
  }));
  return (
    <div>
      <ActionMenu label={catalog.actions.moreFor(name)}>{(close) => <ActionMenuItems items={menuItems} close={close} />}</ActionMenu>
      {rowAction?.dialog({ title: `${rowAction.text}: ${name}`, submitLabel: rowAction.text, close: () => setRowAction(null) })}
    </div>
  );
}
