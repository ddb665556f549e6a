// The Network section of the host page: the reported interfaces, the managed configuration, and its changes.

import EditIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { type ReactNode, useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { ActionError } from "../actions/action-error.tsx";
import { HostDialog } from "../actions/host-actions.tsx";
import { lastCompletedAction, runAction } from "../actions/run-action.ts";
import { write } from "../api.ts";
import { TextWithCommands } from "../components/command.tsx";
import { Dialog } from "../components/dialog.tsx";
import { Checkbox, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { UnsavedInput } from "../components/unsaved-input.tsx";
import { RequestError } from "../components/request-error.tsx";
import { StatusIcon } from "../components/status.tsx";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { pointInTime } from "../point-in-time.ts";
import type { HostRow } from "../rows.ts";
import { bondFormOf } from "./bond-options.ts";
import {
  type HostInterface,
  hostNetworkPath,
  type HostNetworkView,
  isManaged,
  kindName,
  lowerInterfacesOf,
  type PendingChange,
  type ReportedNic,
  UNMANAGED,
} from "./host-config.ts";
import { diffInterfaces, type HostDraft, isRemovable, withoutInterface } from "./host-draft.ts";
import { networkChangeBody, mergeInterfaceOptions } from "./host-options.ts";
import { InterfaceDialog } from "./interface-dialog.tsx";
import { LldpNeighbors } from "./lldp-neighbors.tsx";
import { formatRate, formatRoute, parseCount } from "./syntax.ts";

const TIMEOUT_S = { min: 10, default: 90, max: 600 };

export function HostNetwork({ row }: { row: HostRow }) {
  const catalog = useCatalog();
  const texts = catalog.hostNetwork;
  const { value: view, error } = useLiveResource<HostNetworkView>(hostNetworkPath(row.id));
  const config = view ? mergeInterfaceOptions(view.config, view.options) : UNMANAGED;
  return (
    <Section title={catalog.networks.network}>
      {/* A trial can disconnect the host that serves this page, so failed requests are expected. */}
      {error && !view?.pending && <RequestError error={error} />}
      {view && (
        <div className="host-network">
          <ActionError objectKey={`host-network/${row.id}`} />
          {view.edited.length > 0 && <Warning>{texts.edited(view.edited.join(", "))}</Warning>}
          {view.is_restored && <Warning>{texts.restored}</Warning>}
          <ReportedNics nics={view.nics} />
          {pointInTime === null && <LldpNeighbors host={row.id} />}
          <h3>{texts.configuration}</h3>
          <div role="status">{view.pending ? <PendingChangeBanner row={row} pending={view.pending} /> : <LastResult view={view} />}</div>
          {view.pending && (
            <Interfaces draft={{ base: config, config: mergeInterfaceOptions(view.pending.change.config, view.pending_options) }} />
          )}
          {pointInTime === null ? <Editor row={row} view={view} /> : !view.pending && <Interfaces draft={{ base: config, config }} />}
        </div>
      )}
    </Section>
  );
}

function Warning({ children }: { children: ReactNode }) {
  return (
    <p className="banner network-problem">
      <StatusIcon tone="bad" />
      <span>{children}</span>
    </p>
  );
}

function ReportedNics({ nics }: { nics: readonly ReportedNic[] }) {
  const catalog = useCatalog();
  const texts = catalog.hostNetwork;
  const roleNames: Record<string, string | undefined> = texts.roleNames;
  return (
    <DataTable
      id="reported-interfaces"
      label={texts.reported}
      rows={nics}
      empty={texts.noReport}
      columns={[
        { title: texts.interface, value: (it) => it.name },
        { title: catalog.networks.mac, value: (it) => it.mac },
        {
          title: texts.speed,
          value: (it) => it.speed_mbps,
          cell: (it) => (it.speed_mbps ? `${formatRate(it.speed_mbps * 1000)}/s` : null),
        },
        { title: texts.memberOf, value: (it) => it.master },
        { title: catalog.networks.addresses, value: (it) => it.addresses.join(", ") },
        { title: texts.roles, value: (it) => it.roles.map((role) => roleNames[role] ?? role).join(", ") },
      ]}
    />
  );
}

function PendingChangeBanner({ row, pending: { step, change } }: { row: HostRow; pending: PendingChange }) {
  const texts = useCatalog().hostNetwork;
  const send = (verb: "confirm" | "cancel") =>
    void runAction(`host-network/${row.id}`, texts[verb], { method: "POST", path: `${hostNetworkPath(row.id)}/${verb}` });
  return (
    <div className="banner">
      <StatusIcon tone={step === "awaits_confirmation" ? "waiting" : "busy"} />
      <div className="host-network">
        <p>{texts.steps[step](change.timeout_s)}</p>
        <div className="beside">
          {step === "awaits_confirmation" && <ActionButton onClick={() => send("confirm")}>{texts.confirm}</ActionButton>}
          {/* Cancel stays in every step, because it also ends the change of a host that no longer responds. */}
          <ActionButton variant="secondary" onClick={() => send("cancel")}>
            {texts.cancel}
          </ActionButton>
        </div>
      </div>
    </div>
  );
}

function LastResult({ view: { last, is_restored } }: { view: HostNetworkView }) {
  const catalog = useCatalog();
  if (!last) return null;
  if (last.failure === null) return !is_restored && <p className="aside">{catalog.hostNetwork.succeeded}</p>;
  return (
    <Warning>
      {catalog.hostNetwork.failed} <TextWithCommands text={catalog.reason(last.failure)} />
    </Warning>
  );
}

function describeKind({ kind, bond }: HostInterface, texts: Catalog["hostNetwork"]): string {
  const options = Object.entries(bondFormOf(bond)).map(([option, value]) => `; ${option} ${value}`);
  const detail =
    kind === "nic"
      ? ""
      : "bond" in kind
        ? ` (${bond?.mode ?? kind.bond.mode}${options.join("")})`
        : "vlan" in kind
          ? ` ${kind.vlan.id}`
          : "";
  const title = texts.kinds[kindName(kind)] + detail;
  return kind === "nic" ? title : texts.on(title, lowerInterfacesOf(kind).join(", "));
}

function describeAddresses(definition: HostInterface, texts: Catalog["hostNetwork"]): string {
  const { addresses, dhcp, autoconf, gateways, metric, onlink, routes, dns } = definition;
  const parts = [
    ...addresses,
    dhcp && "DHCP",
    autoconf && "SLAAC",
    ...gateways.map(texts.gateway),
    metric !== undefined && `${texts.metric} ${metric}`,
    onlink && texts.onlink,
    ...routes.map(formatRoute),
    dns.length > 0 && `DNS ${dns.join(", ")}`,
  ];
  return parts.filter(Boolean).join("\n");
}

/** Lists a configuration, and marks how it differs from the draft's base. */
function Interfaces({ draft, actions }: { draft: HostDraft; actions?: (name: string) => ReactNode }) {
  const catalog = useCatalog();
  const texts = catalog.hostNetwork;
  const entries = diffInterfaces(draft);
  return (
    <DataTable
      id="managed-interfaces"
      label={texts.configuration}
      rows={entries}
      empty={texts.unmanaged}
      sort="none"
      columns={[
        { title: texts.interface, value: (it) => it.name, cell: (it) => (it.difference === "removed" ? <del>{it.name}</del> : it.name) },
        entries.some((it) => it.difference) && {
          title: catalog.tasks.changes.change,
          value: (it) => it.difference && texts.differences[it.difference],
        },
        { title: catalog.networks.kind, value: (it) => describeKind(it.definition, texts) },
        { title: catalog.networks.mtu, value: (it) => it.definition.mtu },
        {
          title: catalog.networks.addresses,
          cell: (it) => <span className="interface-addresses">{describeAddresses(it.definition, texts)}</span>,
        },
      ]}
      controls={actions && ((it) => it.difference !== "removed" && actions(it.name))}
    />
  );
}

function Editor({ row, view }: { row: HostRow; view: HostNetworkView }) {
  const catalog = useCatalog();
  const texts = catalog.hostNetwork;
  // `submittedSeq` is set once the edits are submitted. They are kept until the trial succeeds, so that a failure can be corrected.
  const [edits, setEdits] = useState<{ draft: HostDraft; submittedSeq?: number } | null>(null);
  const [dialogFor, setDialogFor] = useState<{ edit: string | null; from: HostDraft } | { apply: HostDraft } | "maintenance" | null>(null);
  const { last: lastResult, pending } = view;
  const config = mergeInterfaceOptions(view.config, view.options);
  if (pending) return null;
  // The trial can interrupt the connection before the page has read the pending change.
  if ((edits?.submittedSeq ?? 0) > (lastResult?.order ?? 0)) return <p>{texts.submitted}</p>;
  const areEditsCurrent =
    edits && (edits.submittedSeq === undefined || (edits.submittedSeq === lastResult?.order && lastResult.failure !== null));
  const isChanged = areEditsCurrent === true && diffInterfaces(edits.draft).some(({ difference }) => difference !== null);
  const draft = isChanged ? edits.draft : { base: config, config };
  const isInMaintenance = row.status === "Maintenance";
  const close = () => setDialogFor(null);
  const actions = (name: string) => (
    <>
      <ActionButton
        variant="plain"
        icon={<EditIcon />}
        aria-label={catalog.actions.changeOf(name)}
        onClick={() => setDialogFor({ edit: name, from: draft })}
      />
      <ActionButton
        variant="plain"
        icon={<RemoveIcon />}
        aria-label={catalog.actions.did(catalog.actions.devices.remove, name)}
        disabledReason={!isRemovable(draft.config, name) && texts.inUse}
        onClick={() => setEdits({ draft: { ...draft, config: withoutInterface(draft.config, name) } })}
      />
    </>
  );
  return (
    <>
      <Interfaces draft={draft} actions={actions} />
      {isChanged && <p className="aside">{texts.notApplied}</p>}
      <UnsavedInput isEdited={() => isChanged} />
      <div className="beside">
        {(isChanged || view.edited.length > 0) && (
          <ActionButton disabledReason={!isInMaintenance && texts.needsMaintenance} onClick={() => setDialogFor({ apply: draft })}>
            {texts.review}
          </ActionButton>
        )}
        <ActionButton variant="secondary" onClick={() => setDialogFor({ edit: null, from: draft })}>
          {texts.add}
        </ActionButton>
        {isChanged && (
          <ActionButton variant="link" onClick={() => setEdits(null)}>
            {texts.revert}
          </ActionButton>
        )}
        {!isChanged && isManaged(config) && (
          <ActionButton
            variant="secondary"
            disabledReason={!isInMaintenance && texts.needsMaintenance}
            onClick={() => setDialogFor({ apply: { base: config, config: UNMANAGED } })}
          >
            {texts.release}
          </ActionButton>
        )}
      </div>
      {!isInMaintenance && (
        <p className="aside">
          {texts.needsMaintenance}{" "}
          {["Up", "NonOperational"].includes(row.status) && (
            <ActionButton variant="link" isInline onClick={() => setDialogFor("maintenance")}>
              {catalog.does.maintenance}
            </ActionButton>
          )}
        </p>
      )}
      {dialogFor === "maintenance" ? (
        <HostDialog row={row} action="maintenance" close={close} />
      ) : dialogFor && "apply" in dialogFor ? (
        <ApplyDialog
          row={row}
          draft={dialogFor.apply}
          onSubmitted={(submittedSeq) => setEdits({ draft: dialogFor.apply, submittedSeq })}
          close={close}
        />
      ) : (
        dialogFor && (
          <InterfaceDialog
            draft={dialogFor.from}
            nics={view.nics}
            editedName={dialogFor.edit}
            change={(config) => setEdits({ draft: { ...dialogFor.from, config } })}
            close={close}
          />
        )
      )}
    </>
  );
}

interface ApplyProps {
  row: HostRow;
  /** An empty configuration releases the host's interfaces. */
  draft: HostDraft;
  onSubmitted: (seq: number) => void;
  close: () => void;
}

function ApplyDialog({ row, draft, onSubmitted, close }: ApplyProps) {
  const texts = useCatalog().hostNetwork;
  const [timeoutText, setTimeoutText] = useState(String(TIMEOUT_S.default));
  const [discard, setDiscard] = useState(false);
  const [skipChecks, setSkipChecks] = useState(false);
  const seconds = parseCount(timeoutText, TIMEOUT_S.max) ?? 0;
  const isRelease = !isManaged(draft.config);
  const submit = async () => {
    const body = { ...networkChangeBody(draft.base, draft.config), timeout_s: seconds, discard, skip_checks: skipChecks };
    const { seq } = await write({ method: "PUT", path: hostNetworkPath(row.id), body });
    lastCompletedAction.set({ result: texts.requested(row.name) });
    onSubmitted(seq);
  };
  return (
    <Dialog
      title={isRelease ? texts.releaseOf(row.name) : texts.applyOf(row.name)}
      submitLabel={isRelease ? texts.release : texts.apply}
      isDestructive={isRelease || discard}
      isReady={seconds >= TIMEOUT_S.min}
      submit={submit}
      close={close}
    >
      {isRelease ? <p>{texts.releaseWarning}</p> : <Interfaces draft={draft} />}
      <Field
        label={texts.timeout}
        type="number"
        value={timeoutText}
        change={setTimeoutText}
        help={texts.timeoutHelp}
        errorMessage={seconds < TIMEOUT_S.min && texts.timeoutSyntax(TIMEOUT_S.min, TIMEOUT_S.max)}
      />
      <Checkbox label={texts.discard} help={texts.discardHelp} value={discard} change={setDiscard} />
      <Checkbox label={texts.skipChecks} help={texts.skipChecksHelp} value={skipChecks} change={setSkipChecks} />
    </Dialog>
  );
}
