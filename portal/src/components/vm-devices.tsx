// A VM's disks, NICs and CD-ROM drives, each with its actions.

import ChangeIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { type ReactNode, useState } from "react";
import { Link } from "wouter";
import type { Availability } from "../actions/actions.ts";
import { ActionButton } from "../actions/action-button.tsx";
import { AddNicDialog, RemoveNicDialog } from "../actions/devices.tsx";
import { runAction } from "../actions/run-action.ts";
import { diskApiPath, type DiskView, isStored } from "../disks.ts";
import { type Format, useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { CaptureDialog } from "../networks/capture.tsx";
import { networkPage, nicApiPath } from "../networks/networks.ts";
import { NicPolicyDialog, PolicySummary } from "../networks/nic-policy.tsx";
import { LinkState } from "../networks/status.tsx";
import { shellQuote } from "../sanitize.ts";
import { useSeesSite, useSession } from "../session.ts";
import type { Nic, VmView } from "../views.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { AddDiskDialog } from "../vms/add-disk.tsx";
import type { VmDetails } from "../vms/details.ts";
import { AdoptDialog, ChangeCdDialog, DiskMenu } from "../vms/disk-device.tsx";
import { useCatalog } from "../i18n/index.ts";
import { Command } from "./command.tsx";
import { Section } from "./page.tsx";

/** The buses other than the default, virtio-blk. */
const BUS_NAMES: Record<string, string> = { scsi: "virtio-scsi", sata: "SATA" };

export function Devices({ view, may }: { view: VmDetails; may: Availability | undefined }) {
  const catalog = useCatalog();
  const format = useFormat();
  const { disks, nics, cdroms = [] } = view.spec;
  const [dialog, setDialog] = useState<{ removeNic: string } | { drive: number } | null>(null);
  const close = () => setDialog(null);
  const isSiteAdmin = useSession().purpose === "admin";
  const seesSite = useSeesSite();
  const pending = (["disks", "cdroms", "nics"] as const).filter((field) => view.pending_changes?.includes(field));
  const hasFiles = disks.some(({ path, read_only }) => !isStored(path) && !read_only);
  const texts = catalog.actions.devices;
  const state = (id: string) => {
    const device = view.devices.find((device) => device.id === id && device.state !== "plugged");
    return device && <small> {[catalog.deviceStates[device.state] ?? device.state, device.why].filter(Boolean).join(": ")}</small>;
  };
  const iconButton = (label: string, icon: ReactNode, onClick: () => void) => (
    <ActionButton may={may} variant="plain" size="sm" aria-label={label} onClick={onClick}>
      {icon}
    </ActionButton>
  );
  const devices = [
    ...disks.map((disk) => ({
      id: disk.id,
      kind: catalog.disk,
      source: <code>{diskLabel(view, disk.path, format)}</code>,
      more: (
        <DiskDetails
          path={disk.path}
          isReadable={seesSite || may === "possible"}
          settings={[
            !isStored(disk.path) && disk.format,
            disk.bus && BUS_NAMES[disk.bus],
            disk.read_only && catalog.readOnly,
            disk.shareable && catalog.shared,
            disk.serial && catalog.diskSerial(disk.serial),
          ]}
        />
      ),
      action: (isSiteAdmin || may === "possible") && <DiskMenu vm={view} device={disk} />,
    })),
    ...cdroms.map((image, index) => ({
      id: `cd-rom ${index + 1}`,
      kind: catalog.cdrom,
      source: <code>{image ? diskLabel(view, image, format) : catalog.noMedium}</code>,
      more: "",
      action: iconButton(`${texts.changeMedium}: cd-rom ${index + 1}`, <ChangeIcon />, () => setDialog({ drive: index })),
    })),
    ...nics.map((nic) => ({
      id: nic.id,
      kind: catalog.nic,
      source: <NicSource nic={nic} addresses={view.addresses} />,
      more: <NicDetails vm={view} nic={nic} may={may} />,
      action: iconButton(texts.removeOf(nic.id), <RemoveIcon />, () => setDialog({ removeNic: nic.id })),
    })),
  ];
  return (
    <Section
      title={catalog.devices}
      beside={
        <span className="beside">
          <DialogButton may={may} text={texts.addDisk} dialog={({ close }) => <AddDiskDialog vm={view} close={close} />} />
          <DialogButton may={may} text={texts.addNic} dialog={({ close }) => <AddNicDialog view={view} close={close} />} />
          {cdroms.length === 0 && !view.spec.kernel && (
            <ActionButton may={may} variant="link" isInline onClick={() => setDialog({ drive: 0 })}>
              {catalog.vmDisks.insertCd}
            </ActionButton>
          )}
          {hasFiles && isSiteAdmin && (
            <DialogButton text={catalog.vmDisks.adopt} dialog={(props) => <AdoptDialog {...props} vm={view.id} />} />
          )}
        </span>
      }
    >
      {devices.length === 0 ? (
        <p className="aside">{catalog.noDevices}</p>
      ) : (
        <ul className="devices">
          {devices.map(({ id, kind, source, more, action }) => (
            <li key={`${kind} ${id}`}>
              <strong>{id}</strong>
              <span>{kind}</span>
              {source}
              <span>
                {more}
                {state(id)}
              </span>
              {action}
            </li>
          ))}
        </ul>
      )}
      {pending.length > 0 && (
        <p className="aside">
          {catalog.vmForm.pendingChanges}: {pending.map((field) => catalog.vmForm.specFields[field]).join(", ")} ({catalog.fromNextStart})
        </p>
      )}
      {view.addresses && (
        <p className="aside">
          {catalog.networks.ssh}: <Command line={`quorate vm ssh ${shellQuote(view.name)}`} />
        </p>
      )}
      {dialog && "removeNic" in dialog && <RemoveNicDialog view={view} nic={dialog.removeNic} close={close} />}
      {dialog && "drive" in dialog && <ChangeCdDialog vm={view} drive={dialog.drive} close={close} />}
    </Section>
  );
}

/** Shows a disk's storage domain before its settings. A role on the VM alone does not permit reading the disk. */
function DiskDetails({
  path,
  isReadable,
  settings,
}: {
  path: string;
  isReadable: boolean;
  settings: (string | boolean | null | undefined)[];
}) {
  const texts = useCatalog().vmDisks;
  const disk = useItem<DiskView>(isReadable && isStored(path) ? diskApiPath(path) : null).value;
  return [disk && texts.onDomain(disk.storage), ...settings].filter(Boolean).join(", ");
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

/** Describes a storage domain disk by name and size, and any other path verbatim. */
export function diskLabel({ stored_disks }: VmDetails, path: string, format: Format): string {
  const disk = stored_disks?.[path];
  if (!disk) return path;
  return disk.bytes > 0 ? `${disk.name}, ${format.bytes(disk.bytes)}` : disk.name;
}
