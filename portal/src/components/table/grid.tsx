// The headers and rows of one page of a table.

import { Table, Tbody, Th, Thead, Tr } from "@patternfly/react-table/dist/esm/components/Table";
import { useRef } from "react";
import { useCatalog } from "../../i18n/index.ts";
import { useArrowKeys } from "../arrow-keys.ts";
import type { useSelection } from "../selection.ts";
import { useStableOrder } from "../stable-order.ts";
import { classOf, type Column, columnId } from "./columns.ts";
import { useResponsiveLayout } from "./fit.ts";
import type { ListQuery } from "./list-query.ts";
import type { PinRow } from "./pinned-row.ts";
import { hasControls, Row, type RowRenderers } from "./row.tsx";

export interface GridOptions<T> extends RowRenderers<T> {
  label: string;
  /**
   * For live data: rows keep their positions while the pointer or the focus is in the table. Returns a row that has
   * left the page meanwhile, unless it was deleted.
   */
  findRow?: ((key: string) => T | undefined) | undefined;
}

interface Props<T> extends GridOptions<T> {
  rows: readonly { id: string; row: T }[];
  pin: PinRow<T>;
  columns: readonly Column<T>[];
  nameOf: (row: T) => string;
  /** The query that produced `rows`. */
  query: ListQuery;
  isSortable: (column: Column<T>) => boolean;
  sortBy: (sort: string) => void;
  selection: ReturnType<typeof useSelection> | null;
}

export function Grid<T>({ label, findRow, rows, columns, nameOf, query, isSortable, sortBy, selection, ...parts }: Props<T>) {
  const catalog = useCatalog();
  const frame = useRef<HTMLDivElement>(null);
  useResponsiveLayout(frame, columns.length);
  const onArrowKey = useArrowKeys();
  const rowsById = new Map(rows.map(({ id, row }) => [id, row]));
  const stableIds = useStableOrder(findRow ? rows : [], JSON.stringify(query), frame);
  const displayedRows = findRow ? stableIds.map((id) => ({ id, row: rowsById.get(id) ?? findRow(id) })) : rows;
  const columnCount = columns.length + Number(selection !== null) + Number(hasControls(parts));
  const sortState = {
    index: columns.findIndex((column) => columnId(column) === query.sort.replace(/^-/, "")),
    direction: query.sort.startsWith("-") ? ("desc" as const) : ("asc" as const),
  };
  const sortOf = (id: string, columnIndex: number) => ({
    columnIndex,
    sortBy: sortState,
    onSort: () => sortBy(query.sort === id ? `-${id}` : id),
  });
  return (
    <div ref={frame} className="table-frame" onKeyDown={onArrowKey}>
      <Table variant="compact" role="table" aria-label={label} gridBreakPoint="">
        <Thead>
          <Tr data-sort-label={catalog.table.sortBy}>
            {selection && (
              <td className="row-select">
                <input
                  type="checkbox"
                  aria-label={catalog.actions.chooseAll}
                  checked={selection.selected.size === rowsById.size}
                  onChange={(event) => selection.select([...rowsById.keys()], event.target.checked)}
                />
              </td>
            )}
            {columns.map((column, index) => (
              <Th
                key={columnId(column)}
                className={classOf(column, index)}
                {...(isSortable(column) && { sort: sortOf(columnId(column), index) })}
              >
                {column.title}
              </Th>
            ))}
            {hasControls(parts) && <Th className="row-controls" screenReaderText={catalog.actions.actions} />}
          </Tr>
        </Thead>
        {displayedRows.map(({ id, row }) =>
          row === undefined ? (
            <Tbody key={id} className="gone">
              <Tr>
                <td colSpan={columnCount}>{catalog.deleted}</td>
              </Tr>
            </Tbody>
          ) : (
            <Row
              key={id}
              {...parts}
              row={row}
              id={id}
              name={nameOf(row)}
              columns={columns}
              columnCount={columnCount}
              isSelected={selection?.selected.has(id) === true}
              isSelectable={rowsById.has(id)}
              select={selection?.select}
            />
          ),
        )}
      </Table>
    </div>
  );
}
