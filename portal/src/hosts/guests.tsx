// The VMs that run on a host.

import { useMemo } from "react";
import { Section } from "../components/page.tsx";
import { VmTable } from "../components/vm-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { HostRow } from "../rows.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";

export function Guests({ host }: { host: HostRow }) {
  const catalog = useCatalog();
  const vms = useSignal(site, (it) => it.vms);
  const rows = useMemo(() => [...vms.values()].filter((vm) => vm.host === host.id), [vms, host.id]);
  return (
    <Section title={catalog.guests(host.vms)}>
      <VmTable rows={rows} empty={catalog.noGuests} hiddenColumns={["host", "cluster"]} />
    </Section>
  );
}
