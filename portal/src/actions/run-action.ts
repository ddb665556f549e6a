// Runs user actions. Success appears as changed rows; an error is shown beside the affected entity until it is
// dismissed.

import { type WriteRequest, write, type WriteResult } from "../api.ts";
import { Signal } from "../signal.ts";

export interface ActionFailure {
  /** A description of the attempted action. */
  description: string;
  error: Error;
  retry: () => void;
}

/** Errors by entity, such as `vm/<id>`. */
export const actionFailures = new Signal<ReadonlyMap<string, ActionFailure>>(new Map());
/** For screen readers: the label of the last accepted action, or a text that states its result. */
export const lastCompletedAction = new Signal<string | { result: string }>({ result: "" });

/** The next user of this tab must not see the objects of the previous one. */
export function clearActionResults(): void {
  lastCompletedAction.set({ result: "" });
  actionFailures.set(new Map());
}

export function dismissError(objectKey: string): void {
  const remaining = new Map(actionFailures.value);
  if (remaining.delete(objectKey)) actionFailures.set(remaining);
}

/** `description` is the action's label, such as "Start web1". Returns `null` and displays the error if the request fails. */
export async function runAction(objectKey: string, description: string, writeRequest: WriteRequest): Promise<WriteResult | null> {
  dismissError(objectKey);
  try {
    const result = await write(writeRequest);
    lastCompletedAction.set(description);
    return result;
  } catch (error) {
    const retry = () => void runAction(objectKey, description, writeRequest);
    actionFailures.set(new Map(actionFailures.value).set(objectKey, { description, error: error as Error, retry }));
    return null;
  }
}
