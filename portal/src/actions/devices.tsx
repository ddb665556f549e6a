// Dialogs for a VM's disks, NICs and media. Changes are hot-plugged into a running guest.

import { useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { shellQuote } from "../sanitize.ts";
import { useSpareDisks } from "../disks.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useNetworkChoices } from "../networks/networks.ts";
import { EMPTY_NIC, nicArgument, nicFields, withDefaultSource } from "../networks/nic-draft.ts";
import { NicForm } from "../networks/nic-form.tsx";
import type { VmView } from "../views.ts";
import { useCatalog } from "../i18n/index.ts";
import { lastCompletedAction } from "./run-action.ts";
import { useDryRun } from "./dry-run.tsx";

export type DeviceRequest = { kind: "disk" | "nic" } | { kind: "remove"; id: string } | { kind: "medium"; drive: number };

/** Returns a device name that the VM does not use yet. */
function free(stem: string, { spec }: VmView): string {
  const taken = new Set([...spec.disks, ...spec.nics].map(({ id }) => id));
  let number = 1;
  while (taken.has(`${stem}${number}`)) number += 1;
  return `${stem}${number}`;
}

export function DeviceDialog({ view, dialogFor, close }: { view: VmView; dialogFor: DeviceRequest; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.actions.devices;
  const [value, setValue] = useState(dialogFor.kind === "medium" ? (view.spec.cdroms?.[dialogFor.drive] ?? "") : "");
  /** The disk's bus or the NIC's model. */
  const [hardware, setHardware] = useState("virtio");
  const chosen = hardware === "virtio" ? undefined : hardware;
  const spare = useSpareDisks(dialogFor.kind === "disk");
  const networks = useNetworkChoices(dialogFor.kind === "nic");
  const [nicDraft, setNicDraft] = useState(EMPTY_NIC);
  const nic = withDefaultSource(nicDraft, networks ?? [], false);
  const what = value.trim();
  const vm = shellQuote(view.name);
  const id = dialogFor.kind === "remove" ? dialogFor.id : free(dialogFor.kind === "disk" ? "disk" : "net", view);
  const format = what.endsWith(".qcow2") ? "qcow2" : undefined;
  const { title, does, label, body, command } = {
    disk: {
      title: texts.addDisk,
      does: texts.add,
      label: texts.diskPath,
      body: { plug: { disks: [{ id, path: what, ...(format && { format }), ...(chosen && { bus: chosen }) }] } },
      command: `quorate vm hotplug ${vm} --disk id=${id},path=${shellQuote(what || "PATH")}${format ? ",format=qcow2" : ""}${chosen ? `,bus=${chosen}` : ""}`,
    },
    nic: {
      title: texts.addNic,
      does: texts.add,
      label: "",
      body: { plug: { nics: [{ id, ...nicFields(nic), ...(chosen && { model: chosen }) }] } },
      command: `quorate vm hotplug ${vm} --nic id=${id},${nicArgument(nic)}${chosen ? `,model=${chosen}` : ""}`,
    },
    remove: {
      title: texts.removeOf(id),
      does: texts.remove,
      label: "",
      body: { unplug: [id] },
      command: `quorate vm hotunplug ${vm} ${shellQuote(id)}`,
    },
    medium: {
      title: texts.changeMedium,
      does: what ? texts.insert : texts.eject,
      label: texts.isoPath,
      body: {
        spec: {
          cdroms: (view.spec.cdroms ?? []).map((image, drive) => (dialogFor.kind === "medium" && drive === dialogFor.drive ? what : image)),
        },
      },
      command: undefined,
    },
  }[dialogFor.kind];
  const isReady = what !== "" || nicFields(nic) !== null || dialogFor.kind === "remove" || dialogFor.kind === "medium";
  const writeRequest: WriteRequest = { method: "PATCH", path: `/v1/vms/${view.id}`, body };
  const { error } = useDryRun(isReady ? writeRequest : null);
  return (
    <Dialog
      title={title}
      does={does}
      isLossy={dialogFor.kind === "remove"}
      isReady={isReady && !error}
      {...(command !== undefined && { command })}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(`${title}: ${view.name}`))}
      close={close}
    >
      {dialogFor.kind === "remove" ? (
        <p>{texts.removeMeans}</p>
      ) : dialogFor.kind === "nic" ? (
        networks && <NicForm networks={networks} nic={nic} change={setNicDraft} autoFocus />
      ) : (
        <Field
          label={label}
          value={value}
          change={setValue}
          autoFocus
          {...(dialogFor.kind === "disk" && { known: spare, means: texts.diskMeans })}
          {...(dialogFor.kind === "medium" && { means: texts.mediumMeans })}
        />
      )}
      {dialogFor.kind === "disk" && (
        <Choice
          label={texts.bus}
          value={hardware}
          change={setHardware}
          of={[
            ["virtio", "virtio-blk"],
            ["scsi", "virtio-scsi"],
            ["sata", texts.withoutVirtio("SATA")],
          ]}
        />
      )}
      {dialogFor.kind === "nic" && (
        <Choice
          label={texts.model}
          value={hardware}
          change={setHardware}
          of={[
            ["virtio", "virtio"],
            ["e1000e", texts.withoutVirtio("e1000e")],
          ]}
        />
      )}
      {error && <RequestError error={error} />}
    </Dialog>
  );
}
