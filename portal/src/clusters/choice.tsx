// The form fields that select a cluster, and the dialog that moves a host or VM to another one.

import { useState } from "react";
import { FormDialog } from "../components/form-dialog.tsx";
import { Choice } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { HostRow, VmRow } from "../rows.ts";
import { shellQuote } from "../sanitize.ts";
import { compareNames } from "../search.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";

interface Props {
  value: number | null;
  change: (cluster: number | null) => void;
}

/** `emptyLabel` is the text of an option that selects no cluster. `excludedId` omits a cluster. */
export function ClusterChoice({ value, change, emptyLabel, excludedId }: Props & { emptyLabel?: string; excludedId?: number }) {
  const catalog = useCatalog();
  const clusters = useSignal(site, (it) => it.clusters);
  const selectableClusters = [...clusters.values()].filter(({ id }) => id !== excludedId).sort((a, b) => compareNames(a.name, b.name));
  return (
    <Choice
      label={catalog.cluster}
      value={String(value ?? "")}
      change={(id) => change(id === "" ? null : Number(id))}
      options={[
        ...(emptyLabel === undefined ? [] : [["", emptyLabel] as const]),
        ...selectableClusters.map(({ id, name }) => [String(id), name] as const),
      ]}
    />
  );
}

/**
 * Appears only if there are several clusters. With `null`, the host chooses the first cluster that the user administers,
 * which the portal knows only for a site admin.
 */
export function NewVmCluster({ value, change }: Props) {
  const catalog = useCatalog();
  const clusters = useSignal(site, (it) => it.clusters);
  const { purpose } = useSession();
  if (clusters.size < 2) return null;
  if (purpose === "admin") return <ClusterChoice value={value ?? Math.min(...clusters.keys())} change={change} />;
  return <ClusterChoice value={value} change={change} emptyLabel={catalog.actions.clusterChooses} />;
}

export function MoveToClusterDialog({ noun, row, close }: { noun: "vm" | "host"; row: VmRow | HostRow; close: () => void }) {
  const texts = useCatalog().clusters;
  const clusters = useSignal(site, (it) => it.clusters);
  const [source] = useState(row.cluster);
  const [selected, select] = useState<number | null>(null);
  const target = selected === null ? undefined : clusters.get(selected);
  return (
    <FormDialog
      title={texts.moveTitle(row.name)}
      submitLabel={texts.move}
      command={`quorate ${noun} set ${shellQuote(row.name)} --cluster ${shellQuote(target?.name ?? "NAME")}`}
      request={target ? { method: "PUT", path: `/v1/${noun}s/${row.id}/cluster`, body: { cluster: String(target.id) } } : null}
      close={close}
    >
      <ClusterChoice value={selected} change={select} emptyLabel={texts.select} excludedId={source} />
      <p className="aside">{texts.moveHelp[noun]}</p>
    </FormDialog>
  );
}
