// The searchable VM list: the first 100 matches and the number of remaining ones.

import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import { useCallback, useDeferredValue, useMemo, useState } from "react";
import { useLocation, useSearchParams } from "wouter";
import { Bulk } from "../actions/bulk.tsx";
import { ActionButton } from "../actions/action-button.tsx";
import { useFormat } from "../format.ts";
import { pointInTime } from "../point-in-time.ts";
import { SEARCH_ID } from "../shell/shortcuts.ts";
import { Empty } from "../components/empty.tsx";
import { Page } from "../components/page.tsx";
import { VmTable } from "../components/vm-table.tsx";
import { VM_STATUSES, type VmRow, type VmStatus } from "../rows.ts";
import { COLUMNS, find, orderOf, type Sorting } from "../search.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import type { Site } from "../site.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";

const SHOWN = 100;
const NONE: ReadonlySet<string> = new Set();

export function VmsPage() {
  const catalog = useCatalog();
  const format = useFormat();
  const { vms, hosts } = useSignal(site);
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
  const deferredQuery = useDeferredValue(query);
  const found = useMemo(() => {
    const names = { hosts, status: ({ status }: VmRow) => catalog.vmStatus[status] };
    return find(vms.values(), deferredQuery, names, orderOf(sorting, hosts), SHOWN);
  }, [vms, hosts, deferredQuery, sorting, catalog]);
  const create = <CreateButton />;
  const [chosen, setChosen] = useState<ReadonlySet<string>>(NONE);
  const choose = useCallback((ids: readonly string[], isChosen: boolean) => {
    setChosen((before) => {
      const after = new Set(before);
      for (const id of ids) {
        if (isChosen) after.add(id);
        else after.delete(id);
      }
      return after;
    });
  }, []);
  if (vms.size === 0) {
    return (
      <Page title={catalog.vms} actions={create}>
        <Empty title={catalog.noVms} text={catalog.firstVm} command={catalog.firstVmCommand} />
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
      <Bulk rows={[...chosen].flatMap((id) => vms.get(id) ?? [])} clear={() => setChosen(NONE)} />
      {found.count === 0 ? (
        <Empty title={catalog.nothingFound} text={catalog.searchHelp} />
      ) : (
        <VmTable
          rows={found.rows}
          label={catalog.vms}
          question={deferredQuery}
          sorting={sorting}
          {...(pointInTime === null && { chosen, choose })}
          sort={({ by, down }) => change("sort", `${down ? "-" : ""}${by}`)}
        />
      )}
      <p className="count" role="status">
        {found.count > SHOWN && catalog.moreVms(format.number(SHOWN), format.number(found.count - SHOWN))}
      </p>
    </Page>
  );
}

export function CreateButton() {
  const catalog = useCatalog();
  const [, go] = useLocation();
  const { can_create_vms } = useSession();
  return (
    <ActionButton may={can_create_vms && "possible"} onClick={() => go("/new-vm")}>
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
  return (
    <div className="statuses" role="group" aria-label={catalog.columns.status}>
      {present.map((status) => {
        const term = `status:${status.toLowerCase()}`;
        const isChosen = query.toLowerCase().split(/\s+/).includes(term);
        const others = query.split(/\s+/).filter((word) => !word.toLowerCase().startsWith("status:"));
        return (
          <button
            key={status}
            type="button"
            aria-pressed={isChosen}
            onClick={() => choose((isChosen ? others : [...others, term]).filter(Boolean).join(" "))}
          >
            {catalog.vmStatus[status]} <span>{format.number(counts.get(status) ?? 0)}</span>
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
