// The connectivity check of a network, with the result of each host and each path.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { ErrorNotice, linkColumn } from "../admin/columns.tsx";
import { postJson } from "../api.ts";
import { TextWithCommands } from "../components/command.tsx";
import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { StatusIcon } from "../components/status.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { hostPage } from "../page-paths.ts";
import { pointInTime } from "../point-in-time.ts";
import { type HostCheck, networkApiPath, type NetworkCheck, type PathCheck } from "./networks.ts";

export function ConnectivityCheck({ network }: { network: string }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [result, setResult] = useState<NetworkCheck | Error | "running" | null>(null);
  if (pointInTime !== null) return null;
  const run = () => {
    setResult("running");
    // A check changes no state, so its response lacks the seq that `write` expects.
    postJson<NetworkCheck>(`${networkApiPath(network)}/check`, {}).then(setResult, (error: unknown) => setResult(error as Error));
  };
  const isRunning = result === "running";
  const { hosts = null, paths = [] } = result === null || isRunning || result instanceof Error ? {} : result;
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
      headerActions={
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
        <DataTable<HostCheck>
          id="network-check"
          label={texts.checkResults}
          rows={[...failed, ...passed]}
          sort="none"
          columns={[
            linkColumn(catalog.host, (it) => it.host_name, hostPage),
            { title: texts.peers, value: (it) => texts.peerCount(it.peers), noWrap: true },
            { title: texts.result, cell: (it) => (it.problem === null ? texts.noProblem : <ErrorNotice reason={it.problem} />) },
          ]}
        />
      )}
      {paths.length > 0 && <PathResults paths={paths} />}
    </Section>
  );
}

const STATUS_ORDER = ["failed", "untested", "ok"];
const TONES = { ok: "good", failed: "bad", untested: "idle" } as const;

function PathResults({ paths }: { paths: PathCheck[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const resultCell = ({ status, detail }: PathCheck) => (
    <span className="state">
      <StatusIcon tone={TONES[status]} />
      <span>
        {texts.pathStatuses[status]}
        {detail && ": "}
        <TextWithCommands text={catalog.reason(detail)} />
      </span>
    </span>
  );
  return (
    <DataTable<PathCheck>
      id="network-paths"
      label={texts.pathResults}
      rows={STATUS_ORDER.flatMap((status) => paths.filter((it) => it.status === status))}
      sort="none"
      columns={[
        linkColumn(catalog.host, (it) => it.host_name, hostPage),
        { title: texts.path, value: (it) => texts.paths[it.path], noWrap: true },
        { title: texts.pathTarget, value: (it) => it.target, noWrap: true },
        { title: texts.result, cell: resultCell },
      ]}
    />
  );
}
