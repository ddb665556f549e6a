// The buttons and the menu of the host page.

import { type ReactNode, useState } from "react";
import { HostButtons } from "../actions/host-actions.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { HostRow } from "../rows.ts";
import { useSession } from "../session.ts";
import type { RowAction } from "../storage/dialogs.tsx";
import type { HostView } from "../views.ts";
import { EditHostDialog } from "./edit.tsx";
import { LogDialog, LogLevelDialog } from "./log.tsx";
import { PowerDialog } from "./power.tsx";

export function HostMenu({ row, view, children }: { row: HostRow; view: HostView | null; children: ReactNode }) {
  const catalog = useCatalog();
  const texts = catalog.hostAdmin;
  const { purpose } = useSession();
  const [openAction, setOpenAction] = useState<RowAction | null>(null);
  const actionsOf = (host: HostView): RowAction[] => [
    { text: catalog.actions.change, dialog: (props) => <EditHostDialog {...props} host={host} /> },
    { text: texts.showLog, dialog: (props) => <LogDialog {...props} host={host} /> },
    { text: texts.setLogLevel, dialog: (props) => <LogLevelDialog {...props} host={host} /> },
    { text: texts.powerOn, dialog: (props) => <PowerDialog {...props} host={host} action="on" /> },
    { text: texts.powerOff, dialog: (props) => <PowerDialog {...props} host={host} action="off" /> },
  ];
  const actions = view ? actionsOf(view) : [];
  const disabledReason = purpose === "admin" ? undefined : catalog.actions.forbidden[purpose];
  return (
    <>
      <HostButtons
        row={row}
        extraItems={actions.map((it) => ({ id: it.text, text: it.text, disabledReason, onSelect: () => setOpenAction(it) }))}
      >
        {children}
      </HostButtons>
      {openAction?.dialog({ title: `${openAction.text}: ${row.name}`, submitLabel: openAction.text, close: () => setOpenAction(null) })}
    </>
  );
}
