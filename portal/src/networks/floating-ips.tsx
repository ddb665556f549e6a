// The table of floating IP addresses, and the dialogs that allocate, attach, detach and delete one.

import { useState } from "react";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { confirmedAction, TableSection } from "../admin/admin-table.tsx";
import { linkColumn } from "../admin/columns.tsx";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { hostPage, vmPage } from "../page-paths.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { shellQuote } from "../sanitize.ts";
import { useCanViewSite } from "../session.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import {
  FLOATING_IPS_API_PATH,
  FLOATING_RANGES_API_PATH,
  type FloatingIp,
  floatingIpApiPath,
  type FloatingRange,
  type InboundListProps,
} from "./inbound.ts";
import { networkPage } from "./networks.ts";
import { InboundStatus } from "./status.tsx";
import { parseIpv4 } from "./syntax.ts";
import { targetArgument, TargetFields, useTargetSelection } from "./target.tsx";

export function FloatingIps({ vm = null, hideIfEmpty }: InboundListProps) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [availability, canViewSite] = [useManageAvailability(), useCanViewSite()];
  const { value, error } = useLiveResource<FloatingIp[]>(FLOATING_IPS_API_PATH);
  const ranges = useLiveResource<FloatingRange[]>(FLOATING_RANGES_API_PATH).value;
  const unattached = value?.filter((it) => it.vm === null) ?? [];
  const buttons = ranges && (
    <span className="beside">
      <DialogButton
        text={texts.allocateFloatingIp}
        availability={availability}
        disabledReason={ranges.length === 0 && texts.needsRange}
        dialog={({ close }) => <AllocateFloatingIpDialog ranges={ranges} vm={vm} close={close} />}
      />
      {vm !== null && (
        <DialogButton
          text={texts.attachFloatingIp}
          availability={availability}
          disabledReason={unattached.length === 0 && texts.noneUnattached}
          dialog={({ close }) => <AttachFloatingIpDialog addresses={unattached} vm={vm} close={close} />}
        />
      )}
    </span>
  );
  const detach = ({ ip, vm_name }: FloatingIp) =>
    confirmedAction(
      texts.detach,
      `${texts.disconnectWarning(vm_name ?? "")} ${texts.staysAllocated}`,
      { method: "DELETE", path: `${floatingIpApiPath(ip)}/attachment` },
      { isDestructive: true, command: `quorate network floating detach ${ip}` },
    );
  const rows = value?.filter((it) => vm === null || it.vm === vm) ?? null;
  if (hideIfEmpty && !rows?.length) return null;
  return (
    <TableSection<FloatingIp>
      id="floating-ips"
      label={texts.floatingIps}
      headerActions={buttons}
      rows={{ value: rows, error }}
      empty={texts.noFloatingIps}
      availability={availability}
      columns={[
        { title: texts.floatingIp, value: (it) => it.ip },
        linkColumn(catalog.networks.network, (it) => it.network, canViewSite && networkPage),
        vm === null && linkColumn(catalog.vm, (it) => it.vm_name, vmPage),
        { title: catalog.nic, value: (it) => it.nic },
        { title: texts.target, value: (it) => it.target_ip },
        vm === null && canViewSite && linkColumn(catalog.host, (it) => it.host_name, hostPage),
        { title: catalog.columns.status, cell: (it) => <InboundStatus entry={it} /> },
      ]}
      actions={(it) => [
        {
          text: it.vm === null ? texts.attach : texts.move,
          dialog: ({ close }) => <AttachFloatingIpDialog addresses={[it]} close={close} />,
        },
        it.vm !== null && detach(it),
      ]}
      deletion={{
        warning: texts.returnsToRange,
        disabledReason: (it) => it.vm !== null && texts.detachFirst,
        request: (it) => ({ method: "DELETE", path: floatingIpApiPath(it.ip) }),
        command: (it) => `quorate network floating delete ${it.ip}`,
      }}
    />
  );
}

interface DialogProps {
  /** The ID of the VM whose page shows the dialog. */
  vm?: string | null;
  close: () => void;
}

function AllocateFloatingIpDialog({ ranges, vm = null, close }: DialogProps & { ranges: readonly FloatingRange[] }) {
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
      submitLabel={texts.allocate}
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
        options={ranges.map(({ network, first, last }) => [network, `${network} (${first}-${last})`])}
      />
      <Field
        label={catalog.networks.ip}
        value={ipText}
        change={setIpText}
        placeholder={catalog.networks.automatic}
        errorMessage={isIpMalformed && texts.ipSyntax}
      />
      <TargetFields selection={selection} emptyLabel={texts.attachLater} isVmFixed={vm !== null} />
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}

/** Attaches or moves one of `addresses`. */
function AttachFloatingIpDialog({ addresses, vm = null, close }: DialogProps & { addresses: readonly FloatingIp[] }) {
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
  const submitLabel = address?.vm ? texts.move : texts.attach;
  return (
    <Dialog
      title={vm === null ? catalog.actions.did(submitLabel, ip) : texts.attachFloatingIp}
      submitLabel={submitLabel}
      isReady={isComplete && !dryRun.error}
      command={`quorate network floating attach ${ip} ${targetArgument(target)}`}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(catalog.actions.did(submitLabel, ip)))}
      close={close}
    >
      <p className="aside">{address?.vm_name ? texts.disconnectWarning(address.vm_name) : texts.floatingIpHelp}</p>
      {vm !== null && (
        <Choice
          label={texts.floatingIp}
          value={ip}
          change={setIp}
          options={addresses.map(({ ip, network }) => [ip, `${ip} (${network})`])}
        />
      )}
      <TargetFields selection={selection} isVmFixed={vm !== null} />
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}
