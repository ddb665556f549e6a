// Types text into a guest that has no shared clipboard, such as a password in an installer or a command in a rescue
// shell.

import { button, createElement } from "./dom.ts";
import { keysOf } from "./keymap.ts";
import { catalog } from "./i18n.ts";

/** Firmware buffers 15 keys and reads them at least 18 times per second. */
const KEY_INTERVAL_MS = 20;

export function typeTextControl(press: (key: number) => void): { button: HTMLButtonElement; form: HTMLFormElement } {
  const text = createElement("textarea", { spellcheck: false, autocapitalize: "off" });
  const send = createElement("button", { type: "submit" }, catalog.typeIt);
  const answer = createElement("p", { role: "alert" });
  const form = createElement(
    "form",
    { className: "typed", hidden: true },
    createElement("label", {}, catalog.textToType, text),
    send,
    answer,
  );
  const open = button(catalog.type, () => {
    form.hidden = !form.hidden;
    open.ariaExpanded = String(!form.hidden);
    if (!form.hidden) text.focus();
  });
  open.ariaExpanded = "false";

  const type = async () => {
    const found = keysOf(text.value);
    answer.textContent = "unknown" in found ? catalog.noKey(found.unknown) : "";
    if ("unknown" in found) return;
    send.disabled = true;
    for (const key of found.keys) {
      press(key);
      await new Promise((done) => setTimeout(done, KEY_INTERVAL_MS));
    }
    send.disabled = false;
    // Clear the field, which may have contained a password.
    text.value = "";
  };
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    void type();
  });
  return { button: open, form };
}
