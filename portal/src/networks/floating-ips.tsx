// The table of floating IP addresses, and the dialogs that allocate, attach, detach and delete one.

import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { shellQuote } from "../sanitize.ts";
import { DeleteDialog } from "./dialogs.tsx";
import { FLOATING_IPS_API_PATH, type FloatingIp, floatingIpApiPath, type FloatingRange } from "./inbound.ts";
import { networkPage } from "./networks.ts";
import { InboundStatus } from "./status.tsx";
import { parseIpv4 } from "./syntax.ts";
import { hostCell, LimitedTable, vmCell } from "./tables.tsx";
import { targetArgument, TargetFields, useTargetSelection } from "./target.tsx";

type RowAction = "attach" | "detach" | "delete";

export function FloatingIpTable({ addresses, hasVmColumn = true }: { addresses: readonly FloatingIp[]; hasVmColumn?: boolean }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [dialog, setDialog] = useState<{ action: RowAction; address: FloatingIp } | null>(null);
  const button = (address: FloatingIp, action: RowAction, text: string) => (
    <ActionButton
      hideIfDenied
      variant="link"
      isInline
      aria-label={catalog.actions.did(text, address.ip)}
      onClick={() => setDialog({ action, address })}
    >
      {text}
    </ActionButton>
  );
  // Only a detached address can be deleted.
  const actionsCell = (address: FloatingIp) => (
    <span className="row-actions">
      {button(address, "attach", address.vm === null ? texts.attach : texts.move)}
      {address.vm === null ? button(address, "delete", catalog.networks.delete) : button(address, "detach", texts.detach)}
    </span>
  );
  return (
    <>
      <LimitedTable
        label={texts.floatingIps}
        rows={addresses}
        keyOf={({ ip }) => ip}
        columns={[
          ["col-name", texts.floatingIp, ({ ip }) => ip],
          ...(hasVmColumn
            ? ([
                ["col-network", catalog.networks.network, ({ network }: FloatingIp) => <Link href={networkPage(network)}>{network}</Link>],
                ["col-vm", catalog.vm, vmCell],
                ["col-host", catalog.host, hostCell],
              ] as const)
            : []),
          ["col-target", texts.target, ({ nic, target_ip }) => [nic, target_ip].filter(Boolean).join(", ")],
          ["col-problems", catalog.columns.status, (address) => <InboundStatus of={address} />],
          ["col-row-actions", catalog.actions.actions, actionsCell],
        ]}
      />
      {dialog && <RowDialog {...dialog} close={() => setDialog(null)} />}
    </>
  );
}

function RowDialog({ action, address, close }: { action: RowAction; address: FloatingIp; close: () => void }) {
  const texts = useCatalog().inbound;
  const { ip, vm_name } = address;
  if (action === "attach") return <AttachFloatingIpDialog addresses={[address]} close={close} />;
  const isDetach = action === "detach";
  return (
    <DeleteDialog
      name={ip}
      {...(isDetach && { does: texts.detach })}
      writeRequest={{ method: "DELETE", path: `${floatingIpApiPath(ip)}${isDetach ? "/attachment" : ""}` }}
      command={`quorate network floating ${action} ${ip}`}
      warning={isDetach ? `${texts.disconnectWarning(vm_name ?? "")} ${texts.staysAllocated}` : texts.returnsToRange}
      close={close}
    />
  );
}

interface DialogProps {
  /** The ID of the VM whose page shows the dialog. */
  vm?: string | null;
  close: () => void;
}

export function AllocateFloatingIpDialog({ ranges, vm = null, close }: DialogProps & { ranges: readonly FloatingRange[] }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [selectedNetwork, setNetwork] = useState("");
  const [ipText, setIpText] = useState("");
  const selection = useTargetSelection(vm);
  const { target } = selection;
  const network = (ranges.find((it) => it.network === selectedNetwork) ?? ranges[0])?.network ?? "";
  const ip = parseIpv4(ipText);
  const isIpMalformed = ipText.trim() !== "" && ip === null;
  const body = { network, ...(ip !== null && { ip }), ...(target && { vm: target.vm, nic: target.nic }) };
  const writeRequest: WriteRequest = { method: "POST", path: FLOATING_IPS_API_PATH, body };
  const isComplete = !isIpMalformed && (selection.vm === "" || target !== null);
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const command = [
    "quorate network floating create",
    ...(target ? [targetArgument(target)] : []),
    ...(ip === null ? [] : [`--ip ${ip}`]),
    `--network ${shellQuote(network)}`,
  ];
  return (
    <Dialog
      title={texts.allocateFloatingIp}
      does={texts.allocate}
      isReady={isComplete && !dryRun.error}
      command={command.join(" ")}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(texts.allocateFloatingIp))}
      close={close}
    >
      <p className="aside">{texts.floatingIpHelp}</p>
      <Choice
        label={catalog.networks.network}
        value={network}
        change={setNetwork}
        of={ranges.map(({ network, first, last }) => [network, `${network} (${first}-${last})`])}
      />
      <Field
        label={catalog.networks.ip}
        value={ipText}
        change={setIpText}
        placeholder={catalog.networks.automatic}
        syntaxError={isIpMalformed && texts.ipSyntax}
      />
      <TargetFields of={selection} none={texts.attachLater} isVmFixed={vm !== null} />
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}

/** Attaches or moves one of `addresses`. */
export function AttachFloatingIpDialog({ addresses, vm = null, close }: DialogProps & { addresses: readonly FloatingIp[] }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [selectedIp, setIp] = useState("");
  const address = addresses.find((it) => it.ip === selectedIp) ?? addresses[0];
  const selection = useTargetSelection(vm ?? address?.vm, address?.nic);
  const { target } = selection;
  const ip = address?.ip ?? "IP";
  const path = `${floatingIpApiPath(ip)}/attachment`;
  const writeRequest: WriteRequest = { method: "PUT", path, body: { vm: target?.vm, nic: target?.nic } };
  const isComplete = address !== undefined && target !== null && (target.vm !== address.vm || target.nic !== address.nic);
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const does = address?.vm ? texts.move : texts.attach;
  return (
    <Dialog
      title={vm === null ? catalog.actions.did(does, ip) : texts.attachFloatingIp}
      does={does}
      isReady={isComplete && !dryRun.error}
      command={`quorate network floating attach ${ip} ${targetArgument(target)}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(catalog.actions.did(does, ip)))}
      close={close}
    >
      <p className="aside">{address?.vm_name ? texts.disconnectWarning(address.vm_name) : texts.floatingIpHelp}</p>
      {vm !== null && (
        <Choice label={texts.floatingIp} value={ip} change={setIp} of={addresses.map(({ ip, network }) => [ip, `${ip} (${network})`])} />
      )}
      <TargetFields of={selection} isVmFixed={vm !== null} />
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}
