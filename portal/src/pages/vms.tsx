// The searchable VM list. The URL has the search and the order.

import { type ReactNode, useMemo } from "react";
import { Link, useLocation, useSearchParams } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { useFormat } from "../format.ts";
import { useVmSearch } from "../live-search.ts";
import { Empty } from "../components/empty.tsx";
import { NoVms } from "../components/no-vms.tsx";
import { Page } from "../components/page.tsx";
import { SearchError } from "../components/search-error.tsx";
import { VmTable } from "../components/vm-table.tsx";
import { VM_STATUSES, type VmRow, type VmStatus } from "../rows.ts";
import { vmRowsByIds, splitStatusFilter } from "../search.ts";
import { useCanViewInventory } from "../projects/membership.ts";
import { selectedProject } from "../projects/selection.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import type { Site } from "../site.ts";
import { site } from "../stream.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { ImportVmButton } from "../transfer/import-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";

/** `children` are rendered below the list. */
export function VmsPage({ children }: { children?: ReactNode }) {
  const catalog = useCatalog();
  const vms = useSignal(site, (it) => it.vms);
  const [searchParams, setSearchParams] = useSearchParams();
  const query = searchParams.get("q") ?? "";
  const setParam = (name: string, value: string) =>
    setSearchParams(
      (params) => {
        if (value) params.set(name, value);
        else params.delete(name);
        return params;
      },
      { replace: true },
    );
  const { matches, failure } = useVmSearch(query);
  const rows = useMemo(() => matches && vmRowsByIds(vms, matches.ids), [vms, matches]);
  const pageActions = (
    <>
      <TasksLink />
      <ImportVmButton />
      <CreateVmButton />
    </>
  );
  const toolbar = (
    <>
      <StatusFilter vms={vms} rows={rows} query={query} setQuery={(value) => setParam("q", value)} />
      {failure && (
        <div className="search-error">
          <SearchError error={failure.error} />
          {rows && <p className="aside">{catalog.previousResults}</p>}
        </div>
      )}
    </>
  );
  if (vms.size === 0) {
    return (
      <Page title={catalog.vms} actions={pageActions}>
        <NoVms />
        {children}
      </Page>
    );
  }
  return (
    <Page title={catalog.vms} actions={pageActions}>
      <VmTable
        rows={rows ?? (failure && [])}
        empty={<Empty title={catalog.nothingFound} text={catalog.searchHelp} />}
        searchLabel={catalog.searchVms}
        search={{ typed: query, applied: matches?.query ?? "", change: (value) => setParam("q", value) }}
        sort={searchParams.get("sort") ?? "name"}
        onSort={(sort) => setParam("sort", sort)}
        toolbar={toolbar}
      />
      {children}
    </Page>
  );
}

/** A user without a site role or a project has no navigation. */
export function TasksLink() {
  const catalog = useCatalog();
  return !useCanViewInventory() && <Link href={TASKS_PAGE}>{catalog.tasks.title}</Link>;
}

export function CreateVmButton() {
  const catalog = useCatalog();
  const [, navigate] = useLocation();
  const { can_create_vms } = useSession();
  return (
    <ActionButton availability={can_create_vms ? "possible" : undefined} onClick={() => navigate("/new-vm")}>
      {catalog.actions.createVm}
    </ActionButton>
  );
}

function countByStatus(rows: Iterable<VmRow>): Map<VmStatus, number> {
  const counts = new Map<VmStatus, number>();
  for (const { status } of rows) counts.set(status, (counts.get(status) ?? 0) + 1);
  return counts;
}

interface StatusFilterProps {
  vms: Site["vms"];
  /** The results of `query`. */
  rows: readonly VmRow[] | null;
  query: string;
  setQuery: (query: string) => void;
}

/** VM counts by status; each count applies a search filter. */
function StatusFilter({ vms, rows, query, setQuery }: StatusFilterProps) {
  const catalog = useCatalog();
  const format = useFormat();
  const totalCounts = useMemo(() => countByStatus(vms.values()), [vms]);
  const matchCounts = useMemo(() => rows && countByStatus(rows), [rows]);
  const presentStatuses = VM_STATUSES.filter((status) => totalCounts.has(status));
  if (presentStatuses.length < 2) return null;
  const { status: selected, rest } = splitStatusFilter(query);
  // Results with one status do not show how many VMs of another status match the search or the project.
  const counts = selected === null ? matchCounts : rest === "" && selectedProject() === null && totalCounts;
  return (
    <div className="statuses" role="group" aria-label={catalog.columns.status}>
      {presentStatuses.map((status) => {
        const isSelected = status === selected;
        return (
          <button
            key={status}
            type="button"
            aria-pressed={isSelected}
            onClick={() => setQuery(isSelected ? rest : `${rest} status=${status.toLowerCase()}`.trim())}
          >
            {catalog.vmStatus[status]} {counts && <span>{format.number(counts.get(status) ?? 0)}</span>}
          </button>
        );
      })}
    </div>
  );
}
