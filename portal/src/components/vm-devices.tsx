// A VM's disks, NICs and CD-ROM drives, each with its actions.

import ChangeIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import type { Availability } from "../actions/actions.ts";
import { ActionButton } from "../actions/action-button.tsx";
import { DeviceDialog, type DeviceRequest } from "../actions/devices.tsx";
import { isStored, useDisk } from "../disks.ts";
import { useFormat } from "../format.ts";
import type { VmView } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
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
      what: disk.path,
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
      what: image || catalog.noMedium,
      more: "",
      writeRequest: { kind: "medium", drive: index } as const,
    })),
    ...nics.map((nic) => ({
      id: nic.id,
      kind: catalog.nic,
      what: nic.bridge,
      more: [nic.model, nic.mac].filter(Boolean).join(", "),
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
          {devices.map(({ id, kind, what, more, writeRequest }) => (
            <li key={`${kind} ${id}`}>
              <strong>{id}</strong>
              <span>{kind}</span>
              <Source path={what} />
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
      {dialogFor && <DeviceDialog view={view} dialogFor={dialogFor} close={() => setDialogFor(null)} />}
    </Section>
  );
}

/** Shows a storage domain disk by name and size, and any other path verbatim. */
function Source({ path }: { path: string }) {
  const format = useFormat();
  const disk = useDisk(path);
  return <code>{disk ? `${disk.name}, ${format.bytes(disk.bytes)}` : path}</code>;
}
