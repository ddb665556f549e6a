// A row renders its own dialogs, so it stays in the table while one is open, even after it has left the list.

import { createContext, useCallback, useContext, useLayoutEffect, useState } from "react";

interface KeyedRow<T> {
  id: string;
  row: T;
}

/** Returns the function that unpins the row. */
export type PinRow<T> = (row: KeyedRow<T>) => () => void;

/** Pins the enclosing row. */
export const RowPinContext = createContext<(() => () => void) | null>(null);

/** For a dialog. It has no effect outside a table. */
export function useRowPin(): void {
  const pin = useContext(RowPinContext);
  useLayoutEffect(() => pin?.(), [pin]);
}

/** Returns `rows`, followed by the pinned row if they lack it. */
export function usePinnedRow<T>(rows: readonly KeyedRow<T>[]): [rows: readonly KeyedRow<T>[], pin: PinRow<T>] {
  // Dialogs are modal, so several pins are those of nested dialogs in the same row.
  const [[pinned], setPins] = useState<readonly KeyedRow<T>[]>([]);
  const pin = useCallback((row: KeyedRow<T>) => {
    setPins((pins) => [...pins, row]);
    return () => setPins((pins) => pins.filter((it) => it !== row));
  }, []);
  return [pinned && !rows.some(({ id }) => id === pinned.id) ? [...rows, pinned] : rows, pin];
}
