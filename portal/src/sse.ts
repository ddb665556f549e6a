// Parses Server-Sent Events from a text stream with arbitrary chunk boundaries.

import { createParser } from "eventsource-parser";

export interface SseEvent {
  event: string;
  data: string;
}

/** Takes chunks instead of being a stream transform, because each chunk of a large event shows that the server is alive. */
export class SseParser {
  private readonly events: SseEvent[] = [];
  private readonly parser = createParser({ onEvent: ({ event = "message", data }) => this.events.push({ event, data }) });

  push(text: string): SseEvent[] {
    this.parser.feed(text);
    return this.events.splice(0);
  }
}
