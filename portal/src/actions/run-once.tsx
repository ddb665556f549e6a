// The dialog for run once: starts a stopped VM from another device or an ISO image, without changing its definition.

import { useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useIsoImages } from "../disks.ts";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import type { VmRow } from "../rows.ts";
import { shellQuote } from "../sanitize.ts";
import type { VmView } from "../views.ts";
import { useDryRun } from "./dry-run.tsx";
import { lastCompletedAction } from "./run-action.ts";

const FIRST_DRIVE = "CD1";

/** The usual boot devices follow `first`, because UEFI deletes the boot entries of unlisted devices. */
function orderWith(first: string, { disks, boot_order = [] }: VmView["spec"]): string[] {
  const usual = boot_order.length > 0 ? boot_order : disks.map(({ id }) => id);
  return [first, ...usual.filter((id) => id !== first)];
}

export function RunOnceDialog({ row, close }: { row: VmRow; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.actions.runOnce;
  const spec = useItem<VmView>(`/v1/vms/${row.id}`).value?.spec;
  const images = useIsoImages();
  const [first, setFirst] = useState(FIRST_DRIVE);
  const [typed, setTyped] = useState("");
  const [image, inserted] = [typed.trim(), spec?.cdroms?.[0] ?? ""];
  const order = spec ? orderWith(first, spec) : [first];
  const body = { boot_order: order, ...(image !== "" && { cdroms: [image] }) };
  const writeRequest: WriteRequest = { method: "POST", path: `/v1/vms/${row.id}/run-once`, body };
  const isComplete = spec !== undefined && (first !== FIRST_DRIVE || image !== "" || inserted !== "");
  const { error } = useDryRun(isComplete ? writeRequest : null);
  return (
    <Dialog
      title={texts.title(row.name)}
      does={catalog.actions.vm.start}
      command={`quorate vm start ${shellQuote(row.name)}${image && ` --cdrom ${shellQuote(image)}`} --boot-order ${shellQuote(order.join(","))}`}
      isReady={isComplete && !error}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(texts.title(row.name)))}
      close={close}
    >
      <Choice
        label={texts.first}
        value={first}
        change={setFirst}
        of={[
          [FIRST_DRIVE, catalog.actions.devices.isoPath],
          ...(spec?.disks ?? []).map(({ id }) => [id, texts.disk(id)] as const),
          ...(spec?.nics ?? []).map(({ id }) => [id, texts.nic(id)] as const),
        ]}
      />
      <Field
        label={catalog.actions.devices.isoPath}
        value={typed}
        change={setTyped}
        known={images}
        placeholder={inserted}
        means={texts.imageMeans}
      />
      <p>{texts.means}</p>
      {isComplete && error && <RequestError error={error} />}
    </Dialog>
  );
}
