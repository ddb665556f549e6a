// A serial console starts by replaying earlier output, which may contain terminal queries (device attributes, cursor
// position). These were handled at the time; a new response would become input to whichever process reads the console
// now.

/** The size of the console history that hosts retain. */
const REPLAY_MAX_BYTES = 64 << 10;
const REPLAY_END_GAP_MS = 250;
/**
 * Automatic terminal responses: cursor position, device attributes, modes and colors. Shifted function keys produce
 * similar sequences.
 */
const TERMINAL_RESPONSE = /^\x1b(?:\[[?>=]?[\d;]*\$?[Rcnyt]|P|\])/;

/** The replay state of one connection. Times are in milliseconds from an arbitrary origin. */
export class ReplayDetector {
  private receivedBytes = 0;
  private lastReceivedMs = 0;
  private isReplayFinished = false;

  /** Records received output. The history arrives in a single burst. */
  record(bytes: number, now: number): void {
    this.isReplayFinished ||= this.receivedBytes > 0 && now - this.lastReceivedMs > REPLAY_END_GAP_MS;
    this.receivedBytes += bytes;
    this.isReplayFinished ||= this.receivedBytes > REPLAY_MAX_BYTES;
    this.lastReceivedMs = now;
  }

  /** Whether this input is the terminal's response to a replayed query. */
  isResponseToReplay(input: string): boolean {
    return !this.isReplayFinished && TERMINAL_RESPONSE.test(input);
  }
}
