// The dialog that turns ballooning and KSM on or off in a cluster.

import { useState } from "react";
import { WriteDialog } from "../actions/write-dialog.tsx";
import { Checkbox } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { changedFields, type ClusterView, memoryPolicyOf } from "./clusters.ts";

export function MemoryDialog({ cluster, close }: { cluster: ClusterView; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const before = memoryPolicyOf(cluster);
  const [ballooning, setBallooning] = useState(before.ballooning);
  const [ksm, setKsm] = useState(before.ksm);
  const body = changedFields(before, { ballooning, ksm });
  const flags = Object.entries(body ?? {}).map(([name, value]) => ` --${name} ${String(value)}`);
  return (
    <WriteDialog
      title={texts.memoryOf(cluster.name)}
      does={catalog.actions.save}
      command={`quorate cluster set ${shellQuote(cluster.name)}${flags.join("")}`}
      writeRequest={body && { method: "PATCH", path: `/v1/clusters/${cluster.id}/memory`, body }}
      close={close}
    >
      <Checkbox label={texts.ballooning} value={ballooning} change={setBallooning} means={texts.ballooningHelp} />
      <Checkbox label={texts.ksm} value={ksm} change={setKsm} means={texts.ksmHelp} />
    </WriteDialog>
  );
}
