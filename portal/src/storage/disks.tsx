// The first disks that match a search.

import { useState } from "react";
import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import type { DiskView } from "../disks.ts";
import { useFormat } from "../format.ts";
import { useSeesSite } from "../session.ts";
import { SEARCH_ID } from "../shell/shortcuts.ts";
import { useItem } from "../item.ts";
import { Entries } from "../components/entries.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { AdoptDialog } from "../vms/disk-device.tsx";
import { DialogButton, type RowAction, RowMenu, RequestDialog } from "./dialogs.tsx";
import { CopyDisk, CreateDisk, DiskDetails, DownloadDisk, EditDisk, MoveDisk, ResizeDisk } from "./disk-dialogs.tsx";
import { UploadDialog } from "./upload.tsx";
import { useMayManage } from "../projects/membership.ts";

export function Disks() {
  const catalog = useCatalog();
  const may = useMayManage();
  const seesSite = useSeesSite();
  const format = useFormat();
  const [query, setQuery] = useState("");
  const whose = (disk: DiskView) => [disk.storage, disk.template, ...disk.vms].filter(Boolean).join(" · ");
  const actionsOf = (disk: DiskView): RowAction[] =>
    disk.upload
      ? [{ text: catalog.storage.resume, dialog: (dialogProps) => <UploadDialog {...dialogProps} disk={disk} /> }]
      : [
          { text: catalog.vmDisks.details, dialog: (dialogProps) => <DiskDetails {...dialogProps} disk={disk} /> },
          { text: catalog.actions.change, dialog: (dialogProps) => <EditDisk {...dialogProps} disk={disk} /> },
          { text: catalog.storage.resize, dialog: (dialogProps) => <ResizeDisk {...dialogProps} disk={disk} /> },
          { text: catalog.vmDisks.copy, dialog: (dialogProps) => <CopyDisk {...dialogProps} disk={disk} /> },
          { text: catalog.vmDisks.move, dialog: (dialogProps) => <MoveDisk {...dialogProps} disk={disk} /> },
          { text: catalog.vmDisks.download, dialog: (dialogProps) => <DownloadDisk {...dialogProps} disk={disk} /> },
        ];
  return (
    <Section
      title={catalog.storage.disks}
      beside={
        <span className="beside">
          <DialogButton may={may} text={catalog.storage.createDisk} dialog={(dialogProps) => <CreateDisk {...dialogProps} />} />
          <DialogButton may={may} text={catalog.storage.upload} dialog={(dialogProps) => <UploadDialog {...dialogProps} />} />
          {seesSite && <DialogButton text={catalog.vmDisks.adopt} dialog={(dialogProps) => <AdoptDialog {...dialogProps} />} />}
        </span>
      }
    >
      <div className="search">
        <SearchInput
          searchInputId={SEARCH_ID}
          aria-label={catalog.storage.search}
          placeholder={catalog.storage.search}
          value={query}
          onChange={(_, value) => setQuery(value)}
        />
      </div>
      <Entries of={useItem<DiskView[]>("/v1/disks")} query={query} none={catalog.none} text={(disk) => `${disk.name} ${whose(disk)}`}>
        {(disk) => (
          <li key={disk.id}>
            <strong>{disk.name}</strong>
            <span>
              {format.bytes(disk.bytes)}
              {disk.status !== "Ok" && ` · ${catalog.storage.status(disk.status)}`}
            </span>
            <span className="aside">{whose(disk)}</span>
            <RowMenu
              name={disk.name}
              rowActions={[
                ...actionsOf(disk),
                {
                  text: catalog.actions.vm.delete,
                  dialog: (dialogProps) => (
                    <RequestDialog
                      {...dialogProps}
                      loses={catalog.storage.lost}
                      writeRequest={{ method: "DELETE", path: `/v1/disks/${disk.id}` }}
                    />
                  ),
                },
              ]}
            />
          </li>
        )}
      </Entries>
    </Section>
  );
}
