// A VM's disks, NICs and CD-ROM drives, each with its actions.

import ChangeIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import type { Possibility } from "../doing/actions.ts";
import { DoButton } from "../doing/do-button.tsx";
import { DeviceDialog, type DeviceRequest } from "../doing/devices.tsx";
import { isStored, useDisk } from "../disks.ts";
import { useFormat } from "../format.ts";
import type { VmView } from "../views.ts";
import { useWords } from "../words/index.ts";
import { Section } from "./page.tsx";

export function Devices({ view, may }: { view: VmView; may: Possibility | undefined }) {
  const words = useWords();
  const { disks, nics, cdroms = [] } = view.spec;
  const [dialogFor, setDialogFor] = useState<DeviceRequest | null>(null);
  const texts = words.doing.devices;
  const state = (id: string) => {
    const device = view.devices.find((device) => device.id === id && device.state !== "plugged");
    return device && <small> {[words.deviceStates[device.state] ?? device.state, device.why].filter(Boolean).join(": ")}</small>;
  };
  const devices = [
    ...disks.map((disk) => ({
      id: disk.id,
      kind: words.disk,
      what: disk.path,
      more: [!isStored(disk.path) && disk.format, disk.read_only && words.readOnly, disk.shareable && words.shared]
        .filter(Boolean)
        .join(", "),
      writeRequest: { kind: "remove", id: disk.id } as const,
    })),
    ...cdroms.map((image, index) => ({
      id: `cd-rom ${index + 1}`,
      kind: words.cdrom,
      what: image || words.noMedium,
      more: "",
      writeRequest: { kind: "medium", drive: index } as const,
    })),
    ...nics.map((nic) => ({
      id: nic.id,
      kind: words.nic,
      what: nic.bridge,
      more: nic.mac ?? "",
      writeRequest: { kind: "remove", id: nic.id } as const,
    })),
  ];
  return (
    <Section
      title={words.devices}
      beside={
        <span className="beside">
          <DoButton may={may} variant="link" isInline onClick={() => setDialogFor({ kind: "disk" })}>
            {texts.addDisk}
          </DoButton>
          <DoButton may={may} variant="link" isInline onClick={() => setDialogFor({ kind: "nic" })}>
            {texts.addNic}
          </DoButton>
        </span>
      }
    >
      {devices.length === 0 ? (
        <p className="aside">{words.noDevices}</p>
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
              <DoButton
                may={may}
                variant="plain"
                size="sm"
                aria-label={writeRequest.kind === "remove" ? texts.removeOf(id) : `${texts.changeMedium}: ${id}`}
                onClick={() => setDialogFor(writeRequest)}
              >
                {writeRequest.kind === "remove" ? <RemoveIcon /> : <ChangeIcon />}
              </DoButton>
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
