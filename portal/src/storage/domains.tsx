// The list of storage domains, with their status, capacity and actions.

import { reasonText } from "../admin/error-text.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { useFormat } from "../format.ts";
import { useLiveResource } from "../item.ts";
import { Choice } from "../components/field.tsx";
import { Meter } from "../components/meter.tsx";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import type { RowAction } from "./dialogs.tsx";
import { AddLunsDialog, DeleteDomainDialog, EditDomainDialog, PortalsDialog } from "./domain-dialogs.tsx";
import { domainPath, type DomainView, iscsiOf, isOnCeph } from "./domain-view.ts";
import { EncryptionDialog, ExportKeyDialog, ImportKeyDialog } from "./encryption-dialogs.tsx";
import { ReservationsDialog } from "./reservations-dialog.tsx";
import { write } from "../api.ts";
import { StatusIcon } from "../components/status.tsx";
import { domainPage, hostPage } from "../page-paths.ts";
import { AdminTable } from "../admin/admin-table.tsx";

const TONES = { Uninitialized: "busy", Active: "good", Inactive: "bad", Maintenance: "idle", Detaching: "busy", Detached: "idle" } as const;

const phaseChangeRequest = (domain: DomainView, phase: string) => ({ method: "PATCH" as const, path: domainPath(domain), body: { phase } });

export function DomainTable() {
  const catalog = useCatalog();
  const errorsOf = ({ troubles: errorsByHost }: DomainView) => {
    const [firstError, ...otherErrors] = Object.entries(errorsByHost);
    return (
      firstError && (
        <span className="refused">
          {firstError[0]}: {reasonText(firstError[1], catalog)} {otherErrors.length > 0 && `(${catalog.more(otherErrors.length)})`}
        </span>
      )
    );
  };
  return (
    <AdminTable
      id="domains"
      label={catalog.storage.domains}
      empty={catalog.storage.noDomains}
      rows={useLiveResource<DomainView[]>("/v1/storage")}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name, href: (it) => domainPage(it.name) },
        {
          title: catalog.columns.status,
          value: (it) => catalog.storage.status(it.status),
          cell: (it) => <DomainState status={it.status} />,
          filter: true,
        },
        {
          title: catalog.objects.used,
          value: ({ space }) => space && 1 - space.free_bytes / space.total_bytes,
          cell: (it) => <DomainUsage domain={it} />,
          noWrap: true,
        },
        { title: catalog.objects.free, value: (it) => it.space?.free_bytes, format: "bytes" },
        { title: catalog.storage.disks, value: (it) => it.disks, format: "number" },
        { title: `${catalog.host} / ${catalog.spm}`, value: (it) => it.keeper, href: (it) => it.keeper && hostPage(it.keeper) },
        { title: catalog.domains.location, value: (it) => it.location },
      ]}
      notice={errorsOf}
      actions={(it) => domainActions(it, catalog)}
      bulk={[
        { text: catalog.actions.host.activate, run: (it) => write(phaseChangeRequest(it, "active")) },
        {
          text: catalog.actions.host.maintenance,
          warning: catalog.storage.maintenanceMeans,
          run: (it) => write(phaseChangeRequest(it, "maintenance")),
        },
      ]}
    />
  );
}

export function DomainState({ status }: Pick<DomainView, "status">) {
  return (
    <span className="state">
      <StatusIcon tone={TONES[status]} />
      {useCatalog().storage.status(status)}
    </span>
  );
}

export function DomainUsage({ domain: { name, space } }: { domain: DomainView }) {
  const catalog = useCatalog();
  const format = useFormat();
  if (!space) return null;
  const used = space.total_bytes - space.free_bytes;
  return (
    <span className="taken">
      <Meter used={used} total={space.total_bytes} label={name} />
      {catalog.usedOf(format.bytes(used), format.bytes(space.total_bytes))}
    </span>
  );
}

export function domainActions(domain: DomainView, catalog: Catalog): RowAction[] {
  const texts = catalog.domains;
  const { status, place } = domain;
  const phaseAction = (text: string, phase: string, help: string): RowAction => ({
    text,
    dialog: (props) => (
      <FormDialog {...props} isDestructive={phase === "detached"} request={phaseChangeRequest(domain, phase)}>
        <p>{help}</p>
      </FormDialog>
    ),
  });
  const growAction: RowAction = {
    text: catalog.storage.grow,
    dialog: (props) => (
      <FormDialog {...props} request={{ method: "POST", path: `${domainPath(domain)}/grow` }}>
        <p>{catalog.storage.growMeans}</p>
      </FormDialog>
    ),
  };
  const actions: (RowAction | false)[] = [
    { text: catalog.actions.change, dialog: (props) => <EditDomainDialog {...props} domain={domain} /> },
    "block" in place && { text: texts.addLuns, dialog: (props) => <AddLunsDialog {...props} domain={domain} /> },
    ("block" in place || "rbd" in place) && growAction,
    ("block" in place || isOnCeph(domain)) && {
      text: catalog.storage.reservations,
      dialog: (props) => <ReservationsDialog {...props} domain={domain} />,
    },
    iscsiOf(domain) !== null && { text: catalog.storage.setPortals, dialog: (props) => <PortalsDialog {...props} domain={domain} /> },
    { text: catalog.storage.encryption, dialog: (props) => <EncryptionDialog {...props} domain={domain} /> },
    { text: catalog.storage.exportKey, dialog: (props) => <ExportKeyDialog {...props} domain={domain} /> },
    { text: catalog.storage.importKey, dialog: (props) => <ImportKeyDialog {...props} domain={domain} /> },
    status !== "Maintenance" && phaseAction(catalog.actions.host.maintenance, "maintenance", catalog.storage.maintenanceMeans),
    status !== "Active" && phaseAction(catalog.actions.host.activate, "active", texts.activateHelp),
    status !== "Detached" && phaseAction(texts.detach, "detached", texts.detachHelp),
    { text: catalog.actions.vm.delete, dialog: (props) => <DeleteDomainDialog {...props} domain={domain} /> },
  ];
  return actions.filter((action) => action !== false);
}

export function DomainChoice(props: { value: string; change: (name: string) => void }) {
  const catalog = useCatalog();
  const domains = useLiveResource<DomainView[]>("/v1/storage").value ?? [];
  return (
    <Choice
      label={catalog.storage.domain}
      {...props}
      options={[["", catalog.actions.clusterChooses], ...domains.map(({ name }) => [name, name] as const)]}
    />
  );
}
