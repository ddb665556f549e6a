// Types text into a guest that has no shared clipboard, such as a password in an installer or a command in a rescue
// shell.

import { button, createElement } from "./dom.ts";
import { textToKeysyms } from "./keymap.ts";
import { catalog } from "./i18n.ts";

/** Firmware buffers 15 keys and reads them at least 18 times per second. */
const KEY_INTERVAL_MS = 20;

export function typeTextControl(press: (key: number) => void): { button: HTMLButtonElement; form: HTMLFormElement } {
  const textArea = createElement("textarea", { spellcheck: false, autocapitalize: "off" });
  const submitButton = createElement("button", { type: "submit" }, catalog.typeIt);
  const errorMessage = createElement("p", { role: "alert" });
  const form = createElement(
    "form",
    { className: "typed", hidden: true },
    createElement("label", {}, catalog.textToType, textArea),
    submitButton,
    errorMessage,
  );
  const toggleButton = button(catalog.type, () => {
    form.hidden = !form.hidden;
    toggleButton.ariaExpanded = String(!form.hidden);
    if (!form.hidden) textArea.focus();
  });
  toggleButton.ariaExpanded = "false";

  const type = async () => {
    const mapping = textToKeysyms(textArea.value);
    errorMessage.textContent = "unknown" in mapping ? catalog.noKey(mapping.unknown) : "";
    if ("unknown" in mapping) return;
    submitButton.disabled = true;
    for (const key of mapping.keys) {
      press(key);
      await new Promise((resolve) => setTimeout(resolve, KEY_INTERVAL_MS));
    }
    submitButton.disabled = false;
    // Clear the field, which may have contained a password.
    textArea.value = "";
  };
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    void type();
  });
  return { button: toggleButton, form };
}
