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
import { ClipboardPanel } from "./clipboard.ts";
import type { VmDetails } from "../vms/details.ts";

const RESIZE_SETTLE_MS = 500;

applySettings();
const place = createElement("main", { className: "place", ariaLabel: catalog.screen });
let rfb: RFB | null = null;
let isFitted = true;
let resizesGuest = false;

const line = new ConsoleConnection("screen", vmOfPage(), (socket) => {
  // An unresponsive host leaves the previous connection open.
  rfb?.disconnect();
  const next = new RFB(place, socket);
  next.background = "transparent";
  next.scaleViewport = isFitted;
  next.resizeSession = resizesGuest;
  next.showDotCursor = true;
  next.addEventListener("connect", () => {
    if (document.activeElement === document.body) next.focus();
  });
  next.addEventListener("disconnect", () => {
    if (rfb === next) rfb = null;
  });
  next.addEventListener("clipboard", (event) => clipboard.showGuestText((event as CustomEvent<{ text: string }>).detail.text));
  rfb = next;
  if (line.details) showFeatures(line.details);
});

function showFeatures({ spec, pending_changes = [] }: VmDetails): void {
  // The running guest has the opposite of a pending setting.
  clipboard.setShared((spec.clipboard ?? false) !== pending_changes.includes("clipboard"));
  resize.hidden = /-[12]$/.test(spec.machine);
}

const clipboard = new ClipboardPanel((text) => {
  if (!rfb || line.state.value.is !== "connected") return false;
  rfb.clipboardPasteFrom(text);
  rfb.focus();
  return true;
});

function requestSize(): void {
  if (rfb) rfb.resizeSession = resizesGuest;
}

const resize = button(catalog.resize, () => {
  resizesGuest = !resizesGuest;
  resize.ariaPressed = String(resizesGuest);
  requestSize();
});
Object.assign(resize, { ariaPressed: "false", title: catalog.resizeHelp, hidden: true });
// noVNC drops size changes while a request is pending, and does not catch up after the VMM's "request forwarded".
let settleTimer = 0;
new ResizeObserver(() => {
  clearTimeout(settleTimer);
  settleTimer = window.setTimeout(requestSize, RESIZE_SETTLE_MS);
}).observe(place);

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

const bar = new Toolbar("screen", line, [ctrlAltDel, keys, typing.button, clipboard.button, fit, resize, fullScreen]);
document.body.append(bar.element, typing.form, clipboard.element, place);
addEscapeKey(place, bar.vmLink);
void line.run();
