// Bulk actions on VMs. A confirmation names the VMs, requests are sent a few at a time, and errors are grouped by reason.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { write } from "../api.ts";
import { capitalize } from "../components/command.tsx";
import { Dialog } from "../components/dialog.tsx";
import type { VmRow } from "../rows.ts";
import { useCatalog } from "../i18n/index.ts";
import { englishOf, type Reason } from "../i18n/reason.ts";
import { type VmAction, vmRequest } from "./actions.ts";
import { lastCompletedAction } from "./run-action.ts";
import { reasonOf } from "./reason.ts";

const BULK_ACTIONS: readonly VmAction[] = ["start", "shut_down", "reboot", "migrate", "suspend"];
const CONCURRENCY = 4;
/** The maximum number of VM names to list for a rejection. */
const NAMES_SHOWN = 5;

/** The targets are fixed when the confirmation opens, so the action reaches exactly the VMs that it names. */
interface BulkRequest {
  action: VmAction;
  targets: readonly VmRow[];
}

interface RejectedVms {
  reason: Reason;
  names: readonly string[];
}

interface Outcome {
  action: VmAction;
  requested: number;
  answered: number;
  /** Rejected VMs, grouped by reason. */
  refused: ReadonlyMap<string, RejectedVms>;
}

export function Bulk({ rows, clear }: { rows: readonly VmRow[]; clear: () => void }) {
  const catalog = useCatalog();
  const [outcome, setOutcome] = useState<Outcome | null>(null);
  const [unconfirmed, setUnconfirmed] = useState<BulkRequest | null>(null);
  const isBusy = outcome !== null && outcome.answered < outcome.requested;
  const run = async ({ action, targets }: BulkRequest) => {
    const waiting = [...targets];
    const refused = new Map<string, RejectedVms>();
    let answered = 0;
    const reportProgress = () => setOutcome({ action, requested: targets.length, answered, refused: new Map(refused) });
    reportProgress();
    const worker = async () => {
      for (let row = waiting.shift(); row; row = waiting.shift()) {
        const { id, name } = row;
        await write(vmRequest(id, action)).catch((error: unknown) => {
          const reason = reasonOf(error as Error);
          const text = englishOf(reason);
          refused.set(text, { reason, names: [...(refused.get(text)?.names ?? []), name] });
        });
        answered += 1;
        reportProgress();
      }
    };
    await Promise.all(Array.from({ length: CONCURRENCY }, worker));
    lastCompletedAction.set(
      catalog.actions.bulkDone(catalog.actions.vm[action], answered - [...refused.values()].flatMap(({ names }) => names).length, answered),
    );
  };
  if (rows.length === 0 && !outcome && !unconfirmed) return null;
  return (
    <div className="bulk">
      {rows.length > 0 && (
        <div role="group" aria-label={catalog.actions.chosen(rows.length)}>
          <strong>{catalog.actions.chosen(rows.length)}</strong>
          {BULK_ACTIONS.map((action) => (
            <Button
              key={action}
              variant="secondary"
              size="sm"
              isAriaDisabled={isBusy}
              onClick={() => setUnconfirmed({ action, targets: rows })}
            >
              {catalog.actions.vm[action]}
            </Button>
          ))}
          <Button variant="link" size="sm" onClick={clear}>
            {catalog.clear}
          </Button>
        </div>
      )}
      {unconfirmed && (
        <Dialog
          title={catalog.actions.bulkTitle(catalog.actions.vm[unconfirmed.action], unconfirmed.targets.length)}
          does={catalog.actions.vm[unconfirmed.action]}
          submit={() => {
            clear();
            // The dialog closes at once, because the page shows the progress and the rejections.
            void run(unconfirmed);
            return Promise.resolve();
          }}
          close={() => setUnconfirmed(null)}
        >
          <ul className="bulk-targets">
            {unconfirmed.targets.map(({ id, name }) => (
              <li key={id}>{name}</li>
            ))}
          </ul>
        </Dialog>
      )}
      {outcome && (
        <div role="status">
          <p>{catalog.actions.bulkDone(catalog.actions.vm[outcome.action], outcome.answered - count(outcome), outcome.requested)}</p>
          {[...outcome.refused].map(([text, { reason, names }]) => (
            <p key={text}>
              <strong>{names.slice(0, NAMES_SHOWN).join(", ")}</strong>
              {names.length > NAMES_SHOWN && ` ${catalog.more(names.length - NAMES_SHOWN)}`}: {capitalize(catalog.reason(reason))}
            </p>
          ))}
        </div>
      )}
    </div>
  );
}

function count({ refused }: Outcome): number {
  return [...refused.values()].reduce((sum, { names }) => sum + names.length, 0);
}
