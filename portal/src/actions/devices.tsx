// Dialogs for adding and removing a VM's NICs. Changes are hot-plugged into a running guest.

import { useState } from "react";
import { shellQuote } from "../sanitize.ts";
import { Choice } from "../components/field.tsx";
import { useNetworkChoices } from "../networks/networks.ts";
import { EMPTY_NIC, nicArgument, nicFields, withDefaultSource } from "../networks/nic-draft.ts";
import { NicForm } from "../networks/nic-form.tsx";
import type { VmView } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
import { FormDialog } from "../components/form-dialog.tsx";

interface Props {
  view: VmView;
  close: () => void;
}

/** Returns a device ID that the VM does not use yet. */
export function freeDeviceId(prefix: string, { disks, nics, pci_devices = [], usb_devices = [] }: VmView["spec"]): string {
  const usedIds = new Set([...disks, ...nics, ...pci_devices, ...usb_devices].map(({ id }) => id));
  let number = 1;
  while (usedIds.has(`${prefix}${number}`)) number += 1;
  return `${prefix}${number}`;
}

export function AddNicDialog({ view, close }: Props) {
  const texts = useCatalog().actions.devices;
  const [model, setModel] = useState("virtio");
  const networks = useNetworkChoices();
  const [draft, setDraft] = useState(EMPTY_NIC);
  const nic = withDefaultSource(draft, networks ?? [], false);
  const [id, fields, isDefaultModel] = [freeDeviceId("net", view.spec), nicFields(nic), model === "virtio"];
  const body = { plug: { nics: [{ id, ...fields, ...(!isDefaultModel && { model }) }] } };
  return (
    <FormDialog
      title={texts.addNic}
      submitLabel={texts.add}
      command={`quorate vm hotplug ${shellQuote(view.name)} --nic id=${id},${nicArgument(nic)}${isDefaultModel ? "" : `,model=${model}`}`}
      request={fields && { method: "PATCH", path: `/v1/vms/${view.id}`, body }}
      close={close}
    >
      {networks && <NicForm networks={networks} nic={nic} change={setDraft} autoFocus />}
      <Choice
        label={texts.model}
        value={model}
        change={setModel}
        options={[
          ["virtio", "virtio"],
          ["e1000e", texts.withoutVirtio("e1000e")],
        ]}
      />
    </FormDialog>
  );
}

export function RemoveNicDialog({ view, nic, close }: Props & { nic: string }) {
  const texts = useCatalog().actions.devices;
  return (
    <FormDialog
      title={texts.removeOf(nic)}
      submitLabel={texts.remove}
      isDestructive
      command={`quorate vm hotunplug ${shellQuote(view.name)} ${shellQuote(nic)}`}
      request={{ method: "PATCH", path: `/v1/vms/${view.id}`, body: { unplug: [nic] } }}
      close={close}
    >
      <p>{texts.removeMeans}</p>
    </FormDialog>
  );
}
