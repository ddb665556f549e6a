// The table of port forwards, and the dialogs that create and delete them.

import { useState } from "react";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { TableSection } from "../admin/admin-table.tsx";
import { linkColumn } from "../admin/columns.tsx";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { vmPage } from "../page-paths.ts";
import { useCanViewSite } from "../session.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import {
  FORWARD_PROTOCOLS,
  forwardName,
  type ForwardRange,
  forwardRanges,
  FORWARDS_API_PATH,
  type PortForward,
  type InboundListProps,
} from "./inbound.ts";
import { networkPage } from "./networks.ts";
import { InboundStatus } from "./status.tsx";
import { formatRanges, MAX_PORT, parseCount, parsePortRange } from "./syntax.ts";
import { targetArgument, TargetFields, useTargetSelection } from "./target.tsx";

/** Each port of a range is an event. */
const MAX_PREVIEW_EVENTS = 3;

type HostPorts = Parameters<typeof forwardName>[0];

const deletionRequest = (ports: HostPorts): WriteRequest => ({ method: "DELETE", path: `${FORWARDS_API_PATH}/${forwardName(ports)}` });
const deletionCommand = (ports: HostPorts) => `quorate network forward delete ${forwardName(ports)}`;

function targetOf({ target_ip, target_port, ports }: ForwardRange): string {
  return `${target_ip ?? ""}:${formatRanges([{ first: target_port, last: target_port + ports.last - ports.first }])}`;
}

export function PortForwards({ vm = null, hideIfEmpty }: InboundListProps) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const canViewSite = useCanViewSite();
  const { value, error } = useLiveResource<PortForward[]>(FORWARDS_API_PATH);
  const rows = value && forwardRanges(value.filter((it) => vm === null || it.vm === vm));
  if (hideIfEmpty && !rows?.length) return null;
  return (
    <TableSection<ForwardRange>
      id="port-forwards"
      label={texts.forwards}
      headerActions={<DialogButton text={texts.addForward} dialog={({ close }) => <PortForwardDialog vm={vm} close={close} />} />}
      rows={{ value: rows, error }}
      empty={texts.noForwards}
      columns={[
        { title: texts.hostPort, value: (it) => forwardName(it) },
        vm === null && linkColumn(catalog.vm, (it) => it.vm_name, vmPage),
        { title: catalog.nic, value: (it) => it.nic },
        linkColumn(catalog.networks.network, (it) => it.network, canViewSite && networkPage),
        { title: texts.target, value: targetOf },
        { title: catalog.columns.status, cell: (it) => <InboundStatus entry={it} /> },
      ]}
      actions={(it) => [
        it.ports.first < it.ports.last && { text: texts.deletePorts, dialog: (props) => <DeletePortsDialog {...props} range={it} /> },
      ]}
      deletion={{ warning: texts.deleteForwardWarning, request: deletionRequest, command: deletionCommand }}
    />
  );
}

/** Deletes a part of a row, which may have been created as separate forwards. */
function DeletePortsDialog({ range, ...dialogProps }: DialogBaseProps & { range: ForwardRange }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [text, setText] = useState("");
  const ports = parsePortRange(text);
  const subrange = ports && range.ports.first <= ports.first && ports.last <= range.ports.last ? { ...range, ports } : null;
  const help = texts.portsWithin(formatRanges([range.ports]));
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.networks.delete}
      isDestructive
      request={subrange && deletionRequest(subrange)}
      {...(subrange && { command: deletionCommand(subrange) })}
    >
      <Field
        label={texts.hostPort}
        value={text}
        change={setText}
        help={help}
        errorMessage={text.trim() !== "" && !subrange && help}
        autoFocus
      />
      <p>{texts.deleteForwardWarning}</p>
    </FormDialog>
  );
}

function PortForwardDialog({ vm, close }: { vm: string | null; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [protocol, setProtocol] = useState<PortForward["protocol"]>("tcp");
  const [portText, setPortText] = useState("");
  const [targetPortText, setTargetPortText] = useState("");
  const selection = useTargetSelection(vm);
  const { target } = selection;
  const ports = parsePortRange(portText);
  const port = ports?.first ?? null;
  const isRange = ports !== null && ports.first < ports.last;
  const targetPort = targetPortText.trim() === "" ? port : parseCount(targetPortText, MAX_PORT);
  const name = ports ? forwardName({ protocol, ports }) : `${protocol}/PORT`;
  const body = { protocol, port, ...(isRange && { last_port: ports.last }), vm: target?.vm, nic: target?.nic, target_port: targetPort };
  const writeRequest: WriteRequest = { method: "POST", path: FORWARDS_API_PATH, body };
  const isComplete = port !== null && targetPort !== null && target !== null;
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const portSyntax = catalog.traffic.countSyntax(String(MAX_PORT));
  const portSuffix = targetPort === null || targetPort === port ? "" : `:${targetPort}`;
  return (
    <Dialog
      title={texts.addForward}
      submitLabel={texts.add}
      isReady={isComplete && !dryRun.error}
      command={`quorate network forward create ${name} ${targetArgument(target)}${portSuffix}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(`${texts.addForward}: ${name}`))}
      close={close}
    >
      <p className="aside">{texts.forwardHelp}</p>
      <div className="side-by-side">
        <Choice
          label={catalog.traffic.protocol}
          value={protocol}
          change={setProtocol}
          options={FORWARD_PROTOCOLS.map((it) => [it, catalog.traffic.protocols[it]])}
        />
        <Field
          label={texts.hostPort}
          value={portText}
          change={setPortText}
          errorMessage={portText.trim() !== "" && port === null && texts.portRangeSyntax}
          autoFocus
        />
        <Field
          label={isRange ? texts.firstGuestPort : texts.guestPort}
          value={targetPortText}
          change={setTargetPortText}
          placeholder={String(port ?? "")}
          errorMessage={targetPortText.trim() !== "" && targetPort === null && portSyntax}
        />
      </div>
      <TargetFields selection={selection} isVmFixed={vm !== null} />
      <DryRunPreview {...dryRun} limit={MAX_PREVIEW_EVENTS} />
    </Dialog>
  );
}
