// The choice of a table's columns, stored in this browser.

import { MenuToggle } from "@patternfly/react-core/dist/esm/components/MenuToggle";
import { Select, SelectList, SelectOption } from "@patternfly/react-core/dist/esm/components/Select";
import { useMemo, useState } from "react";
import { useCatalog } from "../../i18n/index.ts";
import { type Column, columnId } from "./columns.ts";

const storageKey = (table: string) => `quorate-columns-${table}`;

function storedChoice(table: string): Record<string, unknown> {
  try {
    return { ...(JSON.parse(localStorage.getItem(storageKey(table)) ?? "{}") as object) };
  } catch {
    return {};
  }
}

export interface ColumnChoice<T> {
  all: readonly Column<T>[];
  shown: readonly Column<T>[];
  setVisible: (id: string, isShown: boolean) => void;
}

export function useColumnChoice<T>(table: string, allColumns: readonly Column<T>[]): ColumnChoice<T> {
  const [choice, setChoice] = useState(() => storedChoice(table));
  const visibleColumns = useMemo(
    () =>
      allColumns.flatMap((column, index) => {
        const visibility = index === 0 || choice[columnId(column)];
        if (visibility === true) return [{ ...column, isSecondary: false }];
        return visibility === false || column.isHidden ? [] : [column];
      }),
    [allColumns, choice],
  );
  const setVisible = (id: string, isShown: boolean) => {
    const nextChoice = { ...choice, [id]: isShown };
    setChoice(nextChoice);
    try {
      localStorage.setItem(storageKey(table), JSON.stringify(nextChoice));
    } catch {
      // If browser storage is unavailable, the choice lasts until the user leaves the page.
    }
  };
  return { all: allColumns, shown: visibleColumns, setVisible };
}

/** The first column names the row, so it cannot be hidden. */
export function ColumnChooser<T>({ all, shown, setVisible }: ColumnChoice<T>) {
  const texts = useCatalog().table;
  const [isOpen, setOpen] = useState(false);
  const isShown = (id: string) => shown.some((column) => columnId(column) === id);
  return (
    <Select
      isOpen={isOpen}
      onOpenChange={setOpen}
      onSelect={(_, id) => setVisible(String(id), !isShown(String(id)))}
      popperProps={{ position: "right", preventOverflow: true }}
      toggle={(toggle) => (
        <MenuToggle
          ref={toggle}
          variant="plainText"
          size="sm"
          className="column-chooser"
          isExpanded={isOpen}
          onClick={() => setOpen(!isOpen)}
        >
          {texts.columns}
        </MenuToggle>
      )}
    >
      <SelectList isAriaMultiselectable aria-label={texts.columns}>
        {all.slice(1).map((column) => (
          <SelectOption key={columnId(column)} value={columnId(column)} isSelected={isShown(columnId(column))}>
            {column.title}
          </SelectOption>
        ))}
      </SelectList>
    </Select>
  );
}
