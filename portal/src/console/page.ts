// Shared by both console pages: the VM name from the URL, and the keyboard escape sequence.

/** Returns the VM name from a path such as `/console/web1` or `/screen/web1`. */
export function vmOfPage(): string {
  const name = location.pathname.split("/")[2] ?? "";
  try {
    return decodeURIComponent(name);
  } catch {
    // A hand-typed name may contain an unescaped percent sign.
    return name;
  }
}

/** All keys go to the guest, including Tab. Ctrl+] releases the focus, as in `quorate vm console`. */
export function addFocusReleaseKey(container: HTMLElement, focusTarget: HTMLElement): void {
  const releaseFocus = (event: KeyboardEvent) => {
    if (!event.ctrlKey || event.code !== "BracketRight") return;
    event.preventDefault();
    event.stopPropagation();
    // Otherwise Ctrl would stay pressed in the guest. noVNC releases all keys when the window loses focus.
    window.dispatchEvent(new Event("blur"));
    focusTarget.focus();
  };
  container.addEventListener("keydown", releaseFocus, { capture: true });
}
