// The guest's terminal. Whoever writes there may be hostile: it gets letters and colours on its own part of the page, and nothing else of the browser.

import { FitAddon } from "@xterm/addon-fit";
import { type ITheme, Terminal } from "@xterm/xterm";
import { settings } from "../settings.ts";

const SCROLLBACK_LINES = 10_000;
/** Operating system commands (ECMA-48, 8.3.89) that reach for the browser: titles, links, the clipboard. */
const NOT_FOR_GUESTS = [0, 1, 2, 8, 52];
/** Serial lines do not tell a guest how wide its terminal is, and this is what it believes. A narrower window scrolls. */
const LEAST_COLUMNS = 80;

const FONT_PX = { least: 8, usual: 14, most: 32 } as const;

export interface GuestTerminal {
  terminal: Terminal;
  resizeLetters: (px: number) => void;
}

/** In a place that is part of the page already. */
export async function openTerminal(place: HTMLElement, label: string): Promise<GuestTerminal> {
  const style = getComputedStyle(place);
  const fontFamily = style.getPropertyValue("--mono");
  // A cell is measured once, by letters that have to be there.
  await document.fonts.load(`${FONT_PX.usual}px ${fontFamily}`).catch(() => []);
  const theme = (): ITheme => ({
    background: style.getPropertyValue("background-color"),
    foreground: style.getPropertyValue("color"),
    cursor: style.getPropertyValue("color"),
    cursorAccent: style.getPropertyValue("background-color"),
    selectionBackground: "#4394e566",
  });
  const terminal = new Terminal({
    fontFamily,
    fontSize: FONT_PX.usual,
    scrollback: SCROLLBACK_LINES,
    theme: theme(),
    minimumContrastRatio: 4.5,
  });
  for (const command of NOT_FOR_GUESTS) terminal.parser.registerOscHandler(command, () => true);
  const room = new FitAddon();
  terminal.loadAddon(room);
  const fit = () => {
    const { cols, rows } = room.proposeDimensions() ?? {};
    if (cols && rows) terminal.resize(Math.max(cols, LEAST_COLUMNS), rows);
  };
  terminal.open(place);
  terminal.textarea?.setAttribute("aria-label", label);
  new ResizeObserver(fit).observe(place);
  // The document's colours have changed by then: `apply` of the settings was there first.
  const repaint = () => (terminal.options.theme = theme());
  settings.subscribe(repaint);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", repaint);
  return {
    terminal,
    resizeLetters: (px) => {
      terminal.options.fontSize = Math.min(FONT_PX.most, Math.max(FONT_PX.least, px));
      fit();
    },
  };
}
