// The table of every list. A page declares its columns and actions, and gets sorting, search, filters, a column
// chooser, paging and bulk actions.

import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import { type ReactNode, useMemo, useRef, useState } from "react";
import { useCatalog } from "../../i18n/index.ts";
import { pointInTime } from "../../point-in-time.ts";
import { SEARCH_ID } from "../../shell/shortcuts.ts";
import { TextWithCommands } from "../command.tsx";
import { RequestError } from "../request-error.tsx";
import { useSelection } from "../selection.ts";
import { type BulkAction, BulkActions } from "./bulk.tsx";
import { ColumnChooser, useColumnChoice } from "./column-chooser.tsx";
import { type Column, columnId, filterId, isPresent, type Optional, textOf } from "./columns.ts";
import { Grid, type GridOptions } from "./grid.tsx";
import { changeQuery, firstPage, isFiltered, type ListQuery, PAGE_SIZE, pageOf } from "./list-query.ts";
import { Pager } from "./pager.tsx";
import { usePinnedRow } from "./pinned-row.ts";
import type { ServerList } from "./server-list.ts";
import { ValueFilter } from "./value-filter.tsx";

export type { BulkAction, Column };

/** A list of up to this many rows needs no search or filters. */
const MAX_ROWS_WITHOUT_SEARCH = 10;
const NO_ROWS: readonly never[] = [];

interface FetchedList<T> {
  value: readonly T[] | null;
  error: Error | null;
}

export interface DataTableProps<T> extends GridOptions<T> {
  /** Identifies the stored choice of columns. */
  id: string;
  /** `null` and `undefined` mean that the list is loading. */
  rows: readonly T[] | FetchedList<T> | ServerList<T> | null | undefined;
  /** The first column names the row. */
  columns: readonly Optional<Column<T>>[];
  /** Shown instead of a table without rows. */
  empty?: ReactNode;
  /** The default is the row's `id`, its `name`, or its first column. */
  keyOf?: (row: T) => string | number;
  nameOf?: (row: T) => string;
  /** The initial order: `KEY` or `-KEY` of a column, or `none` for the order of `rows`. The default is the first column. */
  sort?: string;
  /** For a page that stores the order itself, and passes it as `sort`. */
  onSort?: (sort: string) => void;
  bulk?: Optional<readonly Optional<BulkAction<T>>[]>;
  /** Makes the search box the page's own: it is shown for a short list too, and has the keyboard shortcut. */
  searchLabel?: string;
  /** Searchable text that is in no column. */
  searchText?: (row: T) => string;
  /** For a page that evaluates the search itself. `applied` is the search that produced `rows`. */
  search?: { typed: string; applied: string; change: (search: string) => void };
  toolbar?: ReactNode;
  /** Has no effect on a list that the server pages. */
  pageSize?: number;
}

/** Returns the current page of the list, from the server or computed here. */
function useList<T>({ rows, sort, onSort, search, searchText, pageSize = PAGE_SIZE }: DataTableProps<T>, columns: readonly Column<T>[]) {
  const { value, error } = rows && "error" in rows ? rows : { value: rows ?? null, error: null };
  const serverList = rows && "change" in rows ? rows : null;
  const [localQuery, setLocalQuery] = useState(firstPage(""));
  if (search && search.applied !== localQuery.search) setLocalQuery(changeQuery(localQuery, { search: search.applied }));
  const sortKey = (onSort ? "" : localQuery.sort) || (sort ?? (columns[0] ? columnId(columns[0]) : ""));
  const hasExternalSearch = search !== undefined;
  const allRows = serverList ? NO_ROWS : (value ?? NO_ROWS);
  const page = useMemo(
    () => pageOf(allRows, columns, { ...localQuery, sort: sortKey, ...(hasExternalSearch && { search: "" }) }, { pageSize, searchText }),
    [allRows, columns, localQuery, sortKey, hasExternalSearch, pageSize, searchText],
  );
  const listState = { all: allRows, error, isLoaded: value !== null, isServerSide: serverList !== null };
  if (serverList) return { ...serverList, ...listState, rows: value ?? NO_ROWS, page: serverList.query.page, pageSize: PAGE_SIZE };
  const change = (change: Partial<ListQuery>) => {
    setLocalQuery(changeQuery(localQuery, change));
    if (change.sort !== undefined) onSort?.(change.sort);
  };
  return { ...listState, ...page, pageSize, query: { ...localQuery, sort: sortKey }, change };
}

