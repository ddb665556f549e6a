// The progress and the cancellation of a transfer, and the retries of its requests.

import { isTransient } from "../api.ts";

export type Step = "verify" | "decompress" | "upload" | "prepare" | "snapshot" | "download" | "cleanUp";

export interface Progress {
  step: Step;
  /** The file that the step works on. */
  subject?: string;
  doneBytes?: number;
  totalBytes?: number;
}

export interface TransferMonitor {
  signal: AbortSignal;
  report: (progress: Progress) => void;
}

/** The limits of the CLI. */
const RETRIES_MAX = 30;
const RETRY_DELAY_MS = 1_000;

/** Returns a callback that reports the completed bytes of one step. */
export const byteProgressReporter = ({ report }: TransferMonitor, step: Step, subject: string, totalBytes: number) => {
  return (doneBytes: number) => report({ step, subject, doneBytes, totalBytes });
};

/** Repeats `request` after a transient error. It calls `resetRetries` when it has made progress. */
export async function withRetries<T>(signal: AbortSignal, request: (resetRetries: () => void) => Promise<T>): Promise<T> {
  for (let retries = 0; ; retries += 1) {
    signal.throwIfAborted();
    try {
      return await request(() => (retries = 0));
    } catch (error) {
      if (!isTransient(error) || retries >= RETRIES_MAX) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY_MS));
  }
}

/** Stops waiting for `work`, which has no signal of its own, when `signal` aborts. */
export function untilAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason as Error);
    if (signal.aborted) abort();
    signal.addEventListener("abort", abort);
    void work.then(resolve, reject).finally(() => signal.removeEventListener("abort", abort));
  });
}
