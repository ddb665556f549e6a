// Simulates the simultaneous failure of several hosts, such as a rack, and shows the effect on guests. Changes nothing.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { postJson } from "../api.ts";
import { Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useSelection } from "../components/selection.ts";
import { SimulationResult } from "../components/simulation.tsx";
import { HostState } from "../components/status.tsx";
import type { HostRow } from "../rows.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import type { SimulationView } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
import { groupByFailureDomain } from "./hosts.tsx";

export function SimulatePage() {
  const catalog = useCatalog();
  const hosts = useSignal(site, (it) => it.hosts);
  const { selected: lostHosts, select } = useSelection([...hosts.values()].map((host) => host.name));
  const [result, setResult] = useState<SimulationView | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const setLostByName = (names: readonly string[], isLost: boolean) => {
    select(names, isLost);
    setResult(null);
  };
  const simulate = () => {
    setError(null);
    postJson<SimulationView>("/v1/rehearsals", { host_loss: [...lostHosts] }).then(setResult, (error: unknown) => setError(error as Error));
  };
  return (
    <Page title={catalog.simulate.title} subtitle={catalog.simulate.means}>
      <div className="columns">
        <div className="panel racks">
          {groupByFailureDomain(hosts.values()).map(([domain, rows]) => (
            <fieldset key={domain}>
              <legend>
                <LossCheckbox
                  names={rows.map(({ name }) => name)}
                  text={domain || catalog.noDomain}
                  lostHosts={lostHosts}
                  setLost={setLostByName}
                />
              </legend>
              {rows.map((host) => (
                <HostLine key={host.id} host={host} lostHosts={lostHosts} setLost={setLostByName} />
              ))}
            </fieldset>
          ))}
        </div>
        <div className="panel" aria-live="polite">
          <Button size="sm" isAriaDisabled={lostHosts.size === 0} onClick={simulate}>
            {catalog.simulate.lose(lostHosts.size)}
          </Button>
          {error && <RequestError error={error} />}
          {result && <SimulationResult {...result} title={catalog.simulationResult} />}
        </div>
      </div>
    </Page>
  );
}

interface LossSelection {
  lostHosts: ReadonlySet<string>;
  setLost: (names: readonly string[], isLost: boolean) => void;
}

function HostLine({ host, ...choice }: { host: HostRow } & LossSelection) {
  const catalog = useCatalog();
  return (
    <p>
      <LossCheckbox names={[host.name]} text={host.name} {...choice} /> <HostState status={host.status} />{" "}
      <span>{catalog.guests(host.vms)}</span>
    </p>
  );
}

function LossCheckbox({ names, text, lostHosts, setLost }: { names: readonly string[]; text: string } & LossSelection) {
  return (
    <label>
      <input
        type="checkbox"
        checked={names.every((name) => lostHosts.has(name))}
        onChange={(event) => setLost(names, event.target.checked)}
      />
      {text}
    </label>
  );
}
