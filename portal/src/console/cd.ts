// Inserts and ejects CDs from a console, for example when an installer requests a driver disk.

import { type Availabilities, rejectionOf } from "../actions/actions.ts";
import { readItem, readLatestItem, write } from "../api.ts";
import type { DiskView } from "../disks.ts";
import type { VmDetails } from "../vms/details.ts";
import type { ConsoleConnection } from "./connection.ts";
import { dialogButton, problemText } from "./dialog.ts";
import { button, createElement } from "./dom.ts";
import { catalog } from "./i18n.ts";

export function cdControl(connection: ConsoleConnection): HTMLButtonElement {
  const label = catalog.actions.devices.changeMedium;
  return dialogButton(label, async (dialog) => {
    const { path } = connection;
    const [vm, availabilities] = await Promise.all([readItem<VmDetails>(path), readItem<Availabilities<"plug">>(`${path}/actions`)]);
    const [title, denial, insertedMedia] = [`${label}: ${vm.name}`, rejectionOf(availabilities.plug), vm.spec.cdroms ?? []];
    if (denial || insertedMedia.length === 0) {
      dialog.show(title, denial ? problemText(denial) : catalog.noDrive);
      return;
    }
    const images = await readItem<DiskView[]>("/v1/disks?filter=content:iso&sort=name");
    const selects = insertedMedia.map((medium) => mediumSelect(medium, vm, images));
    const save = async () => {
      // The API replaces all drives, and another user may have changed one meanwhile.
      const { cdroms = [] } = (await readLatestItem<VmDetails>(path)).spec;
      for (const [drive, { value }] of selects.entries()) if (value !== insertedMedia[drive]) cdroms[drive] = value;
      await write({ method: "PATCH", path, body: { spec: { cdroms } } });
      dialog.close();
    };
    const fields = selects.map((select, drive) => createElement("label", {}, `CD-ROM ${drive + 1}`, select));
    dialog.show(
      title,
      createElement("div", {}, ...fields),
      button(catalog.actions.save, () => dialog.run(save)),
    );
    selects[0]?.focus();
  });
}

function mediumSelect(inserted: string, vm: VmDetails, images: readonly DiskView[]): HTMLSelectElement {
  const media = new Map<string, string>([["", catalog.noMedium], ...images.map(({ id, name }) => [`disk:${id}`, name] as const)]);
  if (!media.has(inserted)) media.set(inserted, vm.stored_disks?.[inserted]?.name ?? inserted);
  return createElement(
    "select",
    {},
    ...[...media].map(([value, text]) => createElement("option", { value, selected: value === inserted }, text)),
  );
}
