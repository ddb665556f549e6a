// The simulated outcome for a host's guests, or for the start of a VM. Changes nothing.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useState } from "react";
import { Link } from "wouter";
import { postJson } from "../api.ts";
import type { Schema } from "../schemas.ts";
import type { SimulationView } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
import { capitalize, TextWithCommands } from "./command.tsx";
import { RequestError } from "./request-error.tsx";
import { StatusIcon } from "./status.tsx";

export function Simulation(subject: { host: string } | { vm: string }) {
  const catalog = useCatalog();
  const [result, setResult] = useState<{ title: string; view: SimulationView } | null>(null);
  const [error, setError] = useState<Error | null>(null);
  const scenarios: [title: string, scenario: Schema<"Suppose">][] =
    "vm" in subject
      ? [[catalog.tasks.simulateStart, { start: subject.vm }]]
      : [
          [catalog.simulateFailure, { host_loss: [subject.host] }],
          [catalog.simulateMaintenance, { maintenance: subject.host }],
        ];
  const simulate = (title: string, scenario: object) => {
    postJson<SimulationView>("/v1/rehearsals", scenario)
      .then((view) => {
        setResult({ title, view });
        setError(null);
      })
      .catch((error: unknown) => setError(error as Error));
  };
  return (
    <div className="rehearsal">
      {scenarios.map(([title, scenario]) => (
        <Button key={title} variant="secondary" size="sm" aria-pressed={result?.title === title} onClick={() => simulate(title, scenario)}>
          {title}
        </Button>
      ))}
      {error && <RequestError error={error} />}
      <div role="status">{result && <SimulationResult {...result.view} title={catalog.simulationResult} />}</div>
    </div>
  );
}

export function SimulationResult({ remarks, vms, title }: SimulationView & { title: string }) {
  const catalog = useCatalog();
  return (
    <>
      <h3>{title}</h3>
      {remarks.map((remark) => (
        <p key={remark}>
          <TextWithCommands text={capitalize(remark)} />
        </p>
      ))}
      {vms.length === 0 && remarks.length === 0 && <p>{catalog.nothingWouldMove}</p>}
      <ul className="leaving">
        {vms.map(({ vm, name, fate: outcome, to, why }) => (
          <li key={vm}>
            <StatusIcon tone={outcome === "waits" ? "waiting" : "good"} />
            <Link href={`/vms/${encodeURIComponent(name)}`}>{name}</Link>
            <span>{catalog.fate(outcome, to ?? "", why ?? "")}</span>
          </li>
        ))}
      </ul>
    </>
  );
}
