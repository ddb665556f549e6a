// One row of a table, with its notice and details. Cells are plain elements, because PatternFly's `Td` measures itself
// and so forces a layout.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import CollapseIcon from "@patternfly/react-icons/dist/esm/icons/angle-up-icon";
import ExpandIcon from "@patternfly/react-icons/dist/esm/icons/angle-down-icon";
import { Tbody, Tr } from "@patternfly/react-table/dist/esm/components/Table";
import { memo, type ReactNode, useCallback, useState } from "react";
import { Link } from "wouter";
import { type Format, useFormat } from "../../format.ts";
import { useCatalog } from "../../i18n/index.ts";
import { type RowAction, RowMenu } from "../../storage/dialogs.tsx";
import { classOf, type Column, columnId, isPresent, type Optional, valueOf } from "./columns.ts";
import { type PinRow, RowPinContext } from "./pinned-row.ts";

export interface RowRenderers<T> {
  /** The items of the row's menu. */
  actions?: ((row: T) => Optional<readonly Optional<RowAction>[]>) | undefined;
  /** Buttons before the menu. */
  controls?: ((row: T) => ReactNode) | undefined;
  /** Shown below the row while it is expanded. */
  details?: ((row: T) => ReactNode) | undefined;
  /** Always shown below the row. */
  notice?: ((row: T) => ReactNode) | undefined;
}

export const hasControls = <T,>({ actions, controls, details }: RowRenderers<T>) => (actions ?? controls ?? details) !== undefined;

interface Props<T> extends RowRenderers<T> {
  row: T;
  id: string;
  name: string;
  pin: PinRow<T>;
  columns: readonly Column<T>[];
  /** The number of cells, including those of the checkbox and the controls. */
  columnCount: number;
  isSelected: boolean;
  isSelectable: boolean;
  /** Set if the table has checkboxes. */
  select: ((ids: readonly string[], isSelected: boolean) => void) | undefined;
}

function TableRow<T>({ row, id, name, pin, columns, columnCount, isSelected, isSelectable, select, ...parts }: Props<T>) {
  const catalog = useCatalog();
  const format = useFormat();
  const [isExpanded, setExpanded] = useState(false);
  const declaredActions = parts.actions?.(row);
  const actions = isPresent(declaredActions) ? declaredActions.filter(isPresent) : [];
  const [details, notice] = [parts.details?.(row), parts.notice?.(row)];
  const pinThisRow = useCallback(() => pin({ id, row }), [pin, id, row]);
  const body = (
    <Tbody data-row={name}>
      <Tr className="cells">
        {select && (
          <td className="row-select">
            <input
              type="checkbox"
              aria-label={catalog.actions.choose(name)}
              checked={isSelected}
              disabled={!isSelectable}
              onChange={(event) => select([id], event.target.checked)}
            />
          </td>
        )}
        {columns.map((column, index) => (
          <td key={columnId(column)} className={classOf(column, index)} data-label={column.title}>
            {contentOf(column, row, format)}
          </td>
        ))}
        {hasControls(parts) && (
          <td className="row-controls">
            <div>
              {parts.controls?.(row)}
              {isPresent(details) && (
                <Button
                  variant="plain"
                  size="sm"
                  icon={isExpanded ? <CollapseIcon /> : <ExpandIcon />}
                  aria-label={catalog.table.detailsOf(name)}
                  aria-expanded={isExpanded}
                  onClick={() => setExpanded(!isExpanded)}
                />
              )}
              {actions.length > 0 && <RowMenu name={name} rowActions={actions} />}
            </div>
          </td>
        )}
      </Tr>
      {isPresent(notice) && (
        <Tr className="notice">
          <td colSpan={columnCount}>{notice}</td>
        </Tr>
      )}
      {isExpanded && isPresent(details) && (
        <Tr className="row-details">
          <td colSpan={columnCount}>{details}</td>
        </Tr>
      )}
    </Tbody>
  );
  return <RowPinContext value={pinThisRow}>{body}</RowPinContext>;
}

/** In a live list with memoized columns, a commit renders only the rows that it changes. */
export const Row = memo(TableRow) as typeof TableRow;

function contentOf<T>(column: Column<T>, row: T, format: Format): ReactNode {
  const content = column.cell ? column.cell(row) : formatCell(valueOf(column, row), column.format, format);
  const href = column.href?.(row);
  return href && isPresent(content) ? <Link href={href}>{content}</Link> : content;
}

function formatCell(value: string | number | null, kind: Column<unknown>["format"], format: Format): ReactNode {
  if (typeof value !== "number" || kind === undefined) return value;
  if (kind === "percent") return `${format.number(value)} %`;
  if (kind !== "time") return format[kind](value);
  return (
    <time dateTime={new Date(value).toISOString()} title={format.fullDateTime(value)}>
      {format.shortDateTime(value)}
    </time>
  );
}
