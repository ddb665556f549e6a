// Templates, and creating VMs from them.

import { useState } from "react";
import { NewVmCluster } from "../clusters/choice.tsx";
import { clonesPath } from "../clusters/clusters.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../components/entries.tsx";
import { Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { type DialogBaseProps, RowMenu, RequestDialog } from "./dialogs.tsx";

interface TemplateView {
  id: string;
  name: string;
  version: number;
  vcpus: number;
  memory_mib: number;
  ready: boolean;
}

export function Templates() {
  const catalog = useCatalog();
  const format = useFormat();
  return (
    <Section title={catalog.storage.templates}>
      <Entries of={useItem<TemplateView[]>("/v1/templates")} none={catalog.none} text={(it) => it.name}>
        {(it) => (
          <li key={it.id}>
            <strong>
              {it.name}@{it.version}
            </strong>
            <span>
              {it.vcpus} {catalog.units.vcpus(it.vcpus)}
            </span>
            <span>{it.ready ? format.mib(it.memory_mib) : catalog.storage.status("Locked")}</span>
            <RowMenu
              name={`${it.name}@${it.version}`}
              rowActions={[
                {
                  text: catalog.actions.createVm,
                  dialog: (dialogProps) => <CreateVmDialog {...dialogProps} template={it.id} />,
                },
                {
                  text: catalog.actions.vm.delete,
                  dialog: (dialogProps) => (
                    <RequestDialog
                      {...dialogProps}
                      loses={catalog.storage.lost}
                      writeRequest={{ method: "DELETE", path: `/v1/templates/${it.id}` }}
                    />
                  ),
                },
              ]}
            />
          </li>
        )}
      </Entries>
    </Section>
  );
}

function CreateVmDialog({ template, ...dialogProps }: DialogBaseProps & { template: string }) {
  const catalog = useCatalog();
  const [name, setName] = useState("");
  const [cluster, setCluster] = useState<number | null>(null);
  return (
    <RequestDialog
      {...dialogProps}
      writeRequest={name ? { method: "POST", path: clonesPath(cluster), body: { name, from: { template } } } : null}
    >
      <Field label={catalog.columns.name} value={name} change={setName} autoFocus />
      <NewVmCluster value={cluster} change={setCluster} />
    </RequestDialog>
  );
}
