// The ranges from which floating IP addresses are allocated, at most one for each physical network.

import { useState } from "react";
import { Link } from "wouter";
import { DryRunPreview, useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { TableSection } from "../admin/admin-table.tsx";
import { linkColumn } from "../admin/columns.tsx";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { shellQuote } from "../sanitize.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { FLOATING_RANGES_API_PATH, type FloatingRange, floatingRangeApiPath, INBOUND_PAGE } from "./inbound.ts";
import { networkPage } from "./networks.ts";
import { AddressUsage } from "./status.tsx";
import { parseIpv4, parseIpv4Subnet } from "./syntax.ts";

interface Props {
  /** The names of the physical networks. */
  networks: readonly string[];
  isOnNetworkPage?: boolean;
}

export function FloatingRanges({ networks, isOnNetworkPage = false }: Props) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const { value, error } = useLiveResource<FloatingRange[]>(FLOATING_RANGES_API_PATH);
  const ranges = value?.filter((it) => !isOnNetworkPage || networks.includes(it.network)) ?? null;
  const networksWithoutRange = networks.filter((name) => ranges?.every(({ network }) => network !== name));
  const addButton = (
    <DialogButton
      text={texts.addRange}
      disabledReason={networksWithoutRange.length === 0 && texts.needsNetwork}
      dialog={({ close }) => <RangeDialog editedRange={null} networks={networksWithoutRange} close={close} />}
    />
  );
  return (
    <TableSection<FloatingRange>
      id="floating-ranges"
      label={isOnNetworkPage ? texts.range : texts.ranges}
      headerActions={isOnNetworkPage && ranges?.length ? <Link href={INBOUND_PAGE}>{texts.floatingIps}</Link> : addButton}
      rows={{ value: ranges, error }}
      empty={texts.noRanges}
      nameOf={(it) => texts.rangeOf(it.network)}
      columns={[
        !isOnNetworkPage && linkColumn(catalog.networks.network, (it) => it.network, networkPage),
        { title: catalog.networks.addresses, value: (it) => `${it.first}-${it.last}` },
        { title: catalog.networks.subnet, value: (it) => it.subnet },
        { title: catalog.networks.gateway, value: (it) => it.gateway ?? catalog.none },
        { title: catalog.networks.usage, value: (it) => it.used_addresses, cell: (it) => <AddressUsage usage={it} /> },
      ]}
      edit={(it, { close }) => <RangeDialog editedRange={it} networks={[]} close={close} />}
      deletion={{
        warning: texts.deleteRangeWarning,
        request: (it) => ({ method: "DELETE", path: floatingRangeApiPath(it.network) }),
        command: (it) => `quorate network floating range delete ${shellQuote(it.network)}`,
      }}
    />
  );
}

function RangeDialog({
  editedRange,
  networks,
  close,
}: {
  editedRange: FloatingRange | null;
  networks: readonly string[];
  close: () => void;
}) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const [choices] = useState(networks);
  const [network, setNetwork] = useState(editedRange?.network ?? choices[0] ?? "");
  const initial = {
    subnet: editedRange?.subnet ?? "",
    gateway: editedRange?.gateway ?? "",
    first: editedRange?.first ?? "",
    last: editedRange?.last ?? "",
  };
  const [draft, setDraft] = useState(initial);
  const body = {
    subnet: parseIpv4Subnet(draft.subnet),
    gateway: parseIpv4(draft.gateway),
    first: parseIpv4(draft.first),
    last: parseIpv4(draft.last),
  };
  const isMalformed = (field: keyof typeof draft) => draft[field].trim() !== "" && body[field] === null;
  const bind = (field: keyof typeof draft) => ({
    value: draft[field],
    change: (value: string) => setDraft({ ...draft, [field]: value }),
    errorMessage: isMalformed(field) && (field === "subnet" ? texts.subnetSyntax : texts.ipSyntax),
  });
  const { subnet, gateway, first, last } = body;
  const isComplete = subnet !== null && first !== null && last !== null && !isMalformed("gateway");
  const writeRequest: WriteRequest = { method: "PUT", path: floatingRangeApiPath(network), body };
  const dryRun = useDryRun(isComplete ? writeRequest : null);
  const title = editedRange ? catalog.actions.changeOf(texts.rangeOf(network)) : texts.addRange;
  const command = [
    `quorate network floating range set ${shellQuote(network)} ${first ?? "FIRST"}-${last ?? "LAST"}`,
    `--subnet ${subnet ?? "CIDR"} --gateway ${gateway ?? "none"}`,
  ];
  return (
    <Dialog
      title={title}
      submitLabel={editedRange ? catalog.actions.save : texts.add}
      isReady={isComplete && !dryRun.error}
      command={command.join(" ")}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      <p className="aside">{texts.rangeHelp}</p>
      {!editedRange && (
        <Choice label={catalog.networks.network} value={network} change={setNetwork} options={choices.map((it) => [it, it])} />
      )}
      <div className="side-by-side">
        <Field label={catalog.networks.subnet} {...bind("subnet")} autoFocus />
        <Field label={catalog.networks.gateway} {...bind("gateway")} placeholder={catalog.none} help={texts.gatewayHelp} />
      </div>
      <div className="side-by-side">
        <Field label={texts.firstAddress} {...bind("first")} />
        <Field label={texts.lastAddress} {...bind("last")} />
      </div>
      <DryRunPreview {...dryRun} />
    </Dialog>
  );
}
