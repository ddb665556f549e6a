// A serial console starts by replaying earlier output, which may contain terminal queries (device attributes, cursor
// position). These were handled at the time; a new response would become input to whichever process reads the console
// now.

/** The size of the console history that hosts retain. */
const KEPT_BYTES = 64 << 10;
const PAUSE_MS = 250;
/**
 * Automatic terminal responses: cursor position, device attributes, modes and colors. Shifted function keys produce
 * similar sequences.
 */
const TERMINAL_RESPONSE = /^\x1b(?:\[[?>=]?[\d;]*\$?[Rcnyt]|P|\])/;

/** The replay state of one connection. Times are in milliseconds from an arbitrary origin. */
export class Replay {
  private received = 0;
  private heard = 0;
  private isOver = false;

  /** Records received output. The history arrives in a single burst. */
  record(bytes: number, now: number): void {
    this.isOver ||= this.received > 0 && now - this.heard > PAUSE_MS;
    this.received += bytes;
    this.isOver ||= this.received > KEPT_BYTES;
    this.heard = now;
  }

  /** Whether this input is the terminal's response to a replayed query. */
  isLateResponse(input: string): boolean {
    return !this.isOver && TERMINAL_RESPONSE.test(input);
  }
}
