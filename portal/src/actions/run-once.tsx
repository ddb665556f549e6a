// The dialog for run once: starts a stopped VM from another device or an ISO image, without changing its definition.

import { useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { VmRow } from "../rows.ts";
import { shellQuote } from "../sanitize.ts";
import type { VmView } from "../views.ts";
import { MediumField, mediumErrorFields, mediumPathOf } from "../vms/fields.tsx";
import { FormError, useDraft, useForm } from "../vms/form.tsx";
import { useDryRun } from "./dry-run.tsx";
import { lastCompletedAction } from "./run-action.ts";

const FIRST_DRIVE = "CD1";

/** The usual boot devices follow `first`, because UEFI deletes the boot entries of unlisted devices. */
function bootOrderStartingWith(firstDevice: string, { disks, boot_order = [] }: VmView["spec"]): string[] {
  const defaultOrder = boot_order.length > 0 ? boot_order : disks.map(({ id }) => id);
  return [firstDevice, ...defaultOrder.filter((id) => id !== firstDevice)];
}

export function RunOnceDialog({ row, close }: { row: VmRow; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.actions.runOnce;
  const spec = useLiveResource<VmView>(`/v1/vms/${row.id}`).value?.spec;
  const [firstDevice, setFirstDevice] = useState(FIRST_DRIVE);
  const [draft, change] = useDraft({ medium: "", path: "" });
  const [image, insertedImage] = [mediumPathOf(draft), spec?.cdroms?.[0] ?? ""];
  const bootOrder = spec ? bootOrderStartingWith(firstDevice, spec) : [firstDevice];
  const body = { boot_order: bootOrder, ...(image !== "" && { cdroms: [image] }) };
  const writeRequest: WriteRequest = { method: "POST", path: `/v1/vms/${row.id}/run-once`, body };
  const isComplete = spec !== undefined && (firstDevice !== FIRST_DRIVE || image !== "" || insertedImage !== "");
  const { error } = useDryRun(isComplete ? writeRequest : null);
  const form = useForm(draft, change, error, mediumErrorFields(draft));
  return (
    <Dialog
      title={texts.title(row.name)}
      submitLabel={catalog.actions.vm.start}
      command={`quorate vm start ${shellQuote(row.name)}${image && ` --cdrom ${shellQuote(image)}`} --boot-order ${shellQuote(bootOrder.join(","))}`}
      isReady={isComplete && !error}
      submit={() => write(writeRequest).then(() => lastCompletedAction.set(texts.title(row.name)))}
      close={close}
    >
      <Choice
        label={texts.first}
        value={firstDevice}
        change={setFirstDevice}
        options={[
          [FIRST_DRIVE, catalog.actions.devices.isoPath],
          ...(spec?.disks ?? []).map(({ id }) => [id, texts.disk(id)] as const),
          ...(spec?.nics ?? []).map(({ id }) => [id, texts.nic(id)] as const),
        ]}
      />
      <MediumField
        form={form}
        label={catalog.actions.devices.isoPath}
        kind="iso"
        emptyLabel={insertedImage ? catalog.vmDisks.insertedCd : catalog.none}
      />
      <p>{texts.means}</p>
      <FormError form={form} />
    </Dialog>
  );
}
