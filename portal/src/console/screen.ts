// `/screen/VM`: the guest's graphical (VNC) console, with keyboard and pointer input.

import RFB from "@novnc/novnc";
import { applySettings } from "../settings.ts";
import { Toolbar } from "./toolbar.ts";
import { button, createElement } from "./dom.ts";
import { ConsoleConnection } from "./connection.ts";
import { addEscapeKey, vmOfPage } from "./page.ts";
import { typeTextControl } from "./type-text.ts";
import { catalog } from "./i18n.ts";
import { keysControl, SCREEN_KEYS } from "./keys.ts";

applySettings();
const place = createElement("main", { className: "place", ariaLabel: catalog.screen });
let rfb: RFB | null = null;
let isFitted = true;

const line = new ConsoleConnection("screen", vmOfPage(), (socket) => {
  // An unresponsive host leaves the previous connection open.
  rfb?.disconnect();
  const next = new RFB(place, socket);
  next.background = "transparent";
  next.scaleViewport = isFitted;
  next.showDotCursor = true;
  next.addEventListener("connect", () => {
    if (document.activeElement === document.body) next.focus();
  });
  next.addEventListener("disconnect", () => {
    if (rfb === next) rfb = null;
  });
  rfb = next;
});

const fit = button(catalog.fit, () => {
  isFitted = !isFitted;
  fit.ariaPressed = String(isFitted);
  if (rfb) rfb.scaleViewport = isFitted;
});
fit.ariaPressed = "true";
const typing = typeTextControl((key) => rfb?.sendKey(key));
const ctrlAltDel = button(catalog.ctrlAltDel, () => rfb?.sendCtrlAltDel());
const keys = keysControl(SCREEN_KEYS, (combination) => {
  for (const key of combination) rfb?.sendKey(key, undefined, true);
  for (const key of [...combination].reverse()) rfb?.sendKey(key, undefined, false);
});
const fullScreen = button(catalog.fullScreen, () => void place.requestFullscreen());
// Phones may not support full-screen mode.
fullScreen.hidden = !document.fullscreenEnabled;

const bar = new Toolbar("screen", line, [ctrlAltDel, keys, typing.button, fit, fullScreen]);
document.body.append(bar.element, typing.form, place);
addEscapeKey(place, bar.vmLink);
void line.run();
