// Arrow-key navigation between table rows, using the links in the first column.

import type { KeyboardEvent } from "react";

const STEPS: Record<string, (at: number, last: number) => number> = {
  ArrowDown: (at, last) => Math.min(last, at + 1),
  ArrowUp: (at) => Math.max(0, at - 1),
  Home: () => 0,
  End: (_, last) => last,
};

export function useArrowKeys() {
  return (event: KeyboardEvent<HTMLElement>) => {
    const step = STEPS[event.key];
    const links = [...event.currentTarget.querySelectorAll<HTMLElement>("tbody td.col-name a:not(.tags a)")];
    const row = (event.target as HTMLElement).closest("tr");
    const at = links.findIndex((link) => link.closest("tr") === row);
    if (!step || at < 0) return;
    event.preventDefault();
    links[step(at, links.length - 1)]?.focus();
  };
}
