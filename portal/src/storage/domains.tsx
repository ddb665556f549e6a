// The list of storage domains, with their status, capacity and actions.

import { reasonText } from "../admin/error-text.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { Entries } from "../components/entries.tsx";
import { Choice } from "../components/field.tsx";
import { Meter } from "../components/meter.tsx";
import { Section } from "../components/page.tsx";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { DialogButton, type RowAction, RowMenu } from "./dialogs.tsx";
import { AddLunsDialog, DeleteDomainDialog, DomainDetails, EditDomainDialog, PortalsDialog } from "./domain-dialogs.tsx";
import { domainPath, type DomainView, iscsiOf } from "./domain-view.ts";
import { CreateDomainDialog, ImportDomainDialog } from "./new-domain.tsx";

export function Domains() {
  const catalog = useCatalog();
  const format = useFormat();
  const buttons = (
    <div className="beside">
      <DialogButton text={catalog.domains.import} dialog={(props) => <ImportDomainDialog {...props} />} />
      <DialogButton text={catalog.storage.addDomain} dialog={(props) => <CreateDomainDialog {...props} />} />
    </div>
  );
  return (
    <Section title={catalog.storage.domains} beside={buttons}>
      <Entries of={useItem<DomainView[]>("/v1/storage")} none={catalog.storage.noDomains} text={(it) => it.name}>
        {(domain) => {
          const { id, name, kind, location, status, keeper, space, troubles } = domain;
          const [firstError, ...otherErrors] = Object.entries(troubles);
          return (
            <li key={id}>
              <strong>{name}</strong>
              <span>
                {catalog.storage.status(status)}
                {keeper && ` · ${kind === "local" ? catalog.host : catalog.spm} ${keeper}`}
              </span>
              <span>
                {space && (
                  <>
                    <Meter used={space.total_bytes - space.free_bytes} all={space.total_bytes} label={name} />{" "}
                    {catalog.free(format.bytes(space.free_bytes))}
                  </>
                )}
              </span>
              <RowMenu name={name} rowActions={actionsOf(domain, catalog)} />
              <code>{location}</code>
              {firstError && (
                <p className="refused full-row">
                  {firstError[0]}: {reasonText(firstError[1], catalog)} {otherErrors.length > 0 && `(${catalog.more(otherErrors.length)})`}
                </p>
              )}
            </li>
          );
        }}
      </Entries>
    </Section>
  );
}

function actionsOf(domain: DomainView, catalog: Catalog): RowAction[] {
  const texts = catalog.domains;
  const { status, place } = domain;
  const enter = (text: string, phase: string, help: string): RowAction => ({
    text,
    dialog: (props) => (
      <FormDialog {...props} isLossy={phase === "detached"} request={{ method: "PATCH", path: domainPath(domain), body: { phase } }}>
        <p>{help}</p>
      </FormDialog>
    ),
  });
  const grow: RowAction = {
    text: catalog.storage.grow,
    dialog: (props) => (
      <FormDialog {...props} request={{ method: "POST", path: `${domainPath(domain)}/grow` }}>
        <p>{catalog.storage.growMeans}</p>
      </FormDialog>
    ),
  };
  const actions: (RowAction | false)[] = [
    { text: texts.showDetails, dialog: ({ close }) => <DomainDetails domain={domain} close={close} /> },
    { text: catalog.actions.change, dialog: (props) => <EditDomainDialog {...props} domain={domain} /> },
    "block" in place && { text: texts.addLuns, dialog: (props) => <AddLunsDialog {...props} domain={domain} /> },
    "block" in place && grow,
    iscsiOf(domain) !== null && { text: catalog.storage.setPortals, dialog: (props) => <PortalsDialog {...props} domain={domain} /> },
    status !== "Maintenance" && enter(catalog.actions.host.maintenance, "maintenance", catalog.storage.maintenanceMeans),
    status !== "Active" && enter(catalog.actions.host.activate, "active", texts.activateHelp),
    status !== "Detached" && enter(texts.detach, "detached", texts.detachHelp),
    { text: catalog.actions.vm.delete, dialog: (props) => <DeleteDomainDialog {...props} domain={domain} /> },
  ];
  return actions.filter((action) => action !== false);
}

export function DomainChoice(props: { value: string; change: (name: string) => void }) {
  const catalog = useCatalog();
  const domains = useItem<DomainView[]>("/v1/storage").value ?? [];
  return (
    <Choice
      label={catalog.storage.domain}
      {...props}
      of={[["", catalog.actions.clusterChooses], ...domains.map(({ name }) => [name, name] as const)]}
    />
  );
}
