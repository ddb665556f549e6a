// The connectivity check of a physical network, with the result of each host.

import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { postJson } from "../api.ts";
import { capitalize, Sentence } from "../components/command.tsx";
import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useCatalog } from "../i18n/index.ts";
import { pointInTime } from "../point-in-time.ts";
import { useSession } from "../session.ts";
import { type HostCheck, networkApiPath, type NetworkCheck } from "./networks.ts";
import { DetailsTable } from "./tables.tsx";

export function ConnectivityCheck({ network }: { network: string }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [result, setResult] = useState<HostCheck[] | Error | "running" | null>(null);
  if (useSession().purpose !== "admin" || pointInTime !== null) return null;
  const run = () => {
    setResult("running");
    // A check changes no state, so its response lacks the seq that `write` expects.
    postJson<NetworkCheck>(`${networkApiPath(network)}/check`, {}).then(
      ({ hosts }) => setResult(hosts),
      (error: unknown) => setResult(error as Error),
    );
  };
  const isRunning = result === "running";
  const hosts = Array.isArray(result) ? result : null;
  const failed = hosts?.filter(({ problem }) => problem !== null) ?? [];
  const passed = hosts?.filter(({ problem }) => problem === null) ?? [];
  const summary =
    failed.length > 0
      ? texts.checkFailed(failed.length, failed.length + passed.length)
      : passed.length > 1
        ? texts.checkPassed
        : texts.checkSingleHost;
  return (
    <Section
      title={texts.connectivity}
      beside={
        <ActionButton
          variant="secondary"
          isLoading={isRunning}
          isAriaDisabled={isRunning}
          spinnerAriaValueText={texts.checking}
          onClick={run}
        >
          {texts.check}
        </ActionButton>
      }
    >
      <p className="aside" role="status">
        {isRunning ? texts.checking : hosts ? summary : texts.checkHelp}
      </p>
      {result instanceof Error && <RequestError error={result} />}
      {hosts && (
        <DetailsTable
          label={texts.checkResults}
          rows={[...failed, ...passed]}
          keyOf={({ host_name }) => host_name}
          columns={[
            ["col-check-host", catalog.host, ({ host_name }) => <Link href={`/hosts/${encodeURIComponent(host_name)}`}>{host_name}</Link>],
            ["col-peers", texts.peers, ({ peers }) => texts.peerCount(peers)],
            [
              "col-result",
              texts.result,
              ({ problem }) => (
                <span className="check-result">
                  <StatusIcon tone={problem === null ? "good" : "bad"} />
                  <span>{problem === null ? texts.noProblem : <Sentence text={capitalize(catalog.reason(problem))} />}</span>
                </span>
              ),
            ],
          ]}
        />
      )}
    </Section>
  );
}
