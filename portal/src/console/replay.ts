// A guest's console begins with what it said before. Programs ask terminals who they are and where the cursor is; what they asked back then was answered
// back then, and an answer now would be typed into whatever reads the line today.

/** What hosts keep of a console. */
const KEPT_BYTES = 64 << 10;
const PAUSE_MS = 250;
/** What terminals say by themselves: where the cursor is, what they are, their modes and colours. Keys that look alike are function keys with Shift. */
const ANSWER = /^\x1b(?:\[[?>=]?[\d;]*\$?[Rcnyt]|P|\])/;

/** Of one connection. Times are in milliseconds, from any beginning. */
export class Replay {
  private received = 0;
  private heard = 0;
  private isOver = false;

  /** What is kept comes in one go. */
  hear(bytes: number, now: number): void {
    this.isOver ||= this.received > 0 && now - this.heard > PAUSE_MS;
    this.received += bytes;
    this.isOver ||= this.received > KEPT_BYTES;
    this.heard = now;
  }

  /** Whether the terminal says this to a question of before. */
  isLateAnswer(said: string): boolean {
    return !this.isOver && ANSWER.test(said);
  }
}
