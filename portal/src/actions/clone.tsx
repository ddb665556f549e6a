// The dialog for cloning a VM. It opens the page of the clone, which shows the job that copies the disks.

import { useState } from "react";
import { useLocation } from "wouter";
import { write } from "../api.ts";
import { ClusterChoice } from "../clusters/choice.tsx";
import { clonesPath } from "../clusters/clusters.ts";
import { Checkbox, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { VmRow } from "../rows.ts";
import { shellQuote } from "../sanitize.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { FormDialog } from "../components/form-dialog.tsx";

const FIELDS = { name: ["VM name", "name-taken"] };

export function CloneDialog({ row, close }: { row: VmRow; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.actions.clone;
  const [, navigate] = useLocation();
  const clusters = useSignal(site, (it) => it.clusters);
  const [typedName, setName] = useState("");
  const [cluster, setCluster] = useState(row.cluster);
  const [keepsTpm, setKeepsTpm] = useState(false);
  const name = typedName.trim().normalize("NFC");
  const otherCluster = cluster === row.cluster ? undefined : clusters.get(cluster);
  const body = { name, from: { vm: row.id }, keep_tpm: keepsTpm };
  return (
    <FormDialog
      title={texts.title(row.name)}
      submitLabel={texts.submit}
      command={`quorate vm clone ${shellQuote(row.name)} ${shellQuote(name || "NAME")}${otherCluster ? ` --cluster ${shellQuote(otherCluster.name)}` : ""}${keepsTpm ? " --keep-tpm" : ""}`}
      request={name ? { method: "POST", path: clonesPath(otherCluster?.id ?? null), body } : null}
      fields={FIELDS}
      send={(request) => write(request).then(() => navigate(`/vms/${encodeURIComponent(name)}`))}
      close={close}
    >
      {(errorOf) => (
        <>
          <Field label={catalog.columns.name} value={typedName} change={setName} errorMessage={errorOf("name")} isRequired autoFocus />
          {clusters.size > 1 && <ClusterChoice value={cluster} change={(id) => setCluster(id ?? row.cluster)} />}
          <Checkbox label={catalog.vmForm.keepTpm} help={catalog.vmForm.keepTpmHelp} value={keepsTpm} change={setKeepsTpm} />
          <p className="aside">{texts.help}</p>
        </>
      )}
    </FormDialog>
  );
}
