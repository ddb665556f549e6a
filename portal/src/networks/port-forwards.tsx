// The table of port forwards, and the dialogs that create and delete one.

import { useState } from "react";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { TableSection } from "../admin/admin-table.tsx";
import { linkColumn } from "../admin/columns.tsx";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { vmPage } from "../page-paths.ts";
import { useSeesSite } from "../session.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { FORWARD_PROTOCOLS, forwardName, FORWARDS_API_PATH, type PortForward, type InboundListProps } from "./inbound.ts";
import { networkPage } from "./networks.ts";
import { InboundStatus } from "./status.tsx";
import { MAX_PORT, parseCount } from "./syntax.ts";
import { targetArgument, TargetFields, useTargetSelection } from "./target.tsx";

export function PortForwards({ vm = null, hideIfEmpty }: InboundListProps) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const seesSite = useSeesSite();
  const { value, error } = useItem<PortForward[]>(FORWARDS_API_PATH);
  const rows = value?.filter((it) => vm === null || it.vm === vm) ?? null;
  if (hideIfEmpty && !rows?.length) return null;
  return (
    <TableSection<PortForward>
      id="port-forwards"
      label={texts.forwards}
      beside={<DialogButton text={texts.addForward} dialog={({ close }) => <PortForwardDialog vm={vm} close={close} />} />}
      rows={{ value: rows, error }}
      empty={texts.noForwards}
      columns={[
        { title: texts.hostPort, value: (it) => forwardName(it) },
        vm === null && linkColumn(catalog.vm, (it) => it.vm_name, vmPage),
        { title: catalog.nic, value: (it) => it.nic },
        linkColumn(catalog.networks.network, (it) => it.network, seesSite && networkPage),
        { title: texts.target, value: (it) => `${it.target_ip ?? ""}:${it.target_port}` },
        { title: catalog.columns.status, cell: (it) => <InboundStatus of={it} /> },
      ]}
      deletion={{
        warning: texts.deleteForwardWarning,
        request: (it) => ({ method: "DELETE", path: `${FORWARDS_API_PATH}/${forwardName(it)}` }),
        command: (it) => `quorate network forward delete ${forwardName(it)}`,
      }}
    />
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
  const port = parseCount(portText, MAX_PORT);
  const targetPort = parseCount(targetPortText.trim() || portText, MAX_PORT);
  const body = { protocol, port, vm: target?.vm, nic: target?.nic, target_port: targetPort };
  const writeRequest: WriteRequest = { method: "POST", path: FORWARDS_API_PATH, body };
  const isComplete = port !== null && targetPort !== null && target !== null;
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const portSyntax = catalog.traffic.countSyntax(String(MAX_PORT));
  const portSuffix = targetPort === null || targetPort === port ? "" : `:${targetPort}`;
  return (
    <Dialog
      title={texts.addForward}
      does={texts.add}
      isReady={isComplete && !dryRun.error}
      command={`quorate network forward create ${protocol}/${port ?? "PORT"} ${targetArgument(target)}${portSuffix}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(`${texts.addForward}: ${protocol}/${portText.trim()}`))}
      close={close}
    >
      <p className="aside">{texts.forwardHelp}</p>
      <div className="side-by-side">
        <Choice
          label={catalog.traffic.protocol}
          value={protocol}
          change={setProtocol}
          of={FORWARD_PROTOCOLS.map((it) => [it, catalog.traffic.protocols[it]])}
        />
        <Field
          label={texts.hostPort}
          value={portText}
          change={setPortText}
          syntaxError={portText.trim() !== "" && port === null && portSyntax}
          autoFocus
        />
        <Field
          label={texts.guestPort}
          value={targetPortText}
          change={setTargetPortText}
          placeholder={String(port ?? "")}
          syntaxError={targetPortText.trim() !== "" && targetPort === null && portSyntax}
        />
      </div>
      <TargetFields of={selection} isVmFixed={vm !== null} />
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}
