// The searchable VM list: the first 100 matches and the number of remaining ones.

import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import { useCallback, useDeferredValue, useMemo, useState } from "react";
import { useLocation, useSearchParams } from "wouter";
import { Bulk } from "../doing/bulk.tsx";
import { DoButton } from "../doing/do-button.tsx";
import { useFormat } from "../format.ts";
import { moment } from "../moment.ts";
import { SEARCH_ID } from "../frame/keys.ts";
import { Empty } from "../parts/empty.tsx";
import { Page } from "../parts/page.tsx";
import { VmTable } from "../parts/vm-table.tsx";
import { VM_STATUSES, type VmRow, type VmStatus } from "../rows.ts";
import { COLUMNS, find, orderOf, type Sorting } from "../search.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import type { Site } from "../site.ts";
import { site } from "../stream.ts";
import { useWords } from "../words/index.ts";

const SHOWN = 100;
const NONE: ReadonlySet<string> = new Set();

export function VmsPage() {
  const words = useWords();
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
    const names = { hosts, status: ({ status }: VmRow) => words.vmStatus[status] };
    return find(vms.values(), deferredQuery, names, orderOf(sorting, hosts), SHOWN);
  }, [vms, hosts, deferredQuery, sorting, words]);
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
      <Page title={words.vms} actions={create}>
        <Empty title={words.noVms} text={words.firstVm} command={words.firstVmCommand} />
      </Page>
    );
  }
  return (
    <Page title={words.vms} actions={create}>
      <div className="search">
        <SearchInput
          searchInputId={SEARCH_ID}
          aria-label={words.searchVms}
          placeholder={words.searchVms}
          value={query}
          onChange={(_, value) => change("q", value)}
          onClear={() => change("q", "")}
          resetButtonLabel={words.clear}
        />
        <Statuses vms={vms} query={query} choose={(value) => change("q", value)} />
      </div>
      <Bulk rows={[...chosen].flatMap((id) => vms.get(id) ?? [])} clear={() => setChosen(NONE)} />
      {found.count === 0 ? (
        <Empty title={words.nothingFound} text={words.searchHelp} />
      ) : (
        <VmTable
          rows={found.rows}
          label={words.vms}
          question={deferredQuery}
          sorting={sorting}
          {...(moment === null && { chosen, choose })}
          sort={({ by, down }) => change("sort", `${down ? "-" : ""}${by}`)}
        />
      )}
      <p className="count" role="status">
        {found.count > SHOWN && words.moreVms(format.number(SHOWN), format.number(found.count - SHOWN))}
      </p>
    </Page>
  );
}

export function CreateButton() {
  const words = useWords();
  const [, go] = useLocation();
  const { can_create_vms } = useSession();
  return (
    <DoButton may={can_create_vms && "possible"} onClick={() => go("/new-vm")}>
      {words.doing.createVm}
    </DoButton>
  );
}

/** VM counts by status; each count applies a search filter. */
function Statuses({ vms, query, choose }: { vms: Site["vms"]; query: string; choose: (query: string) => void }) {
  const words = useWords();
  const format = useFormat();
  const counts = useMemo(() => {
    const counts = new Map<VmStatus, number>();
    for (const { status } of vms.values()) counts.set(status, (counts.get(status) ?? 0) + 1);
    return counts;
  }, [vms]);
  const present = VM_STATUSES.filter((status) => counts.has(status));
  if (present.length < 2) return null;
  return (
    <div className="statuses" role="group" aria-label={words.columns.status}>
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
            {words.vmStatus[status]} <span>{format.number(counts.get(status) ?? 0)}</span>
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
