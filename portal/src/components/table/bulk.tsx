// Bulk actions. A confirmation names the rows, requests are sent a few at a time, and errors are grouped by reason.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { type ReactNode, useState } from "react";
import { reasonOf } from "../../actions/reason.ts";
import { lastCompletedAction } from "../../actions/run-action.ts";
import { useCatalog } from "../../i18n/index.ts";
import { englishOf, type Reason } from "../../i18n/reason.ts";
import { capitalize } from "../command.tsx";
import { Dialog } from "../dialog.tsx";

const CONCURRENCY = 4;

export interface BulkAction<T> {
  text: string;
  /** Throws if the request is rejected. */
  run: (row: T, targets: readonly T[]) => Promise<unknown>;
  /** `run` is called once, and its result applies to all targets. */
  isOneRequest?: boolean;
  /** The title of the confirmation. */
  title?: (count: number) => string;
  /** What a destructive action loses. */
  warning?: string | undefined;
  /** Marks a row of the confirmation that the action will not change. */
  noteOf?: (row: T) => string | false;
  /** The form in the confirmation. */
  fields?: ReactNode;
  isReady?: boolean;
  /** Resets the form before the confirmation opens. */
  reset?: () => void;
}

interface Outcome {
  text: string;
  requested: number;
  accepted: number;
  rejected: readonly { name: string; reason: Reason }[];
}

interface Props<T> {
  actions: readonly BulkAction<T>[];
  selected: readonly T[];
  nameOf: (row: T) => string;
  clear: () => void;
}

export function BulkActions<T>({ actions, selected, nameOf, clear }: Props<T>) {
  const catalog = useCatalog();
  const [outcome, setOutcome] = useState<Outcome | null>(null);
  // The targets are fixed when the confirmation opens, so the action reaches exactly the rows that it names.
  const [pendingAction, setPendingAction] = useState<{ text: string; targets: readonly T[] } | null>(null);
  const action = actions.find(({ text }) => text === pendingAction?.text);
  const isBusy = outcome !== null && outcome.accepted + outcome.rejected.length < outcome.requested;
  const summaryOf = ({ text, accepted, requested }: Outcome) => catalog.actions.bulkDone(text, accepted, requested);
  const confirm = ({ text, reset }: BulkAction<T>) => {
    reset?.();
    setPendingAction({ text, targets: selected });
  };
  if (selected.length === 0 && !outcome && !pendingAction) return null;
  return (
    <div className="bulk">
      {selected.length > 0 && (
        <div role="group" aria-label={catalog.actions.chosen(selected.length)}>
          <strong>{catalog.actions.chosen(selected.length)}</strong>
          {actions.map((it) => (
            <Button
              key={it.text}
              variant="secondary"
              size="sm"
              isDanger={it.warning !== undefined}
              isAriaDisabled={isBusy}
              onClick={() => confirm(it)}
            >
              {it.text}
            </Button>
          ))}
          <Button variant="link" size="sm" onClick={clear}>
            {catalog.clear}
          </Button>
        </div>
      )}
      {pendingAction && action && (
        <Dialog
          title={action.title?.(pendingAction.targets.length) ?? catalog.table.bulkTitle(action.text, pendingAction.targets.length)}
          submitLabel={action.text}
          isDestructive={action.warning !== undefined}
          isReady={action.isReady ?? true}
          submit={() => {
            clear();
            // The dialog closes at once, because the page shows the progress and the rejections.
            void runAll(action, pendingAction.targets, nameOf, setOutcome).then((result) =>
              lastCompletedAction.set({ result: summaryOf(result) }),
            );
            return Promise.resolve();
          }}
          close={() => setPendingAction(null)}
        >
          {action.warning && <p>{action.warning}</p>}
          {action.fields}
          <ul className="bulk-targets">
            {pendingAction.targets.map((row, index) => (
              <li key={index}>{[nameOf(row), action.noteOf?.(row)].filter(Boolean).join(": ")}</li>
            ))}
          </ul>
        </Dialog>
      )}
      {outcome && (
        <div role="status">
          <p>{summaryOf(outcome)}</p>
          {[...Map.groupBy(outcome.rejected, ({ reason }) => englishOf(reason))].map(([text, rows]) => (
            <p key={text}>
              <strong>{rows.map(({ name }) => name).join(", ")}</strong>: {capitalize(catalog.reason(rows[0]?.reason ?? text))}
            </p>
          ))}
        </div>
      )}
    </div>
  );
}

async function runAll<T>(action: BulkAction<T>, targets: readonly T[], nameOf: (row: T) => string, report: (progress: Outcome) => void) {
  let outcome: Outcome = { text: action.text, requested: targets.length, accepted: 0, rejected: [] };
  report(outcome);
  const queue = targets.values();
  let sharedRequest: Promise<unknown> | undefined;
  const worker = async () => {
    for (const row of queue) {
      try {
        await (action.isOneRequest ? (sharedRequest ??= action.run(row, targets)) : action.run(row, targets));
        outcome = { ...outcome, accepted: outcome.accepted + 1 };
      } catch (error) {
        outcome = { ...outcome, rejected: [...outcome.rejected, { name: nameOf(row), reason: reasonOf(error as Error) }] };
      }
      report(outcome);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
  return outcome;
}
