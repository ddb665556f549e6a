// A table of objects that admins change. Other users see the same actions, with the reason why they are blocked.

import type { ComponentProps, ReactNode } from "react";
import { useDenial } from "../actions/action-button.tsx";
import { write, type WriteRequest } from "../api.ts";
import { Section } from "../components/page.tsx";
import { isPresent, type Optional } from "../components/table/columns.ts";
import { type BulkAction, DataTable, type DataTableProps } from "../components/table/data-table.tsx";
import type { Availability } from "../actions/actions.ts";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps, RowAction } from "../storage/dialogs.tsx";
import { FormDialog } from "../components/form-dialog.tsx";

/** Keeps the next section of a page within reach. */
const SECTION_PAGE_SIZE = 20;

export interface AdminAction extends RowAction {
  /** Overrides `availability` of the table. */
  availability?: Availability | undefined;
}

/** Describes both the last item of a row's menu and the bulk action. */
export interface Deletion<T> {
  /** The default is Delete. */
  text?: string;
  /** A warning that depends on the row rules out the bulk action. */
  warning: string | ((row: T) => string);
  request: (row: T) => WriteRequest;
  /** The equivalent CLI command. */
  command?: (row: T) => string;
  disabledReason?: (row: T) => string | false;
}

interface Props<T> extends Omit<DataTableProps<T>, "actions" | "bulk"> {
  /** If omitted, the site admin role is required. */
  availability?: Availability | undefined;
  /** The dialog of the first menu item, Edit. */
  edit?: (row: T, dialogProps: DialogBaseProps) => ReactNode;
  actions?: (row: T) => readonly Optional<AdminAction>[];
  deletion?: Deletion<T>;
  bulk?: readonly Optional<BulkAction<T>>[];
}

export function AdminTable<T>({ availability, edit, actions, deletion, bulk = [], ...table }: Props<T>) {
  const catalog = useCatalog();
  const denialOf = useDenial();
  const deleteLabel = deletion?.text ?? catalog.actions.vm.delete;
  const actionsOf = (row: T) => {
    const rowActions: Optional<AdminAction>[] = [
      edit && { text: catalog.actions.change, dialog: (props) => edit(row, props) },
      ...(actions?.(row) ?? []),
      deletion && {
        text: deleteLabel,
        disabledReason: deletion.disabledReason?.(row),
        dialog: (props) => <DeletionDialog {...props} deletion={deletion} row={row} />,
      },
    ];
    return rowActions
      .filter(isPresent)
      .map((action): RowAction => ({ ...action, disabledReason: denialOf(action.availability ?? availability) ?? action.disabledReason }));
  };
  const bulkDelete = typeof deletion?.warning === "string" && {
    text: deleteLabel,
    warning: deletion.warning,
    run: (row: T) => write(deletion.request(row)),
  };
  return (
    <DataTable {...table} actions={(edit ?? actions ?? deletion) && actionsOf} bulk={!denialOf(availability) && [...bulk, bulkDelete]} />
  );
}

/** A section that has only a table, whose label is its title. */
export function TableSection<T>({ headerActions, ...table }: Props<T> & { headerActions?: ReactNode }) {
  return (
    <Section title={table.label} headerActions={headerActions}>
      <AdminTable pageSize={SECTION_PAGE_SIZE} {...table} />
    </Section>
  );
}

function DeletionDialog<T>({
  deletion: { warning, request, command },
  row,
  ...dialogProps
}: DialogBaseProps & { deletion: Deletion<T>; row: T }) {
  return (
    <FormDialog {...dialogProps} isDestructive request={request(row)} {...(command && { command: command(row) })}>
      <p>{typeof warning === "string" ? warning : warning(row)}</p>
    </FormDialog>
  );
}

/** An action whose dialog only explains its request. */
export function confirmedAction(
  text: string,
  help: string,
  request: WriteRequest,
  options: Partial<ComponentProps<typeof FormDialog>> = {},
): RowAction {
  return {
    text,
    dialog: (props) => (
      <FormDialog {...props} request={request} {...options}>
        <p>{help}</p>
      </FormDialog>
    ),
  };
}
