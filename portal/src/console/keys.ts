// Sends keys that the browser or the user's desktop intercepts, or that a phone's keyboard lacks.

import { dialogButton } from "./dialog.ts";
import { button, createElement } from "./dom.ts";
import { catalog } from "./i18n.ts";

const KEYSYM_F1 = 0xffbe;

const [CTRL, ALT, SUPER, TAB, ESCAPE, PRINT] = [0xffe3, 0xffe9, 0xffeb, 0xff09, 0xff1b, 0xff61];
const functionKey = (number: number) => KEYSYM_F1 + number - 1;

/** X11 keysyms, in the order in which they are pressed. */
export const SCREEN_KEYS: Record<string, readonly number[]> = {
  Esc: [ESCAPE],
  Tab: [TAB],
  Windows: [SUPER],
  "Print Screen": [PRINT],
  "Alt+Tab": [ALT, TAB],
  "Alt+F4": [ALT, functionKey(4)],
  F11: [functionKey(11)],
  F12: [functionKey(12)],
  ...Object.fromEntries([1, 2, 3, 7].map((number) => [`Ctrl+Alt+F${number}`, [CTRL, ALT, functionKey(number)]])),
};

export const SERIAL_KEYS = { Esc: "\x1b", Tab: "\t", "Ctrl+C": "\x03", "Ctrl+D": "\x04", "Ctrl+W": "\x17", "Ctrl+]": "\x1d" };

export function keysControl<T>(keys: Record<string, T>, send: (key: T) => void): HTMLButtonElement {
  return dialogButton(catalog.sendKey, (dialog) => {
    const buttons = Object.entries(keys).map(([name, key]) =>
      button(name, () => {
        dialog.close();
        send(key);
      }),
    );
    dialog.show(catalog.sendKey, createElement("div", { className: "keys" }, ...buttons));
  });
}
