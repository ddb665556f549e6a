// The table of port forwards, and the dialogs that create and delete one.

import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { DeleteDialog } from "./dialogs.tsx";
import { FORWARD_PROTOCOLS, forwardName, FORWARDS_API_PATH, type PortForward } from "./inbound.ts";
import { networkPage } from "./networks.ts";
import { InboundStatus } from "./status.tsx";
import { MAX_PORT, parseCount } from "./syntax.ts";
import { LimitedTable, vmCell } from "./tables.tsx";
import { targetArgument, TargetFields, useTargetSelection } from "./target.tsx";

export function PortForwardTable({ forwards, hasVmColumn = true }: { forwards: readonly PortForward[]; hasVmColumn?: boolean }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [deleted, setDeleted] = useState<string | null>(null);
  const nicCell = ({ nic, network }: PortForward) => (
    <>
      {nic}
      {network !== null && (
        <>
          , <Link href={networkPage(network)}>{network}</Link>
        </>
      )}
    </>
  );
  const deleteCell = (forward: PortForward) => (
    <ActionButton
      hideIfDenied
      variant="plain"
      icon={<RemoveIcon />}
      aria-label={catalog.actions.did(catalog.networks.delete, texts.forwardOf(forwardName(forward)))}
      onClick={() => setDeleted(forwardName(forward))}
    />
  );
  return (
    <>
      <LimitedTable
        label={texts.forwards}
        rows={forwards}
        keyOf={forwardName}
        columns={[
          ["col-name", texts.hostPort, forwardName],
          ...(hasVmColumn ? [["col-vm", catalog.vm, vmCell] as const] : []),
          ["col-target-nic", catalog.nic, nicCell],
          ["col-target", texts.target, ({ target_ip, target_port }) => `${target_ip ?? ""}:${target_port}`],
          ["col-problems", catalog.columns.status, (forward) => <InboundStatus of={forward} />],
          ["col-actions", catalog.actions.actions, deleteCell],
        ]}
      />
      {deleted !== null && (
        <DeleteDialog
          name={texts.forwardOf(deleted)}
          writeRequest={{ method: "DELETE", path: `${FORWARDS_API_PATH}/${deleted}` }}
          command={`quorate network forward delete ${deleted}`}
          warning={texts.deleteForwardWarning}
          close={() => setDeleted(null)}
        />
      )}
    </>
  );
}

/** `vm` is the ID of the VM whose page shows the dialog. */
export function PortForwardDialog({ vm = null, close }: { vm?: string | null; close: () => void }) {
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
