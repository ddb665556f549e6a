// The searchable VM list: the first 100 matches and the number of remaining ones.

import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import { type ReactNode, useMemo, useSyncExternalStore } from "react";
import { Link, useLocation, useSearchParams } from "wouter";
import { Bulk } from "../actions/bulk.tsx";
import { ActionButton } from "../actions/action-button.tsx";
import { useFormat } from "../format.ts";
import { useVmSearch } from "../live-search.ts";
import { pointInTime } from "../point-in-time.ts";
import { SEARCH_ID } from "../shell/shortcuts.ts";
import { Empty } from "../components/empty.tsx";
import { NoVms } from "../components/no-vms.tsx";
import { Page } from "../components/page.tsx";
import { SearchError } from "../components/search-error.tsx";
import { useSelection } from "../components/selection.ts";
import { VmTable } from "../components/vm-table.tsx";
import { VM_STATUSES, type VmStatus } from "../rows.ts";
import { COLUMNS, firstOf, orderOf, rowsOf, type Sorting, splitStatus } from "../search.ts";
import { useSeesInventory } from "../projects/membership.ts";
import { selectedProject } from "../projects/selection.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import type { Site } from "../site.ts";
import { site } from "../stream.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { ImportVmButton } from "../transfer/import-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";

const SHOWN = 100;

/** The columns that do not fit, by window width. Up to 900 px, the cells of a row wrap instead. */
const LAYOUTS = [
  {
    media: matchMedia("(900px < width <= 1200px)"),
    oneCluster: ["cluster", "usage", "ha", "since"],
    several: ["cluster", "usage", "ha", "since"],
  },
  { media: matchMedia("(width < 1500px)"), oneCluster: ["cluster", "since"], several: ["vcpus", "since"] },
  { media: matchMedia("(width < 1700px)"), oneCluster: ["cluster"], several: ["since"] },
] as const;
const WIDE_LAYOUT = { oneCluster: ["cluster"], several: [] } as const;

function onResize(listener: () => void): () => void {
  const stop = new AbortController();
  for (const { media } of LAYOUTS) media.addEventListener("change", listener, { signal: stop.signal });
  return () => stop.abort();
}

/** `children` are rendered below the list. */
export function VmsPage({ children }: { children?: ReactNode }) {
  const catalog = useCatalog();
  const format = useFormat();
  const { vms, hosts, clusters } = useSignal(site);
  const layout = useSyncExternalStore(onResize, () => LAYOUTS.find(({ media }) => media.matches) ?? WIDE_LAYOUT);
  const [address, setAddress] = useSearchParams();
  const query = address.get("q") ?? "";
  const sort = address.get("sort");
  const sorting = useMemo(() => sortingOf(sort), [sort]);
  const change = (name: string, value: string) =>
    setAddress(
      (before) => {
        if (value) before.set(name, value);
        else before.delete(name);
        return before;
      },
      { replace: true },
    );
  const { matches, failure } = useVmSearch(query);
  const found = useMemo(
    () => matches && firstOf(rowsOf(vms, matches.ids), orderOf(sorting, { hosts, clusters }), SHOWN),
    [vms, hosts, clusters, matches, sorting],
  );
  const create = (
    <>
      <TasksLink />
      <CreateButton />
      <ImportVmButton />
    </>
  );
  const listed = found?.rows ?? [];
  const { selected, select, clear } = useSelection(listed.map((row) => row.id));
  if (vms.size === 0) {
    return (
      <Page title={catalog.vms} actions={create}>
        <NoVms />
        {children}
      </Page>
    );
  }
  return (
    <Page title={catalog.vms} actions={create}>
      <div className="search">
        <SearchInput
          searchInputId={SEARCH_ID}
          aria-label={catalog.searchVms}
          placeholder={catalog.searchVms}
          value={query}
          onChange={(_, value) => change("q", value)}
          onClear={() => change("q", "")}
          resetButtonLabel={catalog.clear}
        />
        <Statuses vms={vms} query={query} choose={(value) => change("q", value)} />
      </div>
      {failure && (
        <div className="search-error">
          <SearchError error={failure.error} />
          {found && <p className="aside">{catalog.previousResults}</p>}
        </div>
      )}
      <Bulk rows={listed.filter((row) => selected.has(row.id))} clear={clear} />
      {found?.count === 0 && <Empty title={catalog.nothingFound} text={catalog.searchHelp} />}
      {matches && found && found.count > 0 && (
        <VmTable
          rows={found.rows}
          label={catalog.vms}
          question={matches.query}
          without={clusters.size > 1 ? layout.several : layout.oneCluster}
          sorting={sorting}
          {...(pointInTime === null && { chosen: selected, choose: select })}
          sort={({ by, down }) => change("sort", `${down ? "-" : ""}${by}`)}
        />
      )}
      <p className="count" role="status">
        {found && found.count > SHOWN && catalog.moreVms(format.number(SHOWN), format.number(found.count - SHOWN))}
      </p>
      {children}
    </Page>
  );
}

/** A user without a site role or a project has no navigation. */
export function TasksLink() {
  const catalog = useCatalog();
  return !useSeesInventory() && <Link href={TASKS_PAGE}>{catalog.tasks.title}</Link>;
}

export function CreateButton() {
  const catalog = useCatalog();
  const [, go] = useLocation();
  const { can_create_vms } = useSession();
  return (
    <ActionButton may={can_create_vms ? "possible" : undefined} onClick={() => go("/new-vm")}>
      {catalog.actions.createVm}
    </ActionButton>
  );
}

/** VM counts by status; each count applies a search filter. */
function Statuses({ vms, query, choose }: { vms: Site["vms"]; query: string; choose: (query: string) => void }) {
  const catalog = useCatalog();
  const format = useFormat();
  const counts = useMemo(() => {
    const counts = new Map<VmStatus, number>();
    for (const { status } of vms.values()) counts.set(status, (counts.get(status) ?? 0) + 1);
    return counts;
  }, [vms]);
  const present = VM_STATUSES.filter((status) => counts.has(status));
  if (present.length < 2) return null;
  const { status: selected, rest } = splitStatus(query);
  // The rows include all projects.
  const hasCounts = selectedProject() === null;
  return (
    <div className="statuses" role="group" aria-label={catalog.columns.status}>
      {present.map((status) => {
        const isChosen = status === selected;
        return (
          <button
            key={status}
            type="button"
            aria-pressed={isChosen}
            onClick={() => choose(isChosen ? rest : `${rest} status=${status.toLowerCase()}`.trim())}
          >
            {catalog.vmStatus[status]} {hasCounts && <span>{format.number(counts.get(status) ?? 0)}</span>}
          </button>
        );
      })}
    </div>
  );
}

function sortingOf(text: string | null): Sorting {
  const by = COLUMNS.find((column) => column === text?.replace("-", ""));
  return { by: by ?? "name", down: by !== undefined && text?.startsWith("-") === true };
}
