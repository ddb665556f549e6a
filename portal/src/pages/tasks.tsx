// The Tasks page: one line for each long operation, with its progress or its result.

import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useState } from "react";
import { Link } from "wouter";
import { Commands } from "../components/commands.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { useCanViewSite } from "../session.ts";
import { TaskTable } from "../tasks/table.tsx";
import { isActive, type Task } from "../tasks/tasks.ts";

const FILTERS = { all: () => true, active: isActive, failed: ({ state }: Task) => state === "failed" };
type Filter = keyof typeof FILTERS;

const FAILED_REQUESTS_PAGE = "/events?severity=warning&q=RequestFailed";

export function TasksPage() {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  const canViewSite = useCanViewSite();
  const { value: tasks, error } = useLiveResource<Task[]>("/v1/tasks");
  const [filter, setFilter] = useState<Filter>("all");
  const commands = [
    [texts.all, "quorate task list --all"],
    [texts.wait, "quorate task wait TASK"],
    [texts.cancel, "quorate task cancel TASK"],
  ] as const;
  const actions = (
    <>
      {canViewSite && <Link href="/backups/tasks">{catalog.backups.backupTasks}</Link>}
      {canViewSite && <Link href="/events">{catalog.events}</Link>}
      <Commands commands={commands} />
    </>
  );
  return (
    <Page title={texts.title} actions={actions}>
      <TaskTable
        rows={{ value: tasks?.filter(FILTERS[filter]) ?? null, error }}
        empty={filter === "all" ? texts.none : catalog.nothingFound}
        toolbar={
          <ToggleGroup aria-label={catalog.columns.status} isCompact>
            {(Object.keys(FILTERS) as Filter[]).map((it) => (
              <ToggleGroupItem key={it} text={texts.filters[it]} isSelected={filter === it} onChange={() => setFilter(it)} />
            ))}
          </ToggleGroup>
        }
      />
      {filter === "failed" && canViewSite && (
        <p className="aside failed-requests">
          {texts.rejectedAreNoTasks} <Link href={FAILED_REQUESTS_PAGE}>{texts.failedRequests}</Link>
        </p>
      )}
    </Page>
  );
}
