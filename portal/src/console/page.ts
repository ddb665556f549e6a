// What both pages have in common: which VM they are about, and how one gets out by the keyboard.

/** `/console/web1`, `/screen/web1`. */
export function vmOfPage(): string {
  const name = location.pathname.split("/")[2] ?? "";
  try {
    return decodeURIComponent(name);
  } catch {
    // A percent sign of a name that somebody typed.
    return name;
  }
}

/** All keys are the guest's, Tab too. Ctrl+] leads out, as it does in `quorate vm console`. */
export function leavable(place: HTMLElement, next: HTMLElement): void {
  const leave = (event: KeyboardEvent) => {
    if (!event.ctrlKey || event.code !== "BracketRight") return;
    event.preventDefault();
    event.stopPropagation();
    // The guest would think that Ctrl is still pressed: noVNC releases all keys when the window loses the focus.
    window.dispatchEvent(new Event("blur"));
    next.focus();
  };
  place.addEventListener("keydown", leave, { capture: true });
}