export function DataTable<T>(props: DataTableProps<T>) {
  const catalog = useCatalog();
  const { id, label, columns: declared, empty = catalog.none, bulk, search, searchLabel, toolbar } = props;
  const columns = useMemo(() => declared.filter(isPresent), [declared]);
  const columnChoice = useColumnChoice(id, columns);
  const list = useList(props, columns);
  const { query, change } = list;
  const container = useRef<HTMLDivElement>(null);

  const nameOf = props.nameOf ?? ((row: T) => textOf(columns[0], row));
  const keyOf = props.keyOf ?? ((row: T) => (row as { id?: string | number }).id ?? (row as { name?: string }).name ?? nameOf(row));
  const [rows, pin] = usePinnedRow(list.rows.map((row) => ({ id: String(keyOf(row)), row })));
  const selection = useSelection(rows.map((it) => it.id));
  // A historical view is read-only.
  const bulkActions = bulk && pointInTime === null ? bulk.filter(isPresent) : [];

  // Once shown, the search box stays, so that it keeps the focus while the user clears it.
  const [hasSearch, setHasSearch] = useState(false);
  if (!hasSearch && (list.total > (searchLabel === undefined ? MAX_ROWS_WITHOUT_SEARCH : 0) || search)) setHasSearch(true);
  const hasChooser = rows.length > 0 && (columnChoice.shown.length < columns.length || (hasSearch && columns.length > 2));
  const setSearch = search?.change ?? ((search: string) => change({ search }));
  const placeholder = isFiltered(query) && !search ? catalog.nothingFound : empty;
  const turnPage = (page: number) => {
    change({ page });
    container.current?.scrollIntoView();
  };
  return (
    <div ref={container} className="data-table" data-table={id}>
      {(hasSearch || hasChooser || isPresent(toolbar)) && (
        <div className="search">
          {hasSearch && (
            <SearchInput
              {...(searchLabel !== undefined && { searchInputId: SEARCH_ID })}
              aria-label={searchLabel ?? catalog.table.searchIn(label)}
              placeholder={searchLabel ?? catalog.table.search}
              value={search?.typed ?? query.search}
              onChange={(_, value) => setSearch(value)}
              onClear={() => setSearch("")}
              resetButtonLabel={catalog.clear}
            />
          )}
          {hasSearch &&
            columns.map((column) => (
              <ValueFilter
                key={columnId(column)}
                column={column}
                rows={list.all}
                value={query.filters[filterId(column)] ?? ""}
                change={(value) => change({ filters: { ...query.filters, [filterId(column)]: value } })}
              />
            ))}
          {toolbar}
          {hasChooser && <ColumnChooser {...columnChoice} />}
        </div>
      )}
      {list.error && <RequestError error={list.error} />}
      <BulkActions
        actions={bulkActions}
        selected={rows.filter((it) => selection.selected.has(it.id)).map((it) => it.row)}
        nameOf={nameOf}
        clear={selection.clear}
      />
      {rows.length > 0 ? (
        <Grid
          label={label}
          rows={rows}
          pin={pin}
          columns={columnChoice.shown}
          nameOf={nameOf}
          query={query}
          isSortable={(column) => (list.isServerSide ? column.key : column.value) !== undefined}
          sortBy={(sort) => change({ sort })}
          selection={bulkActions.length > 0 ? selection : null}
          actions={props.actions}
          controls={props.controls}
          details={props.details}
          notice={props.notice}
          findRow={props.findRow}
        />
      ) : (
        !list.error &&
        (list.isLoaded || empty !== null) && <Placeholder>{list.isLoaded ? placeholder : catalog.actions.loadingText}</Placeholder>
      )}
      <Pager page={list.page} pageSize={list.pageSize} total={list.total} onPageChange={turnPage} />
    </div>
  );
}

function Placeholder({ children }: { children: ReactNode }) {
  if (typeof children !== "string") return children;
  return (
    <p className="aside">
      <TextWithCommands text={children} />
    </p>
  );
}
