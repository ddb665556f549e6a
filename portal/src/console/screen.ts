// `/screen/VM`: the guest's graphical (VNC) console, with keyboard and pointer input.

import RFB from "@novnc/novnc";
import { applySettings } from "../settings.ts";
import { Toolbar } from "./toolbar.ts";
import { button, createElement } from "./dom.ts";
import { ConsoleConnection } from "./connection.ts";
import { addFocusReleaseKey, vmOfPage } from "./page.ts";
import { typeTextControl } from "./type-text.ts";
import { catalog } from "./i18n.ts";
import { keysControl, SCREEN_KEYS } from "./keys.ts";
import { ClipboardPanel } from "./clipboard.ts";
import type { VmDetails } from "../vms/details.ts";

const MACHINE_WITHOUT_DISPLAY_RESIZE = /-[12]$/;
const RESIZE_DEBOUNCE_MS = 500;

applySettings();
const container = createElement("main", { className: "place", ariaLabel: catalog.screen });
let rfb: RFB | null = null;
let isFitted = true;
let resizesGuest = false;

const connection = new ConsoleConnection("screen", vmOfPage(), (socket) => {
  // An unresponsive host leaves the previous connection open.
  rfb?.disconnect();
  const client = new RFB(container, socket);
  client.background = "transparent";
  client.scaleViewport = isFitted;
  client.resizeSession = resizesGuest;
  client.showDotCursor = true;
  client.addEventListener("connect", () => {
    if (document.activeElement === document.body) client.focus();
  });
  client.addEventListener("disconnect", () => {
    if (rfb === client) rfb = null;
  });
  client.addEventListener("clipboard", (event) => clipboard.showGuestText((event as CustomEvent<{ text: string }>).detail.text));
  rfb = client;
  if (connection.details) updateFeatureControls(connection.details);
});

function updateFeatureControls({ spec, pending_changes = [] }: VmDetails): void {
  // The running guest has the opposite of a pending setting.
  clipboard.setShared((spec.clipboard ?? false) !== pending_changes.includes("clipboard"));
  resizeButton.hidden = MACHINE_WITHOUT_DISPLAY_RESIZE.test(spec.machine);
}

const clipboard = new ClipboardPanel((text) => {
  if (!rfb || connection.state.value.kind !== "connected") return false;
  rfb.clipboardPasteFrom(text);
  rfb.focus();
  return true;
});

function requestGuestResize(): void {
  if (rfb) rfb.resizeSession = resizesGuest;
}

const resizeButton = button(catalog.resize, () => {
  resizesGuest = !resizesGuest;
  resizeButton.ariaPressed = String(resizesGuest);
  requestGuestResize();
});
Object.assign(resizeButton, { ariaPressed: "false", title: catalog.resizeHelp, hidden: true });
// noVNC drops size changes while a request is pending, and does not catch up after the VMM's "request forwarded".
let debounceTimer = 0;
new ResizeObserver(() => {
  clearTimeout(debounceTimer);
  debounceTimer = window.setTimeout(requestGuestResize, RESIZE_DEBOUNCE_MS);
}).observe(container);

const fitButton = button(catalog.fit, () => {
  isFitted = !isFitted;
  fitButton.ariaPressed = String(isFitted);
  if (rfb) rfb.scaleViewport = isFitted;
});
fitButton.ariaPressed = "true";
const typing = typeTextControl((key) => rfb?.sendKey(key));
const ctrlAltDel = button(catalog.ctrlAltDel, () => rfb?.sendCtrlAltDel());
const keys = keysControl(SCREEN_KEYS, (combination) => {
  for (const key of combination) rfb?.sendKey(key, undefined, true);
  for (const key of [...combination].reverse()) rfb?.sendKey(key, undefined, false);
});
const fullScreen = button(catalog.fullScreen, () => void container.requestFullscreen());
// Phones may not support full-screen mode.
fullScreen.hidden = !document.fullscreenEnabled;

const toolbar = new Toolbar("screen", connection, [ctrlAltDel, keys, typing.button, clipboard.button, fitButton, resizeButton, fullScreen]);
document.body.append(toolbar.element, typing.form, clipboard.element, container);
addFocusReleaseKey(container, toolbar.vmLink);
void connection.run();
