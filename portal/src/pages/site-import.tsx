// The guided import of a running oVirt engine.

import { useState } from "react";
import { Link } from "wouter";
import { Page } from "../components/page.tsx";
import { PageTabs } from "../components/page-tabs.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { usePoll } from "../poll.ts";
import { useSignal } from "../signal.ts";
import { EngineConnectionForm } from "../site-import/connect.tsx";
import { PlanReview } from "../site-import/plan.tsx";
import { RunPanel } from "../site-import/run-panel.tsx";
import {
  isActive,
  isConnectionComplete,
  type Plan,
  type ImportRun,
  RUNS_PATH,
  SITE_IMPORT_PAGE,
  engineConnection,
} from "../site-import/runs.ts";
import { ImportedVms } from "../site-import/vms.tsx";

const RUNS_INTERVAL_MS = 1_000;

/** The newest plan of this host, with the edits that have not been applied yet. */
function usePlan(runs: readonly ImportRun[]) {
  const id = runs.find((run) => run.has_plan)?.id;
  const { value, error } = usePoll<{ item: ImportRun }>(id === undefined ? null : `${RUNS_PATH}/${id}`);
  const [edited, setEdited] = useState<{ id: number | undefined; plan: Plan } | null>(null);
  const plan = edited && edited.id === id ? edited.plan : (value?.item.plan ?? null);
  return { plan, error, exists: id !== undefined, change: (plan: Plan) => setEdited({ id, plan }) };
}

export function SiteImportPage({ tab }: { tab: string | undefined }) {
  const texts = useCatalog().siteImport;
  const { value, error } = usePoll<{ items: ImportRun[] }>(RUNS_PATH, RUNS_INTERVAL_MS);
  const runs = value?.items ?? [];
  const { plan, change, ...planState } = usePlan(runs);
  const disabledReason = !useSignal(engineConnection, isConnectionComplete) && texts.needsPassword;
  const isPlanning = runs.some((run) => run.step === "plan" && isActive(run));
  // A complete plan is its own result.
  const visibleRuns = runs.filter((run, index) => isActive(run) || (index === 0 && !(run.step === "plan" && run.state === "succeeded")));
  const tabs = [
    { to: SITE_IMPORT_PAGE, text: texts.tabs.connect },
    { to: `${SITE_IMPORT_PAGE}/plan`, text: texts.tabs.plan },
    { to: `${SITE_IMPORT_PAGE}/vms`, text: texts.tabs.vms },
  ];
  const isConnectTab = tab !== "plan" && tab !== "vms";
  const failure = error ?? planState.error;
  return (
    <Page title={texts.title} subtitle={texts.lead}>
      <PageTabs label={texts.title} tabs={tabs} />
      {failure && <RequestError error={failure} />}
      {!isConnectTab && disabledReason && (
        <p className="banner">
          <Link href={SITE_IMPORT_PAGE}>{texts.needsPassword}</Link>
        </p>
      )}
      {visibleRuns.map((run) => (
        <RunPanel key={run.id} run={run} />
      ))}
      {isConnectTab && <EngineConnectionForm plan={plan} />}
      {tab === "plan" && !isPlanning && plan && <PlanReview plan={plan} change={change} disabledReason={disabledReason} />}
      {tab === "plan" && !isPlanning && value && !planState.exists && <p className="aside">{texts.noPlan}</p>}
      {tab === "vms" && <ImportedVms disabledReason={disabledReason} />}
    </Page>
  );
}
