// Templates, and creating VMs from them.

import { Redirect } from "wouter";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../components/entries.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { RowMenu, RequestDialog } from "./dialogs.tsx";
import type { Schema } from "../schemas.ts";

export type TemplateView = Schema<"TemplateView">;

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
                  dialog: () => <Redirect to={`/new-vm?template=${it.id}`} />,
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
            {it.note && <small className="aside entry-note">{it.note}</small>}
          </li>
        )}
      </Entries>
    </Section>
  );
}
