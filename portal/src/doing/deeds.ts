// What people ask for from here. Its results are rows that change; what was refused stands beside what it was about until it is read.

import { type Wish, write, type Written } from "../api.ts";
import { Signal } from "../signal.ts";

export interface Refused {
  /** In words: what was to be done. */
  what: string;
  error: Error;
  again: () => void;
}

/** By what they are about, as `vm/<id>`. */
export const refusals = new Signal<ReadonlyMap<string, Refused>>(new Map());
/** For screen readers: what was done last. */
export const done = new Signal("");

export function forgive(about: string): void {
  const others = new Map(refusals.value);
  if (others.delete(about)) refusals.set(others);
}

/** `what`: as people would say it, "Start web1". `null`: it was refused, and that is shown. */
export async function act(about: string, what: string, wish: Wish): Promise<Written | null> {
  forgive(about);
  try {
    const written = await write(wish);
    done.set(what);
    return written;
  } catch (error) {
    const again = () => void act(about, what, wish);
    refusals.set(new Map(refusals.value).set(about, { what, error: error as Error, again }));
    return null;
  }
}
