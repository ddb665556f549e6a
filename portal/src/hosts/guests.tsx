// The VMs that run on a host.

import { useMemo, useState } from "react";
import { Link } from "wouter";
import { Section } from "../components/page.tsx";
import { VmTable } from "../components/vm-table.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { HostRow } from "../rows.ts";
import { firstOf, orderOf, searchPage, type Sorting } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";

const GUESTS_SHOWN = 100;
/** Columns hidden on this page because they are redundant or too wide. */
const HIDDEN_COLUMNS = ["host", "cluster", "address", "usage", "ha"] as const;

export function Guests({ host }: { host: HostRow }) {
  const catalog = useCatalog();
  const format = useFormat();
  const { vms, hosts, clusters } = useSignal(site);
  const [sorting, sort] = useState<Sorting>({ by: "name", down: false });
  const found = useMemo(() => {
    const here = [...vms.values()].filter((vm) => vm.host === host.id);
    return firstOf(here, orderOf(sorting, { hosts, clusters }), GUESTS_SHOWN);
  }, [vms, hosts, clusters, host.id, sorting]);
  return (
    <Section title={catalog.guests(host.vms)}>
      {found.count === 0 ? (
        <p className="aside">{catalog.noGuests}</p>
      ) : (
        <VmTable rows={found.rows} label={catalog.vms} question="" sorting={sorting} sort={sort} without={HIDDEN_COLUMNS} />
      )}
      {found.count > GUESTS_SHOWN && (
        <p className="aside">
          <Link href={searchPage("host", host.name)}>
            {catalog.moreVms(format.number(GUESTS_SHOWN), format.number(found.count - GUESTS_SHOWN))}
          </Link>
        </p>
      )}
    </Section>
  );
}
