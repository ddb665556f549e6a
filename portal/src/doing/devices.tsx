// Disks, network cards and media of a VM: they come to a guest that runs, and leave it, at once.

import { useState } from "react";
import { type Wish, write } from "../api.ts";
import { shellWord } from "../clean.ts";
import { useSpareDisks } from "../disks.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Field } from "../parts/field.tsx";
import { Refused } from "../parts/refused.tsx";
import type { VmView } from "../views.ts";
import { useWords } from "../words/index.ts";
import { done } from "./deeds.ts";
import { useOutlook } from "./outlook.tsx";

export type DeviceWish = { kind: "disk" | "nic" } | { kind: "remove"; id: string } | { kind: "medium"; drive: number };

/** A name that the VM has not given yet. */
function free(stem: string, { spec }: VmView): string {
  const taken = new Set([...spec.disks, ...spec.nics].map(({ id }) => id));
  let number = 1;
  while (taken.has(`${stem}${number}`)) number += 1;
  return `${stem}${number}`;
}

export function DeviceDialog({ view, asked, close }: { view: VmView; asked: DeviceWish; close: () => void }) {
  const words = useWords();
  const texts = words.doing.devices;
  const [value, setValue] = useState(asked.kind === "medium" ? (view.spec.cdroms?.[asked.drive] ?? "") : "");
  const spare = useSpareDisks(asked.kind === "disk");
  const what = value.trim();
  const vm = shellWord(view.name);
  const id = asked.kind === "remove" ? asked.id : free(asked.kind === "disk" ? "disk" : "net", view);
  const format = what.endsWith(".qcow2") ? "qcow2" : undefined;
  const { title, does, label, body, command } = {
    disk: {
      title: texts.addDisk,
      does: texts.add,
      label: texts.diskPath,
      body: { plug: { disks: [{ id, path: what, ...(format && { format }) }] } },
      command: `quorate vm plug ${vm} --disk id=${id},path=${shellWord(what || "PATH")}${format ? ",format=qcow2" : ""}`,
    },
    nic: {
      title: texts.addNic,
      does: texts.add,
      label: words.doing.form.bridge,
      body: { plug: { nics: [{ id, bridge: what }] } },
      command: `quorate vm plug ${vm} --nic id=${id},bridge=${shellWord(what || "BRIDGE")}`,
    },
    remove: {
      title: texts.removeOf(id),
      does: texts.remove,
      label: "",
      body: { unplug: [id] },
      command: `quorate vm unplug ${vm} ${shellWord(id)}`,
    },
    medium: {
      title: texts.changeMedium,
      does: what ? texts.insert : texts.eject,
      label: texts.isoPath,
      body: {
        spec: { cdroms: (view.spec.cdroms ?? []).map((image, drive) => (asked.kind === "medium" && drive === asked.drive ? what : image)) },
      },
      command: undefined,
    },
  }[asked.kind];
  const isReady = what !== "" || asked.kind === "remove" || asked.kind === "medium";
  const wish: Wish = { method: "PATCH", path: `/v1/vms/${view.id}`, body };
  const { error } = useOutlook(isReady ? wish : null);
  return (
    <Dialog
      title={title}
      does={does}
      isLossy={asked.kind === "remove"}
      isReady={isReady && !error}
      {...(command !== undefined && { command })}
      submit={() => write(wish).then(() => done.set(`${title}: ${view.name}`))}
      close={close}
    >
      {asked.kind === "remove" ? (
        <p>{texts.removeMeans}</p>
      ) : (
        <Field
          label={label}
          value={value}
          change={setValue}
          autoFocus
          {...(asked.kind === "disk" && { known: spare, means: texts.diskMeans })}
          {...(asked.kind === "medium" && { means: texts.mediumMeans })}
        />
      )}
      {error && <Refused error={error} />}
    </Dialog>
  );
}
