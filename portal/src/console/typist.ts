// Types a text into the guest, where there is no clipboard in common: a password into an installer, a command into a rescue shell.

import { button, make } from "./dom.ts";
import { keysOf } from "./typing.ts";
import { words } from "./words.ts";

/** Firmware has room for 15 keys, and takes them 18 times a second or oftener. */
const KEY_EVERY_MS = 20;

export function typist(press: (key: number) => void): { button: HTMLButtonElement; form: HTMLFormElement } {
  const text = make("textarea", { spellcheck: false, autocapitalize: "off" });
  const send = make("button", { type: "submit" }, words.typeIt);
  const answer = make("p", { role: "alert" });
  const form = make("form", { className: "typed", hidden: true }, make("label", {}, words.textToType, text), send, answer);
  const open = button(words.type, () => {
    form.hidden = !form.hidden;
    open.ariaExpanded = String(!form.hidden);
    if (!form.hidden) text.focus();
  });
  open.ariaExpanded = "false";

  const type = async () => {
    const found = keysOf(text.value);
    answer.textContent = "unknown" in found ? words.noKey(found.unknown) : "";
    if ("unknown" in found) return;
    send.disabled = true;
    for (const key of found.keys) {
      press(key);
      await new Promise((done) => setTimeout(done, KEY_EVERY_MS));
    }
    send.disabled = false;
    // It may have been a password.
    text.value = "";
  };
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    void type();
  });
  return { button: open, form };
}
