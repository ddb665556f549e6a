// Resolves the names of deleted VMs. They have no rows, but the log has their names while it is retained.

import { useEffect, useMemo } from "react";
import { type CommandEvents, readLog } from "./events.ts";
import { Signal, useSignal } from "./signal.ts";
import { site } from "./stream.ts";

/** A log query accepts at most 64 terms. */
const MAX_IDS_PER_QUERY = 60;

const names = new Signal<ReadonlyMap<string, string>>(new Map());
const requested = new Set<string>();

export function useFormerNames(commands: readonly CommandEvents[] | undefined): ReadonlyMap<string, string> {
  return useFormerVmNames(useMemo(() => commands?.flatMap(({ events }) => events.map(({ data }) => ({ vm: data.vm }))), [commands]));
}

export function useFormerVmNames(items: readonly { vm: unknown }[] | undefined): ReadonlyMap<string, string> {
  const known = useSignal(names);
  useEffect(() => {
    const ids = new Set((items ?? []).map(({ vm }) => vm).filter((id) => typeof id === "string"));
    const unknown = [...ids].filter((id) => !site.value.vms.has(id) && !requested.has(id)).slice(0, MAX_IDS_PER_QUERY);
    if (unknown.length > 0) void fetchNames(unknown);
  }, [items, known]);
  return known;
}

async function fetchNames(ids: string[]): Promise<void> {
  for (const id of ids) requested.add(id);
  const entity = ids.map((id) => `vm/${id}`).join(",");
  // On failure the page shows IDs, which does not justify an error message.
  const commands = await readLog({ after_seq: "0", kind: "VmDefined,VmRenamed", entity }).catch(() => []);
  const found = commands.flatMap((command) => command.events).map(({ data }) => [String(data.vm), String(data.name)] as const);
  names.set(new Map([...names.value, ...found]));
}
