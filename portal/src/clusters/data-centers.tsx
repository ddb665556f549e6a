// The data centers, each with its clusters, storage domains and SPM.

import { useState } from "react";
import { AdminMenu } from "../admin/admin-menu.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import type { WriteRequest } from "../api.ts";
import { Entries } from "../components/entries.tsx";
import { Choice, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton, type RowAction } from "../storage/dialogs.tsx";
import type { DataCenterView } from "./clusters.ts";

const FIELDS = { name: ["data center name", "name-taken"] };

export function DataCenters({ list }: { list: { value: DataCenterView[] | null; error: Error | null } }) {
  const catalog = useCatalog();
  const texts = catalog.inventory;
  const actionsOf = (dataCenter: DataCenterView): RowAction[] => [
    { text: texts.rename, dialog: (props) => <NameDialog {...props} dataCenter={dataCenter} /> },
    { text: texts.addStorage, dialog: (props) => <StorageDialog {...props} dataCenter={dataCenter} /> },
    {
      text: catalog.actions.vm.delete,
      dialog: (props) => (
        <FormDialog {...props} isLossy request={{ method: "DELETE", path: `/v1/data-centers/${dataCenter.id}` }}>
          <p>{texts.deleteDataCenter}</p>
        </FormDialog>
      ),
    },
  ];
  return (
    <Section
      title={texts.dataCenters}
      beside={<DialogButton text={texts.createDataCenter} dialog={(props) => <NameDialog {...props} dataCenter={null} />} />}
    >
      <Entries of={list} none="" text={({ name }) => name}>
        {(it) => (
          <li key={it.id} className="record">
            <p>
              <strong>{it.name}</strong>
            </p>
            <AdminMenu name={catalog.users.what({ role: "", data_center: it.name })} rowActions={actionsOf(it)} />
            <p className="aside">{texts.contents(it.clusters.join(", "), it.storage.join(", "), it.spm ?? null)}</p>
          </li>
        )}
      </Entries>
    </Section>
  );
}

function NameDialog({ dataCenter, ...dialogProps }: DialogBaseProps & { dataCenter: DataCenterView | null }) {
  const catalog = useCatalog();
  const [name, setName] = useState(dataCenter?.name ?? "");
  const body = { name: name.trim() };
  const request: WriteRequest = dataCenter
    ? { method: "PATCH", path: `/v1/data-centers/${dataCenter.id}`, body }
    : { method: "POST", path: "/v1/data-centers", body };
  return (
    <FormDialog
      {...dialogProps}
      does={dataCenter ? catalog.actions.save : catalog.actions.create}
      request={body.name ? request : null}
      fields={FIELDS}
    >
      {(errorOf) => (
        <Field
          label={catalog.columns.name}
          value={name}
          change={setName}
          means={catalog.inventory.dataCenterHelp}
          syntaxError={errorOf("name")}
          isRequired
          autoFocus
        />
      )}
    </FormDialog>
  );
}

function StorageDialog({ dataCenter, ...dialogProps }: DialogBaseProps & { dataCenter: DataCenterView }) {
  const catalog = useCatalog();
  const texts = catalog.inventory;
  const domains = useItem<Schema<"DomainView">[]>("/v1/storage").value ?? [];
  const movable = domains.filter(({ name, status }) => status.toLowerCase() === "detached" && !dataCenter.storage.includes(name));
  const [domain, setDomain] = useState("");
  const request: WriteRequest = { method: "PUT", path: `/v1/storage/${domain}/data-center`, body: { data_center: dataCenter.name } };
  return (
    <FormDialog {...dialogProps} does={catalog.clusters.move} request={domain ? request : null}>
      <Choice
        label={texts.storageDomain}
        value={domain}
        change={setDomain}
        of={[["", texts.selectDomain], ...movable.map(({ id, name }) => [id, name] as const)]}
      />
      <p className="aside">{texts.addStorageHelp}</p>
    </FormDialog>
  );
}
