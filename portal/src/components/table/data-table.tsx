// The table of every list. A page declares its columns and actions, and gets sorting, search, filters, a column
// chooser, paging and bulk actions.

import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import { type ReactNode, useMemo, useRef, useState } from "react";
import { useCatalog } from "../../i18n/index.ts";
import { pointInTime } from "../../point-in-time.ts";
import { SEARCH_ID } from "../../shell/shortcuts.ts";
import { Sentence } from "../command.tsx";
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
const SHORT_LIST = 10;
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
  const server = rows && "change" in rows ? rows : null;
  const [own, setOwn] = useState(firstPage(""));
  if (search && search.applied !== own.search) setOwn(changeQuery(own, { search: search.applied }));
  const order = (onSort ? "" : own.sort) || (sort ?? (columns[0] ? columnId(columns[0]) : ""));
  const isSearched = search !== undefined;
  const all = server ? NO_ROWS : (value ?? NO_ROWS);
  const page = useMemo(
    () => pageOf(all, columns, { ...own, sort: order, ...(isSearched && { search: "" }) }, { pageSize, searchText }),
    [all, columns, own, order, isSearched, pageSize, searchText],
  );
  const common = { all, error, isLoaded: value !== null, isAtServer: server !== null };
  if (server) return { ...server, ...common, rows: value ?? NO_ROWS, page: server.query.page, pageSize: PAGE_SIZE };
  const change = (change: Partial<ListQuery>) => {
    setOwn(changeQuery(own, change));
    if (change.sort !== undefined) onSort?.(change.sort);
  };
  return { ...common, ...page, pageSize, query: { ...own, sort: order }, change };
}

export function DataTable<T>(props: DataTableProps<T>) {
  const catalog = useCatalog();
  const { id, label, columns: declared, empty = catalog.none, bulk, search, searchLabel, toolbar } = props;
  const columns = useMemo(() => declared.filter(isPresent), [declared]);
  const choice = useColumnChoice(id, columns);
  const list = useList(props, columns);
  const { query, change } = list;
  const top = useRef<HTMLDivElement>(null);

  const nameOf = props.nameOf ?? ((row: T) => textOf(columns[0], row));
  const keyOf = props.keyOf ?? ((row: T) => (row as { id?: string | number }).id ?? (row as { name?: string }).name ?? nameOf(row));
  const [rows, pin] = usePinnedRow(list.rows.map((row) => ({ id: String(keyOf(row)), row })));
  const selection = useSelection(rows.map((it) => it.id));
  // A historical view is read-only.
  const bulkActions = bulk && pointInTime === null ? bulk.filter(isPresent) : [];

  // Once shown, the search box stays, so that it keeps the focus while the user clears it.
  const [hasSearch, setHasSearch] = useState(false);
  if (!hasSearch && (list.total > (searchLabel === undefined ? SHORT_LIST : 0) || search)) setHasSearch(true);
  const hasChooser = rows.length > 0 && (choice.shown.length < columns.length || (hasSearch && columns.length > 2));
  const setSearch = search?.change ?? ((search: string) => change({ search }));
  const placeholder = isFiltered(query) && !search ? catalog.nothingFound : empty;
  const turnPage = (page: number) => {
    change({ page });
    top.current?.scrollIntoView();
  };
  return (
    <div ref={top} className="data-table" data-table={id}>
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
          {hasChooser && <ColumnChooser {...choice} />}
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
          columns={choice.shown}
          nameOf={nameOf}
          query={query}
          isSortable={(column) => (list.isAtServer ? column.key : column.value) !== undefined}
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
      <Pager page={list.page} pageSize={list.pageSize} total={list.total} go={turnPage} />
    </div>
  );
}

function Placeholder({ children }: { children: ReactNode }) {
  if (typeof children !== "string") return children;
  return (
    <p className="aside">
      <Sentence text={children} />
    </p>
  );
}
