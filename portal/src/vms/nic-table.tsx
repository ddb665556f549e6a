// A VM's NICs with their addresses, policies and actions.

import { useState } from "react";
import type { Availability } from "../actions/actions.ts";
import { ActionButton } from "../actions/action-button.tsx";
import { AddNicDialog, RemoveNicDialog } from "../actions/devices.tsx";
import { runAction } from "../actions/run-action.ts";
import { CaptureDialog } from "../networks/capture.tsx";
import { DropLogDialog } from "../networks/drop-log.tsx";
import { AdditionalAddressesDialog, useAdditionalAddresses } from "../networks/further-addresses.tsx";
import { networkPage, nicApiPath } from "../networks/networks.ts";
import { MoveNicDialog } from "../networks/nic-move.tsx";
import { NicPolicyDialog, PolicySummary } from "../networks/nic-policy.tsx";
import { LinkState } from "../networks/status.tsx";
import { formatIpv4Cidrs } from "../networks/syntax.ts";
import { shellQuote } from "../sanitize.ts";
import { useCanViewSite } from "../session.ts";
import type { Nic } from "../views.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import type { VmDetails } from "./details.ts";
import { useCatalog } from "../i18n/index.ts";
import { Command } from "../components/command.tsx";
import { Section } from "../components/page.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { deviceState } from "./device-state.ts";

interface Props {
  view: VmDetails;
  availability: Availability | undefined;
}

export function VmNics({ view, availability }: Props) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const canViewSite = useCanViewSite();
  const extraAddresses = useAdditionalAddresses(view);
  const extraAddressesOf = ({ id }: Nic) => extraAddresses && (extraAddresses.find((it) => it.nic === id)?.addresses ?? []);
  const addButton = (
    <DialogButton
      availability={availability}
      text={catalog.actions.devices.addNic}
      dialog={({ close }) => <AddNicDialog view={view} close={close} />}
    />
  );
  const optionsCell = (nic: Nic) => (
    <div>
      {[nic.model ?? "virtio", nic.ip && texts.pinned, nic.profile && texts.profileOf(nic.profile)].filter(Boolean).join(", ")}
      <PolicySummary {...nic} />
      <ExtraAddressList cidrs={extraAddressesOf(nic) ?? []} />
      {nic.link_down && (
        <div>
          <LinkState isUp={false} />
        </div>
      )}
    </div>
  );
  return (
    <Section title={texts.nics} headerActions={addButton}>
      <DataTable
        id="vm-nics"
        label={texts.nics}
        rows={view.spec.nics}
        sort="none"
        columns={[
          { title: catalog.vmPage.device, value: ({ id }) => id },
          {
            title: texts.network,
            value: ({ network, bridge }) => network ?? bridge,
            href: ({ network }) => (canViewSite && network ? networkPage(network) : null),
          },
          { title: texts.ip, value: (nic) => addressesOf(view, nic).join(", ") },
          { title: catalog.vmPage.mac, value: (nic) => macOf(view, nic), noWrap: true },
          { title: catalog.vmPage.options, cell: optionsCell },
        ]}
        notice={({ id }) => deviceState(view, id, catalog)}
        controls={(nic) => <NicButtons view={view} nic={nic} extraAddresses={extraAddressesOf(nic)} availability={availability} />}
      />
      {view.addresses && (
        <p className="aside">
          {texts.ssh}: <Command line={`quorate vm ssh ${shellQuote(view.name)}`} />
        </p>
      )}
    </Section>
  );
}

function ExtraAddressList({ cidrs }: { cidrs: readonly string[] }) {
  const texts = useCatalog().networks;
  return cidrs.length > 0 && <div>{`${texts.furtherAddresses}: ${formatIpv4Cidrs(cidrs)}`}</div>;
}

const macOf = (view: VmDetails, { id, mac }: Nic) => view.mac_addresses?.[id] ?? mac;

/** The address that an overlay network has allocated, or else those that the guest agent reports. */
function addressesOf(view: VmDetails, nic: Nic): string[] {
  const allocated = view.addresses?.find((it) => it.nic === nic.id && it.network === nic.network);
  if (allocated) return [allocated.ip];
  return view.guest?.interfaces.flatMap(({ mac, addresses }) => (mac && mac === macOf(view, nic) ? addresses : [])) ?? [];
}

/** `extraAddresses` is `null` until the further addresses are loaded. */
function NicButtons({ view, nic, extraAddresses, availability }: Props & { nic: Nic; extraAddresses: readonly string[] | null }) {
  const catalog = useCatalog();
  const [dialog, setDialog] = useState<"policy" | "addresses" | "move" | "capture" | "drops" | "remove" | null>(null);
  const close = () => setDialog(null);
  const isDown = nic.link_down === true;
  const action = isDown ? catalog.networks.setLinkUp : catalog.networks.setLinkDown;
  const path = `${nicApiPath(view.id, nic.id)}/link`;
  const toggle = () => void runAction(`vm/${view.id}`, `${action}: ${nic.id}`, { method: "PUT", path, body: { up: isDown } });
  const button = (text: string, onClick: () => void) => (
    <ActionButton availability={availability} variant="link" isInline aria-label={`${text}: ${nic.id}`} onClick={onClick}>
      {text}
    </ActionButton>
  );
  return (
    <>
      {nic.network && button(catalog.actions.change, () => setDialog("policy"))}
      {nic.network && button(catalog.networks.addresses, () => setDialog("addresses"))}
      {button(catalog.networks.moveNic, () => setDialog("move"))}
      {button(action, toggle)}
      {nic.network && button(catalog.traffic.capture, () => setDialog("capture"))}
      {Boolean(nic.security_groups?.length) && button(catalog.traffic.dropLog, () => setDialog("drops"))}
      {button(catalog.actions.devices.remove, () => setDialog("remove"))}
      {dialog === "policy" && <NicPolicyDialog vm={view} nic={nic} close={close} />}
      {dialog === "addresses" && extraAddresses && (
        <AdditionalAddressesDialog vm={view} nic={nic} addresses={extraAddresses} close={close} />
      )}
      {dialog === "move" && <MoveNicDialog vm={view} nic={nic} close={close} />}
      {dialog === "capture" && <CaptureDialog vm={view} nic={nic} close={close} />}
      {dialog === "drops" && <DropLogDialog vm={view} nic={nic} close={close} />}
      {dialog === "remove" && <RemoveNicDialog view={view} nic={nic.id} close={close} />}
    </>
  );
}
