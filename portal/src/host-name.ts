// The name of a VM's host. A user without a site role gets no host rows, but the details of their VMs have the name.

import { useEffect } from "react";
import { readItem } from "./api.ts";
import type { VmRow } from "./rows.ts";
import { useCanViewSite } from "./session.ts";
import { Signal, useSignal } from "./signal.ts";
import { site } from "./stream.ts";
import type { VmView } from "./views.ts";

const fetchedNames = new Signal<ReadonlyMap<number, string>>(new Map());
/** One request for each host is enough, however many VMs it runs. */
const pendingHosts = new Set<number>();

export function useHostName({ id, host }: VmRow): string | undefined {
  const canViewSite = useCanViewSite();
  const fromRows = useSignal(site, (it) => it.hosts.get(host ?? -1)?.name);
  const fetched = useSignal(fetchedNames, (it) => it.get(host ?? -1));
  useEffect(() => {
    if (!canViewSite && host !== null && !fetchedNames.value.has(host) && !pendingHosts.has(host)) void fetchName(id, host);
  }, [canViewSite, id, host]);
  return fromRows ?? fetched;
}

async function fetchName(vm: string, host: number): Promise<void> {
  pendingHosts.add(host);
  // On failure the name stays empty, which does not justify an error message.
  const view = await readItem<VmView>(`/v1/vms/${vm}`).catch(() => null);
  pendingHosts.delete(host);
  if (view?.host != null && view.host_name !== null) fetchedNames.set(new Map(fetchedNames.value).set(view.host, view.host_name));
}
