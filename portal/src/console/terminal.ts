// The guest's terminal. Guest output is untrusted: it may draw text and colors in the terminal area, and has no other
// access to the browser.

import { FitAddon } from "@xterm/addon-fit";
import { type ITheme, Terminal } from "@xterm/xterm";
import { settings } from "../settings.ts";

const WCAG_AA_CONTRAST_RATIO = 4.5;

const SCROLLBACK_LINES = 10_000;
/** Operating system commands (ECMA-48, 8.3.89) that affect the browser: titles, links, the clipboard. */
const BLOCKED_OSC_COMMANDS = { iconNameAndTitle: 0, iconName: 1, title: 2, hyperlink: 8, clipboard: 52 };
/** A serial line does not report the terminal width, so the guest assumes this one. A narrower window scrolls. */
const MIN_COLUMNS = 80;

const FONT_PX = { min: 8, default: 14, max: 32 } as const;

export interface GuestTerminal {
  terminal: Terminal;
  setFontSize: (px: number) => void;
}

/** Opens the terminal in an element that is already attached to the document. */
export async function openTerminal(container: HTMLElement, label: string): Promise<GuestTerminal> {
  const style = getComputedStyle(container);
  const fontFamily = style.getPropertyValue("--mono");
  // The cell size is measured only once, so the font must be loaded first.
  await document.fonts.load(`${FONT_PX.default}px ${fontFamily}`).catch(() => []);
  const theme = (): ITheme => ({
    background: style.getPropertyValue("background-color"),
    foreground: style.getPropertyValue("color"),
    cursor: style.getPropertyValue("color"),
    cursorAccent: style.getPropertyValue("background-color"),
    selectionBackground: "#4394e566",
  });
  const terminal = new Terminal({
    fontFamily,
    fontSize: FONT_PX.default,
    scrollback: SCROLLBACK_LINES,
    theme: theme(),
    minimumContrastRatio: WCAG_AA_CONTRAST_RATIO,
  });
  for (const command of Object.values(BLOCKED_OSC_COMMANDS)) terminal.parser.registerOscHandler(command, () => true);
  const fitAddon = new FitAddon();
  terminal.loadAddon(fitAddon);
  const fit = () => {
    const { cols, rows } = fitAddon.proposeDimensions() ?? {};
    if (cols && rows) terminal.resize(Math.max(cols, MIN_COLUMNS), rows);
  };
  terminal.open(container);
  terminal.textarea?.setAttribute("aria-label", label);
  new ResizeObserver(fit).observe(container);
  // The document's colors are already updated here, because the settings' `apply` subscribed first.
  const repaint = () => (terminal.options.theme = theme());
  settings.subscribe(repaint);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", repaint);
  return {
    terminal,
    setFontSize: (px) => {
      terminal.options.fontSize = Math.min(FONT_PX.max, Math.max(FONT_PX.min, px));
      fit();
    },
  };
}
