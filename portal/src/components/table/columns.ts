// The definition of a table's columns.

import type { ReactNode } from "react";

/** The result of a condition such as `isAdmin && …`. */
export type Optional<T> = T | false | null | undefined;
export type CellValue = Optional<string | number>;

export const isPresent = <T>(value: Optional<T>): value is T => value !== false && value !== null && value !== undefined && value !== "";

export interface Column<T> {
  title: string;
  /** Identifies the column in every language. In a list that the server pages, it is the server's sort key. */
  key?: string;
  /** What is shown, sorted, searched and filtered. */
  value?: (row: T) => CellValue;
  /** Shown instead of the value. It must not call hooks. */
  cell?: (row: T) => ReactNode;
  href?: (row: T) => Optional<string>;
  /** A `time` is in milliseconds or RFC 3339. */
  format?: "number" | "bytes" | "mib" | "percent" | "time";
  /** `true` offers the values that the rows have. */
  filter?: boolean | readonly (readonly [value: string, label: string])[];
  /** The server's query parameter for the filter, if it is not `key`. */
  filterKey?: string;
  /** Off until the user chooses the column. */
  isHidden?: boolean;
  /** Omitted if the table does not fit, unless the user has chosen the column. */
  isSecondary?: boolean;
  noWrap?: boolean;
}

export const columnId = <T>({ key, title }: Column<T>) => key ?? title;
export const filterId = <T>(column: Column<T>) => column.filterKey ?? columnId(column);

export function valueOf<T>(column: Column<T> | undefined, row: T): string | number | null {
  const value = column?.value?.(row);
  if (!isPresent(value)) return null;
  return column?.format === "time" && typeof value === "string" ? Date.parse(value) : value;
}

export const textOf = <T>(column: Column<T> | undefined, row: T) => String(valueOf(column, row) ?? "");

/** The CSS classes of a column's header and cells. */
export function classOf<T>({ key, format, noWrap, isSecondary }: Column<T>, index: number): string {
  const isNumeric = format !== undefined && format !== "time";
  const classes = [index === 0 && "col-name", key && `col-${key}`, isNumeric && "numeric", (format ?? noWrap) && "no-wrap"];
  return [...new Set(classes), isSecondary && "secondary"].filter(Boolean).join(" ");
}
