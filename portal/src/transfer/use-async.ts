// Runs an asynchronous computation for a component, again whenever the computation changes.

import { useEffect, useState } from "react";

type Compute<T> = (signal: AbortSignal) => Promise<T>;

interface AsyncResult<T> {
  /** The latest successful result. It may belong to an earlier computation, so that a form does not flicker. */
  value: T | null;
  error: Error | null;
  /** Whether `value` is the result of the current computation. */
  isCurrent: boolean;
}

/** `compute` must be memoized. With `null`, nothing runs. */
export function useAsync<T>(compute: Compute<T> | null, delayMs = 0): AsyncResult<T> {
  const [state, setState] = useState<{ computedBy: Compute<T> | null; value: T | null; error: Error | null }>({
    computedBy: null,
    value: null,
    error: null,
  });
  useEffect(() => {
    if (!compute) return undefined;
    const controller = new AbortController();
    const timer = setTimeout(() => {
      compute(controller.signal).then(
        (value) => controller.signal.aborted || setState({ computedBy: compute, value, error: null }),
        (error: unknown) => controller.signal.aborted || setState(({ value }) => ({ computedBy: compute, value, error: error as Error })),
      );
    }, delayMs);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [compute, delayMs]);
  const isSettled = compute !== null && state.computedBy === compute;
  return { value: state.value, error: isSettled ? state.error : null, isCurrent: isSettled && state.error === null };
}
