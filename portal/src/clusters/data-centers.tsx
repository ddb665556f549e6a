// The data centers, each with its clusters, storage domains and SPM.

import { useState } from "react";
import { FormDialog } from "../components/form-dialog.tsx";
import type { WriteRequest } from "../api.ts";
import { Choice, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton, type RowAction } from "../storage/dialogs.tsx";
import type { DataCenterView } from "./clusters.ts";
import { NameLinks } from "../admin/name-links.tsx";
import { hostPage } from "../page-paths.ts";
import { AdminTable } from "../admin/admin-table.tsx";

const FIELDS = { name: ["data center name", "name-taken"] };

export function DataCenters({ list }: { list: { value: DataCenterView[] | null; error: Error | null } }) {
  const catalog = useCatalog();
  const texts = catalog.inventory;
  const actionsOf = (dataCenter: DataCenterView): RowAction[] => [
    { text: texts.rename, dialog: (props) => <NameDialog {...props} dataCenter={dataCenter} /> },
    { text: texts.addStorage, dialog: (props) => <StorageDialog {...props} dataCenter={dataCenter} /> },
  ];
  return (
    <Section
      title={texts.dataCenters}
      headerActions={<DialogButton text={texts.createDataCenter} dialog={(props) => <NameDialog {...props} dataCenter={null} />} />}
    >
      <AdminTable
        id="data-centers"
        label={texts.dataCenters}
        rows={list}
        nameOf={(it) => catalog.users.what({ role: "", data_center: it.name })}
        columns={[
          { title: catalog.columns.name, value: (it) => it.name },
          {
            title: catalog.clusters.title,
            value: (it) => it.clusters.join(", "),
            cell: (it) => <NameLinks page="/clusters" names={it.clusters} />,
          },
          {
            title: catalog.storage.domains,
            value: (it) => it.storage.join(", "),
            cell: (it) => <NameLinks page="/storage" names={it.storage} />,
          },
          { title: catalog.spm, value: (it) => it.spm ?? catalog.none, href: (it) => it.spm && hostPage(it.spm) },
        ]}
        actions={actionsOf}
        deletion={{ warning: texts.deleteDataCenter, request: ({ id }) => ({ method: "DELETE", path: `/v1/data-centers/${id}` }) }}
      />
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
      submitLabel={dataCenter ? catalog.actions.save : catalog.actions.create}
      request={body.name ? request : null}
      fields={FIELDS}
    >
      {(errorOf) => (
        <Field
          label={catalog.columns.name}
          value={name}
          change={setName}
          help={catalog.inventory.dataCenterHelp}
          errorMessage={errorOf("name")}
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
  const domains = useLiveResource<Schema<"DomainView">[]>("/v1/storage").value ?? [];
  const movable = domains.filter(({ name, status }) => status.toLowerCase() === "detached" && !dataCenter.storage.includes(name));
  const [domain, setDomain] = useState("");
  const request: WriteRequest = { method: "PUT", path: `/v1/storage/${domain}/data-center`, body: { data_center: dataCenter.name } };
  return (
    <FormDialog {...dialogProps} submitLabel={catalog.clusters.move} request={domain ? request : null}>
      <Choice
        label={texts.storageDomain}
        value={domain}
        change={setDomain}
        options={[["", texts.selectDomain], ...movable.map(({ id, name }) => [id, name] as const)]}
      />
      <p className="aside">{texts.addStorageHelp}</p>
    </FormDialog>
  );
}
