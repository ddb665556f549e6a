// Bulk actions on VMs. Requests are sent a few at a time, and errors are grouped by reason.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { write } from "../api.ts";
import { capital } from "../parts/command.tsx";
import type { VmRow } from "../rows.ts";
import { useWords } from "../words/index.ts";
import { type VmAction, vmRequest } from "./actions.ts";
import { done } from "./deeds.ts";
import { reasonOf } from "./reason.ts";

const OFFERED: readonly VmAction[] = ["start", "shut_down", "migrate", "suspend"];
const AT_ONCE = 4;
/** The maximum number of VM names to list. */
const NAMES_SHOWN = 5;

interface Outcome {
  action: VmAction;
  requested: number;
  answered: number;
  /** Rejected VMs, grouped by reason. */
  refused: ReadonlyMap<string, readonly string[]>;
}

export function Bulk({ rows, clear }: { rows: readonly VmRow[]; clear: () => void }) {
  const words = useWords();
  const [outcome, setOutcome] = useState<Outcome | null>(null);
  const isBusy = outcome !== null && outcome.answered < outcome.requested;
  const run = async (action: VmAction) => {
    const waiting = [...rows];
    const refused = new Map<string, string[]>();
    let answered = 0;
    const reportProgress = () => setOutcome({ action, requested: rows.length, answered, refused: new Map(refused) });
    reportProgress();
    const worker = async () => {
      for (let row = waiting.shift(); row; row = waiting.shift()) {
        const { id, name } = row;
        await write(vmRequest(id, action)).catch((error: unknown) => {
          const reason = reasonOf(error as Error);
          refused.set(reason, [...(refused.get(reason) ?? []), name]);
        });
        answered += 1;
        reportProgress();
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, worker));
    done.set(words.doing.bulkDone(words.doing.vm[action], answered - [...refused.values()].flat().length, answered));
  };
  if (rows.length === 0 && !outcome) return null;
  return (
    <div className="bulk">
      {rows.length > 0 && (
        <div role="group" aria-label={words.doing.chosen(rows.length)}>
          <strong>{words.doing.chosen(rows.length)}</strong>
          {OFFERED.map((action) => (
            <Button key={action} variant="secondary" size="sm" isAriaDisabled={isBusy} onClick={() => void run(action)}>
              {words.doing.vm[action]}
            </Button>
          ))}
          <Button variant="link" size="sm" onClick={clear}>
            {words.clear}
          </Button>
        </div>
      )}
      {outcome && (
        <div role="status">
          <p>{words.doing.bulkDone(words.doing.vm[outcome.action], outcome.answered - count(outcome), outcome.requested)}</p>
          {[...outcome.refused].map(([reason, names]) => (
            <p key={reason}>
              <strong>{names.slice(0, NAMES_SHOWN).join(", ")}</strong>
              {names.length > NAMES_SHOWN && ` ${words.more(names.length - NAMES_SHOWN)}`}: {capital(words.reason(reason))}
            </p>
          ))}
        </div>
      )}
    </div>
  );
}

function count({ refused }: Outcome): number {
  return [...refused.values()].reduce((sum, names) => sum + names.length, 0);
}
