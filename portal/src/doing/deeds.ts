// Runs user actions. Success appears as changed rows; an error is shown beside the affected entity until it is
// dismissed.

import { type WriteRequest, write, type Written } from "../api.ts";
import { Signal } from "../signal.ts";

export interface Refused {
  /** A description of the attempted action. */
  what: string;
  error: Error;
  again: () => void;
}

/** Errors by entity, such as `vm/<id>`. */
export const refusals = new Signal<ReadonlyMap<string, Refused>>(new Map());
/** For screen readers: the last completed action. */
export const done = new Signal("");

export function dismissError(about: string): void {
  const others = new Map(refusals.value);
  if (others.delete(about)) refusals.set(others);
}

/** `what` is the action's label, such as "Start web1". Returns `null` and displays the error if the request fails. */
export async function act(about: string, what: string, writeRequest: WriteRequest): Promise<Written | null> {
  dismissError(about);
  try {
    const written = await write(writeRequest);
    done.set(what);
    return written;
  } catch (error) {
    const again = () => void act(about, what, writeRequest);
    refusals.set(new Map(refusals.value).set(about, { what, error: error as Error, again }));
    return null;
  }
}
