// Dialogs for creating and resizing a disk.

import { useState } from "react";
import type { DiskView } from "../disks.ts";
import { Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { type DialogBaseProps, RequestDialog } from "./dialogs.tsx";
import { DomainChoice } from "./domains.tsx";

const GIB_BYTES = 2 ** 30;
const bytesOf = (gib: string) => Math.max(0, Math.round(Number(gib) * 1024) || 0) * 2 ** 20;

export function CreateDisk(dialogProps: DialogBaseProps) {
  const catalog = useCatalog();
  const [name, setName] = useState("");
  const [size, setSize] = useState("20");
  const [storage, setStorage] = useState("");
  const body = { name, bytes: bytesOf(size), ...(storage && { storage }) };
  return (
    <RequestDialog {...dialogProps} writeRequest={name ? { method: "POST", path: "/v1/disks", body } : null}>
      <Field label={catalog.columns.name} value={name} change={setName} autoFocus />
      <Field label={catalog.storage.size} type="number" unit="GiB" value={size} change={setSize} />
      <DomainChoice value={storage} change={setStorage} />
    </RequestDialog>
  );
}

export function ResizeDisk({ disk, ...dialogProps }: DialogBaseProps & { disk: DiskView }) {
  const catalog = useCatalog();
  const [typed, setSize] = useState<string | null>(null);
  // The row may date from the job that created the disk, when it had no size.
  const { bytes } = useItem<DiskView>(`/v1/disks/${disk.id}`).value ?? disk;
  const size = typed ?? String(Math.floor(bytes / GIB_BYTES) + 1);
  return (
    <RequestDialog {...dialogProps} writeRequest={{ method: "POST", path: `/v1/disks/${disk.id}/resize`, body: { bytes: bytesOf(size) } }}>
      <Field label={catalog.storage.size} type="number" unit="GiB" value={size} change={setSize} autoFocus />
    </RequestDialog>
  );
}
