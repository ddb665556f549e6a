// The simulated outcome for a host's guests. Changes nothing.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { Link } from "wouter";
import { postJson } from "../api.ts";
import type { RehearsalView } from "../views.ts";
import { useWords } from "../words/index.ts";
import { capital, Sentence } from "./command.tsx";
import { Refused } from "./refused.tsx";
import { Shape } from "./status.tsx";

export function Rehearsal({ host }: { host: string }) {
  const words = useWords();
  const [answer, setAnswer] = useState<{ title: string; view: RehearsalView } | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const questions = [
    [words.ifItWereLost, { host_loss: [host] }],
    [words.ifItWereEmptied, { maintenance: host }],
  ] as const;
  const rehearse = (title: string, suppose: object) => {
    postJson<RehearsalView>("/v1/rehearsals", suppose)
      .then((view) => {
        setAnswer({ title, view });
        setError(null);
      })
      .catch((error: unknown) => setError(error as Error));
  };
  return (
    <div className="rehearsal">
      {questions.map(([title, suppose]) => (
        <Button key={title} variant="secondary" size="sm" aria-pressed={answer?.title === title} onClick={() => rehearse(title, suppose)}>
          {title}
        </Button>
      ))}
      {error && <Refused error={error} />}
      <div role="status">{answer && <Fates {...answer.view} title={words.wouldFollow} />}</div>
    </div>
  );
}

export function Fates({ remarks, vms, title }: RehearsalView & { title: string }) {
  const words = useWords();
  return (
    <>
      <h3>{title}</h3>
      {remarks.map((remark) => (
        <p key={remark}>
          <Sentence text={capital(remark)} />
        </p>
      ))}
      {vms.length === 0 && remarks.length === 0 && <p>{words.nothingWouldMove}</p>}
      <ul className="leaving">
        {vms.map(({ vm, name, fate, to, why }) => (
          <li key={vm}>
            <Shape tone={fate === "waits" ? "held" : "good"} />
            <Link href={`/vms/${encodeURIComponent(name)}`}>{name}</Link>
            <span>{words.fate(fate, to ?? "", why ?? "")}</span>
          </li>
        ))}
      </ul>
    </>
  );
}
