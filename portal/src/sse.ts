// Parses Server-Sent Events from a text stream with arbitrary chunk boundaries.

export interface SseEvent {
  event: string;
  data: string;
}

const END = "\n\n";

export class SseParser {
  private rest = "";
  /** No frame delimiter exists before this offset. Avoids rescanning a large frame for each of its chunks. */
  private searched = 0;

  push(text: string): SseEvent[] {
    this.rest += text;
    const frames: SseEvent[] = [];
    let start = 0;
    for (;;) {
      const end = this.rest.indexOf(END, Math.max(start, this.searched));
      if (end < 0) break;
      const frame = read(this.rest.slice(start, end));
      if (frame) frames.push(frame);
      start = end + END.length;
    }
    this.rest = this.rest.slice(start);
    this.searched = Math.max(0, this.rest.length - 1);
    return frames;
  }
}

function read(lines: string): SseEvent | null {
  let event = "message";
  const data: string[] = [];
  for (const line of lines.split("\n")) {
    if (line.startsWith("data:")) data.push(line.slice(line.startsWith("data: ") ? 6 : 5));
    else if (line.startsWith("event:")) event = line.slice(6).trim();
  }
  return data.length > 0 ? { event, data: data.join("\n") } : null;
}
