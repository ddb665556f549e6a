// The migration dialog: the cluster or the user selects the destination host. Each selection triggers a dry run.

import { useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { shellQuote } from "../sanitize.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice } from "../components/field.tsx";
import type { VmRow } from "../rows.ts";
import { byName } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";
import { lastCompletedAction } from "./run-action.ts";
import { DryRunPreview, useDryRun } from "./dry-run.tsx";

export function MigrateDialog({ row, close }: { row: VmRow; close: () => void }) {
  const catalog = useCatalog();
  const hosts = useSignal(site, (it) => it.hosts);
  const [to, setTo] = useState("");
  const writeRequest: WriteRequest = { method: "POST", path: `/v1/vms/${row.id}/migrate`, body: to ? { host: to } : {} };
  const outlook = useDryRun(writeRequest);
  const others = [...hosts.values()]
    .filter(({ id, cluster }) => id !== row.host && cluster === row.cluster)
    .sort((a, b) => byName(a.name, b.name));
  return (
    <Dialog
      title={catalog.actions.migrateTitle(row.name)}
      does={catalog.actions.vm.migrate}
      command={`quorate vm migrate ${shellQuote(row.name)}${to && ` --to ${shellQuote(to)}`}`}
      isReady={outlook.error === null}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(catalog.actions.did(catalog.actions.vm.migrate, row.name)))}
      close={close}
    >
      <Choice
        label={catalog.host}
        value={to}
        change={setTo}
        of={[
          ["", catalog.actions.clusterChooses],
          ...others.map(({ name, status }) => [name, status === "Up" ? name : `${name} (${catalog.hostStatus[status]})`] as const),
        ]}
      />
      <DryRunPreview {...outlook} />
    </Dialog>
  );
}
