// Uploads an image in chunks, resuming at the offset that the site reports.

import { useEffect, useRef, useState } from "react";
import { apiFetch, readItem, write } from "../api.ts";
import type { DiskView } from "../disks.ts";
import { lastCompletedAction } from "../actions/run-action.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "./dialogs.tsx";
import { DomainChoice } from "./domains.tsx";
import { FORMATS, computeSha256, detectFileFormat } from "./image.ts";

const CHUNK_BYTES = 16 << 20;
const VERIFY_CHUNK_BYTES = 1 << 30;

/** The CLI announces no checksum of the whole file, so what the site has received is compared instead. */
async function matchesUploadedPrefix(path: string, file: File, signal: AbortSignal): Promise<boolean> {
  const received = (await readItem<DiskView>(path, signal)).upload?.received_bytes ?? 0;
  for (let start = 0; start < received; start += VERIFY_CHUNK_BYTES) {
    const part = file.slice(start, Math.min(received, start + VERIFY_CHUNK_BYTES));
    const response = await apiFetch(`${path}/upload-checksum?start=${start}&length=${part.size}`, { signal });
    const { sha256 } = (await response.json()) as { sha256: string };
    if (sha256 !== (await computeSha256(part, signal, () => undefined))) return false;
  }
  return true;
}

export async function uploadImage(path: string, file: Blob, signal: AbortSignal, reportProgress: (bytes: number) => void): Promise<void> {
  let offset = (await readItem<DiskView>(path, signal)).upload?.received_bytes ?? 0;
  while (offset < file.size) {
    reportProgress(offset);
    const body = file.slice(offset, offset + CHUNK_BYTES);
    const headers = {
      "content-type": "application/octet-stream",
      "content-range": `bytes ${offset}-${offset + body.size - 1}/${file.size}`,
    };
    const response = await apiFetch(`${path}/content`, { method: "PUT", headers, body, signal });
    offset = ((await response.json()) as { received_bytes: number }).received_bytes;
  }
}

interface Props extends DialogBaseProps {
  /** The disk whose upload is resumed. */
  disk?: DiskView;
  /** Runs when the whole file is sent. */
  onUploaded?: (disk: string, format: string) => void;
}

export function UploadDialog({ disk, onUploaded, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const [file, setFile] = useState<File>();
  const [name, setName] = useState("");
  const [format, setFormat] = useState("raw");
  const [storage, setStorage] = useState("");
  const [id, setId] = useState(disk?.id ?? null);
  const [fileError, setFileError] = useState<string>();
  const [progress, setProgress] = useState<{ step: string; bytes: number }>();
  const controller = useRef<AbortController>(null);
  useEffect(() => () => controller.current?.abort(), []);
  const [checksum, setChecksum] = useState<string>();
  const selectFile = async (file?: File) => {
    controller.current?.abort();
    const { signal } = (controller.current = new AbortController());
    setFile(file);
    setChecksum(undefined);
    setProgress(undefined);
    setFileError(undefined);
    if (!file) return;
    const expectedImage = disk?.upload?.image;
    const detectedFormat = expectedImage?.format ?? (await detectFileFormat(file));
    if (!detectedFormat) throw new Error(catalog.storage.noImage);
    setFormat(detectedFormat);
    setName((currentName) => currentName || file.name.replace(/\.(?!iso$)\w+$/, ""));
    const checksum = await computeSha256(file, signal, (bytes) => setProgress({ step: catalog.storage.checksum, bytes }));
    setProgress(undefined);
    const isDifferentFile =
      expectedImage && (expectedImage.bytes !== file.size || (expectedImage.sha256 ?? checksum).toLowerCase() !== checksum);
    if (isDifferentFile) throw new Error(catalog.storage.otherFile);
    const isUnverified = disk && expectedImage && !expectedImage.sha256;
    if (isUnverified && !(await matchesUploadedPrefix(`/v1/disks/${disk.id}`, file, signal))) throw new Error(catalog.storage.otherFile);
    setChecksum(checksum);
  };
  const showFileError = (error: unknown) => error instanceof Error && error.name !== "AbortError" && setFileError(error.message);
  const submit = async () => {
    if (!file || !controller.current) return;
    const { signal } = controller.current;
    const body = { name, upload: { format, bytes: file.size, sha256: checksum }, ...(storage && { storage }) };
    const diskId = id ?? (await write({ method: "POST", path: "/v1/disks", body })).id ?? name;
    setId(diskId);
    await uploadImage(`/v1/disks/${diskId}`, file, signal, (bytes) => setProgress({ step: catalog.storage.sent, bytes }));
    lastCompletedAction.set(dialogProps.title);
    onUploaded?.(diskId, format);
  };
  return (
    <Dialog {...dialogProps} isReady={checksum !== undefined} submit={submit}>
      <input
        type="file"
        aria-label={catalog.storage.file}
        disabled={progress?.step === catalog.storage.sent}
        onChange={(event) => void selectFile(event.target.files?.[0]).catch(showFileError)}
      />
      {id === null && (
        <>
          <Field label={catalog.columns.name} value={name} change={setName} />
          <Choice label={catalog.storage.format} value={format} change={setFormat} options={FORMATS.map((it) => [it, it] as const)} />
          <DomainChoice value={storage} change={setStorage} />
        </>
      )}
      {progress && (
        <label>
          {progress.step}
          <progress value={progress.bytes} max={file?.size} style={{ inlineSize: "100%" }} />
        </label>
      )}
      <p role="status" className={fileError ? "refused" : "aside"}>
        {fileError ?? catalog.storage.uploadMeans}
      </p>
    </Dialog>
  );
}
