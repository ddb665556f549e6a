// Global shortcuts: `/` for the page's search field, Ctrl+K for global search.

import { useEffect } from "react";
import { settings } from "../settings.ts";

/** The ID of the search field that `/` focuses, on pages that have one. */
export const SEARCH_ID = "search";

export function useShortcuts(searchAll: () => void): void {
  useEffect(() => {
    const listen = (event: KeyboardEvent) => {
      // Match the physical key, not the character: a Korean layout has ㅏ on this key.
      if (event.code === "KeyK" && (event.ctrlKey || event.metaKey) && !event.altKey && !event.shiftKey) {
        event.preventDefault();
        searchAll();
      } else if (isSlash(event) && settings.value.singleKeys && !isTyping(event.target)) {
        const search = document.getElementById(SEARCH_ID);
        event.preventDefault();
        if (search) search.focus();
        else searchAll();
      }
    };
    document.addEventListener("keydown", listen);
    return () => document.removeEventListener("keydown", listen);
  }, [searchAll]);
}

/** While an input method is active, `key` does not identify the key. */
function isSlash({ key, code, ctrlKey, altKey, metaKey }: KeyboardEvent): boolean {
  return !ctrlKey && !altKey && !metaKey && (key === "/" || (key === "Process" && code === "Slash"));
}

function isTyping(target: EventTarget | null): boolean {
  return target instanceof HTMLElement && (target.isContentEditable || ["INPUT", "TEXTAREA", "SELECT"].includes(target.tagName));
}
