// A VM's disks and CD-ROM drives, each with its actions.

import { useState } from "react";
import type { Availability } from "../actions/actions.ts";
import { ActionButton } from "../actions/action-button.tsx";
import { diskApiPath, type DiskView, isStoredDiskPath } from "../disks.ts";
import { useLiveResource } from "../item.ts";
import { useCanViewSite } from "../session.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { AddDiskDialog } from "./add-disk.tsx";
import { type DiskDevice, type VmDetails } from "./details.ts";
import { AdoptDialog, ChangeCdDialog, DiskMenu, RebindDialog } from "./disk-device.tsx";
import { useCatalog } from "../i18n/index.ts";
import { Section } from "../components/page.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { deviceState } from "./device-state.ts";

const BUS_NAMES: Record<string, string> = { virtio: "virtio-blk", scsi: "virtio-scsi", sata: "SATA" };

type DriveRow = { id: string; path: string } & ({ disk: DiskDevice } | { disk: null; drive: number });

export function VmDisks({ view, availability }: { view: VmDetails; availability: Availability | undefined }) {
  const catalog = useCatalog();
  const texts = catalog.actions.devices;
  const [changedDrive, setChangedDrive] = useState<number | null>(null);
  // A role on the VM alone does not permit reading its disks.
  const canViewDisks = useCanViewSite() || availability === "possible";
  const { disks, cdroms = [] } = view.spec;
  const rows: DriveRow[] = [
    ...disks.map((disk) => ({ id: disk.id, path: disk.path, disk })),
    ...cdroms.map((path, drive) => ({ id: `cd-rom ${drive + 1}`, path, disk: null, drive })),
  ];
  const optionsOf = ({ path, format, read_only, shareable, serial, passthrough }: DiskDevice) =>
    [
      !isStoredDiskPath(path) && format,
      read_only && catalog.readOnly,
      shareable && catalog.shared,
      passthrough && catalog.vmDisks.passthrough,
      serial && catalog.diskSerial(serial),
    ]
      .filter(Boolean)
      .join(", ");
  const buttons = (
    <span className="beside">
      <DialogButton availability={availability} text={texts.addDisk} dialog={({ close }) => <AddDiskDialog vm={view} close={close} />} />
      {cdroms.length === 0 && !view.spec.kernel && (
        <ActionButton availability={availability} variant="link" isInline onClick={() => setChangedDrive(0)}>
          {catalog.vmDisks.insertCd}
        </ActionButton>
      )}
      {disks.some(({ path, read_only }) => path.startsWith("/") && !read_only) && (
        <>
          <DialogButton text={catalog.vmDisks.adopt} dialog={(props) => <AdoptDialog {...props} vm={view.id} />} />
          <DialogButton text={catalog.vmDisks.rebind} dialog={(props) => <RebindDialog {...props} vm={view} />} />
        </>
      )}
    </span>
  );
  return (
    <Section title={catalog.storage.disks} headerActions={buttons}>
      <DataTable
        id="vm-disks"
        label={catalog.storage.disks}
        rows={rows}
        sort="none"
        columns={[
          { title: catalog.vmPage.device, value: ({ id }) => id },
          { title: catalog.vmPage.source, value: ({ path }) => view.stored_disks?.[path]?.name ?? (path || catalog.noMedium) },
          { title: catalog.storage.size, value: ({ path }) => view.stored_disks?.[path]?.bytes, format: "bytes" },
          canViewDisks && { title: catalog.storage.domain, cell: ({ path }) => isStoredDiskPath(path) && <DomainName path={path} /> },
          { title: catalog.vmForm.bus, value: ({ disk }) => disk && BUS_NAMES[disk.bus ?? "virtio"] },
          disks.some(optionsOf) && { title: catalog.vmPage.options, value: ({ disk }) => disk && optionsOf(disk) },
        ]}
        notice={({ id }) => deviceState(view, id, catalog)}
        controls={(row) =>
          row.disk ? (
            <DiskMenu vm={view} device={row.disk} availability={availability} />
          ) : (
            <ActionButton
              availability={availability}
              variant="link"
              isInline
              aria-label={`${texts.changeMedium}: ${row.id}`}
              onClick={() => setChangedDrive(row.drive)}
            >
              {texts.changeMedium}
            </ActionButton>
          )
        }
      />
      {changedDrive !== null && <ChangeCdDialog vm={view} drive={changedDrive} close={() => setChangedDrive(null)} />}
    </Section>
  );
}

function DomainName({ path }: { path: string }) {
  return useLiveResource<DiskView>(diskApiPath(path)).value?.storage;
}
