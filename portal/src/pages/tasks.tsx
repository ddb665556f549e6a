// The Tasks page: one line for each long operation, with its progress or its result.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useMemo, useState } from "react";
import { Link } from "wouter";
import { Commands } from "../components/commands.tsx";
import { useLogFormatter } from "../components/log.tsx";
import { Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { useLog } from "../events.ts";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { useFormerNames } from "../names.ts";
import { searchRows } from "../networks/tables.tsx";
import type { Schema } from "../schemas.ts";
import { useSeesSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { TaskTable } from "../tasks/table.tsx";
import { isActive, type Task, TASK_EVENT_KINDS, tasksOf } from "../tasks/tasks.ts";

const TASKS_PER_PAGE = 100;
const KINDS = TASK_EVENT_KINDS.join();

const FILTERS = { all: () => true, active: isActive, failed: ({ status }: Task) => status === "failed" };
type Filter = keyof typeof FILTERS;

const FAILED_REQUESTS_PAGE = "/events?severity=warning&q=RequestFailed";
const NO_LOG: ReturnType<typeof useLog> = { commands: [], after: 0, error: null, hasMore: false, older: () => undefined };

/** A user without a site role may not read the log, and gets only their storage jobs and running migrations. */
export function TasksPage() {
  return useSeesSite() ? <SiteTasks /> : <Tasks log={NO_LOG} />;
}

function SiteTasks() {
  return <Tasks log={useLog(KINDS, "kind")} />;
}

function Tasks({ log }: { log: ReturnType<typeof useLog> }) {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  const seesSite = useSeesSite();
  const jobs = useItem<Schema<"JobView">[]>("/v1/jobs");
  const { vms, hosts } = useSignal(site);
  const formerNames = useFormerNames(log.commands ?? undefined);
  const formatter = useLogFormatter(catalog, formerNames);
  const [query, setQuery] = useState("");
  const [filter, setFilter] = useState<Filter>("all");
  const [shown, setShown] = useState(TASKS_PER_PAGE);
  const tasks = useMemo(
    () => log.commands && jobs.value && tasksOf(log.commands, jobs.value, vms.values()),
    [log.commands, jobs.value, vms],
  );
  const found = searchRows((tasks ?? []).filter(FILTERS[filter]), query, ({ kind, subject, vm, host, to, actor, detail }) =>
    [
      texts.kinds[kind],
      subject,
      vm && (vms.get(vm)?.name ?? formerNames.get(vm)),
      ...[host, to].map((id) => hosts.get(id ?? -1)?.name),
      actor,
      detail,
    ].map((value) => value ?? null),
  );
  const error = log.error ?? jobs.error;
  const commands = [
    [texts.listJobs, "quorate job list --all"],
    [catalog.storage.cancelJob, "quorate job cancel JOB"],
    [catalog.actions.vm.cancel_migration, "quorate vm cancel-migration VM"],
  ] as const;
  const actions = (
    <>
      {seesSite && <Link href="/backups/tasks">{catalog.backups.backupTasks}</Link>}
      {seesSite && <Link href="/events">{catalog.events}</Link>}
      <Commands of={commands} />
    </>
  );
  const showOlder = () => {
    if (found.length <= shown) log.older();
    setShown(shown + TASKS_PER_PAGE);
  };
  return (
    <Page title={texts.title} actions={actions}>
      {error && <RequestError error={error} />}
      <div className="filters">
        <SearchBox label={texts.search} query={query} change={setQuery} />
        <ToggleGroup aria-label={catalog.columns.status} isCompact>
          {(Object.keys(FILTERS) as Filter[]).map((it) => (
            <ToggleGroupItem key={it} text={texts.filters[it]} isSelected={filter === it} onChange={() => setFilter(it)} />
          ))}
        </ToggleGroup>
      </div>
      {filter === "failed" && seesSite && (
        <p className="aside failed-requests">
          {texts.rejectedAreNoTasks} <Link href={FAILED_REQUESTS_PAGE}>{texts.failedRequests}</Link>
        </p>
      )}
      {tasks && (
        <div className="panel">
          {found.length === 0 && <p className="aside">{tasks.length === 0 ? texts.none : catalog.nothingFound}</p>}
          <TaskTable tasks={found.slice(0, shown)} formatter={formatter} />
        </div>
      )}
      {(found.length > shown || log.hasMore) && (
        <Button variant="secondary" size="sm" onClick={showOlder}>
          {texts.older}
        </Button>
      )}
    </Page>
  );
}
