// The first disks that match a search.

import { useState } from "react";
import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import type { DiskView } from "../disks.ts";
import { useFormat } from "../format.ts";
import { SEARCH_ID } from "../frame/keys.ts";
import { useItem } from "../item.ts";
import { Entries } from "../parts/entries.tsx";
import { Section } from "../parts/page.tsx";
import { useWords } from "../words/index.ts";
import { Opener, RowMenu, RequestDialog } from "./dialogs.tsx";
import { CreateDisk, ResizeDisk } from "./disk-dialogs.tsx";
import { UploadDialog } from "./upload.tsx";

export function Disks() {
  const words = useWords();
  const format = useFormat();
  const [query, setQuery] = useState("");
  const whose = (disk: DiskView) => [disk.storage, disk.template, ...disk.vms].filter(Boolean).join(" · ");
  return (
    <Section
      title={words.storage.disks}
      beside={
        <span className="beside">
          <Opener text={words.storage.createDisk} dialog={(dialogProps) => <CreateDisk {...dialogProps} />} />
          <Opener text={words.storage.upload} dialog={(dialogProps) => <UploadDialog {...dialogProps} />} />
        </span>
      }
    >
      <div className="search">
        <SearchInput
          searchInputId={SEARCH_ID}
          aria-label={words.storage.search}
          placeholder={words.storage.search}
          value={query}
          onChange={(_, value) => setQuery(value)}
        />
      </div>
      <Entries of={useItem<DiskView[]>("/v1/disks")} query={query} none={words.none} text={(disk) => `${disk.name} ${whose(disk)}`}>
        {(disk) => (
          <li key={disk.id}>
            <strong>{disk.name}</strong>
            <span>
              {format.bytes(disk.bytes)}
              {disk.status !== "Ok" && ` · ${words.storage.status(disk.status)}`}
            </span>
            <span className="aside">{whose(disk)}</span>
            <RowMenu
              name={disk.name}
              rowActions={[
                disk.upload
                  ? { text: words.storage.resume, dialog: (dialogProps) => <UploadDialog {...dialogProps} disk={disk} /> }
                  : { text: words.storage.resize, dialog: (dialogProps) => <ResizeDisk {...dialogProps} disk={disk} /> },
                {
                  text: words.doing.vm.delete,
                  dialog: (dialogProps) => (
                    <RequestDialog
                      {...dialogProps}
                      loses={words.storage.lost}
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
