// The hosts that keep the history. The check queries every host, so it runs only on request.

import { QueryDialog } from "../admin/result-dialog.tsx";
import { read } from "../api.ts";
import { Section } from "../components/page.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";

export function WarehouseHosts() {
  const catalog = useCatalog();
  const texts = catalog.site.history;
  const dialog = ({ title, close }: DialogBaseProps) => (
    <QueryDialog title={title} close={close} isWide query={() => read<{ items: Schema<"WarehouseView">[] }>("/v1/warehouses")}>
      {({ items }) => (
        <DataTable
          id="warehouses"
          label={texts.title}
          rows={items}
          columns={[
            { title: catalog.host, value: (it) => it.host_name },
            { title: texts.role, value: (it) => (it.elected ? texts.elected : texts.notElected) },
            { title: texts.state, value: (it) => texts.states[it.state] },
          ]}
          notice={(it) => it.message}
        />
      )}
    </QueryDialog>
  );
  return (
    <Section title={texts.title} headerActions={<DialogButton text={texts.check} availability="possible" dialog={dialog} />}>
      <p className="aside">{texts.help}</p>
    </Section>
  );
}
