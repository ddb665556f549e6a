// A VM's disks, NICs and CD-ROM drives, each with its actions.

import ChangeIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link } from "wouter";
import type { Availability } from "../actions/actions.ts";
import { ActionButton } from "../actions/action-button.tsx";
import { DeviceDialog, type DeviceRequest } from "../actions/devices.tsx";
import { runAction } from "../actions/run-action.ts";
import { isStored, useDisk } from "../disks.ts";
import { useFormat } from "../format.ts";
import { CaptureDialog } from "../networks/capture.tsx";
import { networkPage, nicApiPath } from "../networks/networks.ts";
import { NicPolicyDialog, PolicySummary } from "../networks/nic-policy.tsx";
import { LinkState } from "../networks/status.tsx";
import { shellQuote } from "../sanitize.ts";
import { useSeesSite } from "../session.ts";
import type { Nic, VmView } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
import { Command } from "./command.tsx";
import { Section } from "./page.tsx";

/** The buses other than the default, virtio-blk. */
const BUS_NAMES: Record<string, string> = { scsi: "virtio-scsi", sata: "SATA" };

export function Devices({ view, may }: { view: VmView; may: Availability | undefined }) {
  const catalog = useCatalog();
  const { disks, nics, cdroms = [] } = view.spec;
  const [dialogFor, setDialogFor] = useState<DeviceRequest | null>(null);
  const texts = catalog.actions.devices;
  const state = (id: string) => {
    const device = view.devices.find((device) => device.id === id && device.state !== "plugged");
    return device && <small> {[catalog.deviceStates[device.state] ?? device.state, device.why].filter(Boolean).join(": ")}</small>;
  };
  const devices = [
    ...disks.map((disk) => ({
      id: disk.id,
      kind: catalog.disk,
      source: <Source path={disk.path} />,
      more: [
        !isStored(disk.path) && disk.format,
        disk.bus && BUS_NAMES[disk.bus],
        disk.read_only && catalog.readOnly,
        disk.shareable && catalog.shared,
        disk.serial && catalog.diskSerial(disk.serial),
      ]
        .filter(Boolean)
        .join(", "),
      writeRequest: { kind: "remove", id: disk.id } as const,
    })),
    ...cdroms.map((image, index) => ({
      id: `cd-rom ${index + 1}`,
      kind: catalog.cdrom,
      source: <Source path={image || catalog.noMedium} />,
      more: "",
      writeRequest: { kind: "medium", drive: index } as const,
    })),
    ...nics.map((nic) => ({
      id: nic.id,
      kind: catalog.nic,
      source: <NicSource nic={nic} addresses={view.addresses} />,
      more: <NicDetails vm={view} nic={nic} may={may} />,
      writeRequest: { kind: "remove", id: nic.id } as const,
    })),
  ];
  return (
    <Section
      title={catalog.devices}
      beside={
        <span className="beside">
          <ActionButton may={may} variant="link" isInline onClick={() => setDialogFor({ kind: "disk" })}>
            {texts.addDisk}
          </ActionButton>
          <ActionButton may={may} variant="link" isInline onClick={() => setDialogFor({ kind: "nic" })}>
            {texts.addNic}
          </ActionButton>
        </span>
      }
    >
      {devices.length === 0 ? (
        <p className="aside">{catalog.noDevices}</p>
      ) : (
        <ul className="devices">
          {devices.map(({ id, kind, source, more, writeRequest }) => (
            <li key={`${kind} ${id}`}>
              <strong>{id}</strong>
              <span>{kind}</span>
              {source}
              <span>
                {more}
                {state(id)}
              </span>
              <ActionButton
                may={may}
                variant="plain"
                size="sm"
                aria-label={writeRequest.kind === "remove" ? texts.removeOf(id) : `${texts.changeMedium}: ${id}`}
                onClick={() => setDialogFor(writeRequest)}
              >
                {writeRequest.kind === "remove" ? <RemoveIcon /> : <ChangeIcon />}
              </ActionButton>
            </li>
          ))}
        </ul>
      )}
      {view.addresses && (
        <p className="aside">
          {catalog.networks.ssh}: <Command line={`quorate vm ssh ${shellQuote(view.name)}`} />
        </p>
      )}
      {dialogFor && <DeviceDialog view={view} dialogFor={dialogFor} close={() => setDialogFor(null)} />}
    </Section>
  );
}

/** Shows a NIC's host bridge, or its network and allocated address. */
function NicSource({ nic: { id, bridge, network }, addresses }: { nic: Nic; addresses: VmView["addresses"] }) {
  const seesSite = useSeesSite();
  if (!network) return <code>{bridge}</code>;
  const address = addresses?.find((it) => it.nic === id && it.network === network);
  return (
    <code>
      {seesSite ? <Link href={networkPage(network)}>{network}</Link> : network}
      {address && `, ${address.ip}`}
    </code>
  );
}

/** Shows a NIC's settings and a link that is down, with the buttons for its link, its policy and a packet capture. */
function NicDetails({ vm, nic, may }: { vm: VmView; nic: Nic; may: Availability | undefined }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [dialog, setDialog] = useState<"policy" | "capture" | null>(null);
  const dialogProps = { vm, nic, close: () => setDialog(null) };
  const isDown = nic.link_down === true;
  const action = isDown ? texts.setLinkUp : texts.setLinkDown;
  const path = `${nicApiPath(vm.id, nic.id)}/link`;
  const toggle = () => void runAction(`vm/${vm.id}`, `${action}: ${nic.id}`, { method: "PUT", path, body: { up: isDown } });
  const button = (text: string, onClick: () => void) => (
    <ActionButton may={may} hideIfDenied variant="link" isInline aria-label={`${text}: ${nic.id}`} onClick={onClick}>
      {text}
    </ActionButton>
  );
  return (
    <>
      {[nic.model, nic.mac, nic.ip && texts.pinned, nic.profile && texts.profileOf(nic.profile)].filter(Boolean).join(", ")}
      <PolicySummary {...nic} />
      <span className="nic-link">
        {isDown && <LinkState isUp={false} />}
        {button(action, toggle)}
        {nic.network && button(catalog.actions.change, () => setDialog("policy"))}
        {nic.network && button(catalog.traffic.capture, () => setDialog("capture"))}
      </span>
      {dialog === "policy" && <NicPolicyDialog {...dialogProps} />}
      {dialog === "capture" && <CaptureDialog {...dialogProps} />}
    </>
  );
}

/** Shows a storage domain disk by name and size, and any other path verbatim. */
function Source({ path }: { path: string }) {
  const format = useFormat();
  const disk = useDisk(path);
  return <code>{disk ? `${disk.name}, ${format.bytes(disk.bytes)}` : path}</code>;
}
