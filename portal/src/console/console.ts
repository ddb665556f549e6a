// `/console/VM`: the guest's serial console.

import { applySettings } from "../settings.ts";
import { Toolbar } from "./toolbar.ts";
import { button, createElement } from "./dom.ts";
import { ConsoleConnection } from "./connection.ts";
import { addFocusReleaseKey, vmOfPage } from "./page.ts";
import { ReplayDetector } from "./replay.ts";
import { openTerminal } from "./terminal.ts";
import { catalog } from "./i18n.ts";
import { keysControl, SERIAL_KEYS } from "./keys.ts";

/** Hosts reject longer messages, which only a paste can produce. */
const MESSAGE_MAX_BYTES = 16 << 10;
const COPIED_FEEDBACK_MS = 1_500;

applySettings();
const container = createElement("main", { className: "place terminal-place", ariaLabel: catalog.terminal });
document.body.append(container);
const { terminal, setFontSize } = await openTerminal(container, catalog.terminal);

let socket: WebSocket | null = null;
let replay = new ReplayDetector();
const connection = new ConsoleConnection("console", vmOfPage(), (newSocket) => {
  socket = newSocket;
  replay = new ReplayDetector();
  toolbar.setConnectedText(catalog.silent);
  let isFirst = true;
  newSocket.addEventListener("message", ({ data }: MessageEvent<ArrayBuffer>) => {
    if (data.byteLength === 0) return;
    // The host replays earlier output. Keep the old text readable until the replay starts.
    if (isFirst) terminal.reset();
    isFirst = false;
    replay.record(data.byteLength, performance.now());
    terminal.write(new Uint8Array(data));
    toolbar.setConnectedText(catalog.connected);
  });
});

const copyButton = button(catalog.copy, () => {
  const text = terminal.getSelection();
  if (text === "") showStatus(catalog.nothingSelected);
  else void navigator.clipboard.writeText(text).then(() => showStatus(catalog.copied));
});
const resize = (deltaPx: number) => () => setFontSize((terminal.options.fontSize ?? 0) + deltaPx);
const smallerButton = Object.assign(button("A−", resize(-1)), { ariaLabel: catalog.smaller, title: catalog.smaller });
const largerButton = Object.assign(button("A+", resize(1)), { ariaLabel: catalog.larger, title: catalog.larger });
// Visible only when focused. Screen reader mode is opt-in because it breaks an input method of some phone keyboards.
const screenReader = button(catalog.readAloud, () => {
  terminal.options.screenReaderMode = !terminal.options.screenReaderMode;
  screenReader.ariaPressed = String(terminal.options.screenReaderMode);
});
screenReader.className = "for-readers";
screenReader.ariaPressed = "false";
const keys = keysControl(SERIAL_KEYS, (text) => terminal.input(text));
const toolbar = new Toolbar("console", connection, [keys, copyButton, smallerButton, largerButton, screenReader], catalog.silent);
document.body.prepend(toolbar.element);
addFocusReleaseKey(container, toolbar.vmLink);

function showStatus(text: string): void {
  copyButton.textContent = text;
  setTimeout(() => (copyButton.textContent = catalog.copy), COPIED_FEEDBACK_MS);
}

function send(bytes: Uint8Array<ArrayBuffer>): void {
  if (socket?.readyState !== WebSocket.OPEN) return;
  for (let offset = 0; offset < bytes.length; offset += MESSAGE_MAX_BYTES) socket.send(bytes.subarray(offset, offset + MESSAGE_MAX_BYTES));
}

const encoder = new TextEncoder();
terminal.onData((input) => {
  if (!replay.isResponseToReplay(input)) send(encoder.encode(input));
});
// Legacy mouse reports, which are binary data.
terminal.onBinary((input) => send(Uint8Array.from(input, (letter) => letter.charCodeAt(0))));
terminal.focus();
void connection.run();
