// The Tasks page: one line for each long operation, with its progress or its result.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useState } from "react";
import { Link } from "wouter";
import { Commands } from "../components/commands.tsx";
import { useLogFormatter } from "../components/log.tsx";
import { Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { searchRows } from "../networks/tables.tsx";
import { useSeesSite } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { TaskTable } from "../tasks/table.tsx";
import { isActive, operationOf, type Task } from "../tasks/tasks.ts";

const TASKS_PER_PAGE = 100;

const FILTERS = { all: () => true, active: isActive, failed: ({ state }: Task) => state === "failed" };
type Filter = keyof typeof FILTERS;

const FAILED_REQUESTS_PAGE = "/events?severity=warning&q=RequestFailed";

export function TasksPage() {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  const seesSite = useSeesSite();
  const { value: tasks, error } = useItem<Task[]>("/v1/tasks");
  const { vms, hosts } = useSignal(site);
  const formatter = useLogFormatter(catalog);
  const [query, setQuery] = useState("");
  const [filter, setFilter] = useState<Filter>("all");
  const [shown, setShown] = useState(TASKS_PER_PAGE);
  const found = searchRows((tasks ?? []).filter(FILTERS[filter]), query, (task) =>
    [
      task.id,
      texts.kinds[operationOf(task)],
      task.subject,
      task.vm && vms.get(task.vm)?.name,
      ...[task.host, task.target_host].map((id) => hosts.get(id ?? -1)?.name),
      task.actor,
      task.detail,
    ].map((value) => value ?? null),
  );
  const commands = [
    [texts.all, "quorate task list --all"],
    [texts.wait, "quorate task wait TASK"],
    [texts.cancel, "quorate task cancel TASK"],
  ] as const;
  const actions = (
    <>
      {seesSite && <Link href="/backups/tasks">{catalog.backups.backupTasks}</Link>}
      {seesSite && <Link href="/events">{catalog.events}</Link>}
      <Commands of={commands} />
    </>
  );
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
      {found.length > shown && (
        <Button variant="secondary" size="sm" onClick={() => setShown(shown + TASKS_PER_PAGE)}>
          {texts.older}
        </Button>
      )}
    </Page>
  );
}
