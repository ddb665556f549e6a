// `/console/VM`: the guest's serial console.

import { apply } from "../settings.ts";
import { Bar } from "./bar.ts";
import { button, make } from "./dom.ts";
import { Line } from "./line.ts";
import { leavable, vmOfPage } from "./page.ts";
import { Replay } from "./replay.ts";
import { openTerminal } from "./terminal.ts";
import { words } from "./words.ts";

/** Hosts reject longer messages, which only a paste can produce. */
const MESSAGE_MAX_BYTES = 16 << 10;
const COPIED_MS = 1_500;

apply();
const place = make("main", { className: "place terminal-place", ariaLabel: words.terminal });
document.body.append(place);
const { terminal, resizeLetters } = await openTerminal(place, words.terminal);

let socket: WebSocket | null = null;
let replay = new Replay();
const line = new Line("console", vmOfPage(), (next) => {
  socket = next;
  replay = new Replay();
  bar.setConnectedText(words.silent);
  let isFirst = true;
  next.addEventListener("message", ({ data }: MessageEvent<ArrayBuffer>) => {
    if (data.byteLength === 0) return;
    // The host replays earlier output. Keep the old text readable until the replay starts.
    if (isFirst) terminal.reset();
    isFirst = false;
    replay.hear(data.byteLength, performance.now());
    terminal.write(new Uint8Array(data));
    bar.setConnectedText(words.connected);
  });
});

const copy = button(words.copy, () => {
  const text = terminal.getSelection();
  if (text === "") showStatus(words.nothingSelected);
  else void navigator.clipboard.writeText(text).then(() => showStatus(words.copied));
});
const resize = (by: number) => () => resizeLetters((terminal.options.fontSize ?? 0) + by);
const smaller = Object.assign(button("A−", resize(-1)), { ariaLabel: words.smaller, title: words.smaller });
const larger = Object.assign(button("A+", resize(1)), { ariaLabel: words.larger, title: words.larger });
// Visible only when focused. Screen reader mode is opt-in because it breaks an input method of some phone keyboards.
const readAloud = button(words.readAloud, () => {
  terminal.options.screenReaderMode = !terminal.options.screenReaderMode;
  readAloud.ariaPressed = String(terminal.options.screenReaderMode);
});
readAloud.className = "for-readers";
readAloud.ariaPressed = "false";
const bar = new Bar("console", line, [copy, smaller, larger, readAloud], words.silent);
document.body.prepend(bar.element);
leavable(place, copy);

function showStatus(text: string): void {
  copy.textContent = text;
  setTimeout(() => (copy.textContent = words.copy), COPIED_MS);
}

function send(bytes: Uint8Array<ArrayBuffer>): void {
  if (socket?.readyState !== WebSocket.OPEN) return;
  for (let at = 0; at < bytes.length; at += MESSAGE_MAX_BYTES) socket.send(bytes.subarray(at, at + MESSAGE_MAX_BYTES));
}

const encoder = new TextEncoder();
terminal.onData((input) => {
  if (!replay.isLateAnswer(input)) send(encoder.encode(input));
});
// Legacy mouse reports, which are binary data.
terminal.onBinary((input) => send(Uint8Array.from(input, (letter) => letter.charCodeAt(0))));
terminal.focus();
void line.keep();
