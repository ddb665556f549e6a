// Freezes the row order while a table is hovered or focused, so that the user does not click the wrong row.

import { type RefObject, useEffect, useState } from "react";

/**
 * Returns the IDs of `rows` in display order for the table inside `container`. `queryKey` identifies the search and sort
 * order; changing it reorders immediately. While the order is frozen, new rows are appended and removed rows keep their
 * position.
 */
export function useStableOrder<Id>(rows: readonly { id: Id }[], queryKey: string, container: RefObject<HTMLElement | null>): readonly Id[] {
  const isOrderFrozen = useIsHoveredOrFocused(container);
  const currentIds = rows.map((row) => row.id);
  const [displayed, setDisplayed] = useState({ ids: currentIds, queryKey });
  const ids = isOrderFrozen && displayed.queryKey === queryKey ? [...new Set([...displayed.ids, ...currentIds])] : currentIds;
  const isSame =
    displayed.queryKey === queryKey && ids.length === displayed.ids.length && ids.every((id, index) => id === displayed.ids[index]);
  if (!isSame) setDisplayed({ ids, queryKey });
  return isSame ? displayed.ids : ids;
}

function useIsHoveredOrFocused(container: RefObject<HTMLElement | null>): boolean {
  const [isHovered, setHovered] = useState(false);
  const [isFocused, setFocused] = useState(false);
  useEffect(() => {
    const element = container.current;
    if (!element) return undefined;
    const controller = new AbortController();
    const { signal } = controller;
    element.addEventListener("pointerenter", () => setHovered(true), { signal });
    element.addEventListener("pointerleave", () => setHovered(false), { signal });
    element.addEventListener("focusin", () => setFocused(true), { signal });
    element.addEventListener("focusout", () => setFocused(false), { signal });
    return () => controller.abort();
  }, [container]);
  return isHovered || isFocused;
}
