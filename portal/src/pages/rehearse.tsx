// Simulates the simultaneous failure of several hosts, such as a rack, and shows the effect on guests. Changes nothing.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { postJson } from "../api.ts";
import { Page } from "../parts/page.tsx";
import { Refused } from "../parts/refused.tsx";
import { Fates } from "../parts/rehearsal.tsx";
import { HostState } from "../parts/status.tsx";
import type { HostRow } from "../rows.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import type { RehearsalView } from "../views.ts";
import { useWords } from "../words/index.ts";
import { domainsOf } from "./hosts.tsx";

export function RehearsePage() {
  const words = useWords();
  const hosts = useSignal(site, (it) => it.hosts);
  const [lost, setLost] = useState<ReadonlySet<string>>(new Set());
  const [answer, setAnswer] = useState<RehearsalView | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const choose = (names: readonly string[], isLost: boolean) => {
    const others = [...lost].filter((name) => !names.includes(name));
    setLost(new Set(isLost ? [...others, ...names] : others));
    setAnswer(null);
  };
  const rehearse = () => {
    setError(null);
    postJson<RehearsalView>("/v1/rehearsals", { host_loss: [...lost] }).then(setAnswer, (error: unknown) => setError(error as Error));
  };
  return (
    <Page title={words.rehearse.title} lead={words.rehearse.means}>
      <div className="columns">
        <div className="panel racks">
          {domainsOf(hosts.values()).map(([domain, rows]) => (
            <fieldset key={domain}>
              <legend>
                <Lost names={rows.map(({ name }) => name)} text={domain || words.noDomain} lost={lost} choose={choose} />
              </legend>
              {rows.map((host) => (
                <Line key={host.id} host={host} lost={lost} choose={choose} />
              ))}
            </fieldset>
          ))}
        </div>
        <div className="panel" aria-live="polite">
          <Button size="sm" isAriaDisabled={lost.size === 0} onClick={rehearse}>
            {words.rehearse.lose(lost.size)}
          </Button>
          {error && <Refused error={error} />}
          {answer && <Fates {...answer} title={words.wouldFollow} />}
        </div>
      </div>
    </Page>
  );
}

interface Choice {
  lost: ReadonlySet<string>;
  choose: (names: readonly string[], isLost: boolean) => void;
}

function Line({ host, ...choice }: { host: HostRow } & Choice) {
  const words = useWords();
  return (
    <p>
      <Lost names={[host.name]} text={host.name} {...choice} /> <HostState status={host.status} /> <span>{words.guests(host.vms)}</span>
    </p>
  );
}

function Lost({ names, text, lost, choose }: { names: readonly string[]; text: string } & Choice) {
  return (
    <label>
      <input type="checkbox" checked={names.every((name) => lost.has(name))} onChange={(event) => choose(names, event.target.checked)} />
      {text}
    </label>
  );
}
