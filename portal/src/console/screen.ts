// `/screen/VM`: the guest's graphical (VNC) console, with keyboard and pointer input.

import RFB from "@novnc/novnc";
import { apply } from "../settings.ts";
import { Bar } from "./bar.ts";
import { button, make } from "./dom.ts";
import { Line } from "./line.ts";
import { leavable, vmOfPage } from "./page.ts";
import { typist } from "./typist.ts";
import { words } from "./words.ts";

apply();
const place = make("main", { className: "place", ariaLabel: words.screen });
let rfb: RFB | null = null;
let isFitted = true;

const line = new Line("screen", vmOfPage(), (socket) => {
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

const fit = button(words.fit, () => {
  isFitted = !isFitted;
  fit.ariaPressed = String(isFitted);
  if (rfb) rfb.scaleViewport = isFitted;
});
fit.ariaPressed = "true";
const typing = typist((key) => rfb?.sendKey(key));
const ctrlAltDel = button(words.ctrlAltDel, () => rfb?.sendCtrlAltDel());
const fullScreen = button(words.fullScreen, () => void place.requestFullscreen());
// Phones may not support full-screen mode.
fullScreen.hidden = !document.fullscreenEnabled;

const bar = new Bar("screen", line, [ctrlAltDel, typing.button, fit, fullScreen]);
document.body.append(bar.element, typing.form, place);
leavable(place, ctrlAltDel);
void line.keep();
