// Templates, and creating VMs from them.

import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../parts/entries.tsx";
import { Section } from "../parts/page.tsx";
import { useWords } from "../words/index.ts";
import { NameDialog, RowMenu, RequestDialog } from "./dialogs.tsx";

interface TemplateView {
  id: string;
  name: string;
  version: number;
  vcpus: number;
  memory_mib: number;
  ready: boolean;
}

export function Templates() {
  const words = useWords();
  const format = useFormat();
  return (
    <Section title={words.storage.templates}>
      <Entries of={useItem<TemplateView[]>("/v1/templates")} none={words.none} text={(it) => it.name}>
        {(it) => (
          <li key={it.id}>
            <strong>
              {it.name}@{it.version}
            </strong>
            <span>
              {it.vcpus} {words.units.vcpus(it.vcpus)}
            </span>
            <span>{it.ready ? format.mib(it.memory_mib) : words.storage.status("Locked")}</span>
            <RowMenu
              name={`${it.name}@${it.version}`}
              rowActions={[
                {
                  text: words.doing.createVm,
                  dialog: (dialogProps) => <NameDialog {...dialogProps} path="/v1/clones" from={{ template: it.id }} />,
                },
                {
                  text: words.doing.vm.delete,
                  dialog: (dialogProps) => (
                    <RequestDialog
                      {...dialogProps}
                      loses={words.storage.lost}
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
