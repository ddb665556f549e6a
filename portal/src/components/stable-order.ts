// Freezes the row order while a table is hovered or focused, so that the user does not click the wrong row.

import { type RefObject, useEffect, useState } from "react";

/**
 * Returns the IDs of `rows` in display order for the table inside `place`. `question` identifies the search and sort
 * order; changing it reorders immediately. While the order is frozen, new rows are appended and removed rows keep their
 * position.
 */
export function useStableOrder<Id>(rows: readonly { id: Id }[], question: string, place: RefObject<HTMLElement | null>): readonly Id[] {
  const isHeld = useIsHeld(place);
  const now = rows.map((row) => row.id);
  const [shown, setShown] = useState({ ids: now, question });
  const ids = isHeld && shown.question === question ? [...new Set([...shown.ids, ...now])] : now;
  const isSame = shown.question === question && ids.length === shown.ids.length && ids.every((id, index) => id === shown.ids[index]);
  if (!isSame) setShown({ ids, question });
  return isSame ? shown.ids : ids;
}

function useIsHeld(place: RefObject<HTMLElement | null>): boolean {
  const [isPointedAt, setPointedAt] = useState(false);
  const [isFocused, setFocused] = useState(false);
  useEffect(() => {
    const element = place.current;
    if (!element) return undefined;
    const stop = new AbortController();
    const { signal } = stop;
    element.addEventListener("pointerenter", () => setPointedAt(true), { signal });
    element.addEventListener("pointerleave", () => setPointedAt(false), { signal });
    element.addEventListener("focusin", () => setFocused(true), { signal });
    element.addEventListener("focusout", () => setFocused(false), { signal });
    return () => stop.abort();
  }, [place]);
  return isPointedAt || isFocused;
}
