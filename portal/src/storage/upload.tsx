// Uploads an image in chunks, resuming at the offset that the site reports.

import { useEffect, useRef, useState } from "react";
import { call, item, write } from "../api.ts";
import type { DiskView } from "../disks.ts";
import { lastCompletedAction } from "../actions/run-action.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { DialogBaseProps } from "./dialogs.tsx";
import { DomainChoice } from "./domains.tsx";
import { FORMATS, checksumOf, formatOfFile } from "./image.ts";

const CHUNK_BYTES = 16 << 20;
const CHECKED_BYTES = 1 << 30;

/** The CLI announces no checksum of the whole file, so what the site has received is compared instead. */
async function startsWithReceived(path: string, file: File, signal: AbortSignal): Promise<boolean> {
  const received = (await item<DiskView>(path, signal)).upload?.received_bytes ?? 0;
  for (let start = 0; start < received; start += CHECKED_BYTES) {
    const part = file.slice(start, Math.min(received, start + CHECKED_BYTES));
    const response = await call(`${path}/upload-checksum?start=${start}&length=${part.size}`, { signal });
    const { sha256 } = (await response.json()) as { sha256: string };
    if (sha256 !== (await checksumOf(part, signal, () => undefined))) return false;
  }
  return true;
}

export async function sendImage(path: string, file: Blob, signal: AbortSignal, reportProgress: (bytes: number) => void): Promise<void> {
  let at = (await item<DiskView>(path, signal)).upload?.received_bytes ?? 0;
  while (at < file.size) {
    reportProgress(at);
    const body = file.slice(at, at + CHUNK_BYTES);
    const headers = { "content-type": "application/octet-stream", "content-range": `bytes ${at}-${at + body.size - 1}/${file.size}` };
    const answer = await call(`${path}/content`, { method: "PUT", headers, body, signal });
    at = ((await answer.json()) as { received_bytes: number }).received_bytes;
  }
}

interface Props extends DialogBaseProps {
  /** The disk whose upload is resumed. */
  disk?: DiskView;
  /** Runs when the whole file is sent. */
  done?: (disk: string, format: string) => void;
}

export function UploadDialog({ disk, done, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const [file, setFile] = useState<File>();
  const [name, setName] = useState("");
  const [format, setFormat] = useState("raw");
  const [storage, setStorage] = useState("");
  const [id, setId] = useState(disk?.id ?? null);
  const [objection, setObjection] = useState<string>();
  const [progress, setProgress] = useState<{ step: string; bytes: number }>();
  const stop = useRef<AbortController>(null);
  useEffect(() => () => stop.current?.abort(), []);
  const [sum, setSum] = useState<string>();
  const choose = async (file?: File) => {
    stop.current?.abort();
    const { signal } = (stop.current = new AbortController());
    setFile(file);
    setSum(undefined);
    setProgress(undefined);
    setObjection(undefined);
    if (!file) return;
    const awaited = disk?.upload?.image;
    const found = awaited?.format ?? (await formatOfFile(file));
    if (!found) throw new Error(catalog.storage.noImage);
    setFormat(found);
    setName((typed) => typed || file.name.replace(/\.(?!iso$)\w+$/, ""));
    const sum = await checksumOf(file, signal, (bytes) => setProgress({ step: catalog.storage.checksum, bytes }));
    setProgress(undefined);
    const isOther = awaited && (awaited.bytes !== file.size || (awaited.sha256 ?? sum).toLowerCase() !== sum);
    if (isOther) throw new Error(catalog.storage.otherFile);
    const isUnverified = disk && awaited && !awaited.sha256;
    if (isUnverified && !(await startsWithReceived(`/v1/disks/${disk.id}`, file, signal))) throw new Error(catalog.storage.otherFile);
    setSum(sum);
  };
  const refuse = (error: unknown) => error instanceof Error && error.name !== "AbortError" && setObjection(error.message);
  const submit = async () => {
    if (!file || !stop.current) return;
    const { signal } = stop.current;
    const body = { name, upload: { format, bytes: file.size, sha256: sum }, ...(storage && { storage }) };
    const made = id ?? (await write({ method: "POST", path: "/v1/disks", body })).id ?? name;
    setId(made);
    await sendImage(`/v1/disks/${made}`, file, signal, (bytes) => setProgress({ step: catalog.storage.sent, bytes }));
    lastCompletedAction.set(dialogProps.title);
    done?.(made, format);
  };
  return (
    <Dialog {...dialogProps} isReady={sum !== undefined} submit={submit}>
      <input
        type="file"
        aria-label={catalog.storage.file}
        disabled={progress?.step === catalog.storage.sent}
        onChange={(event) => void choose(event.target.files?.[0]).catch(refuse)}
      />
      {id === null && (
        <>
          <Field label={catalog.columns.name} value={name} change={setName} />
          <Choice label={catalog.storage.format} value={format} change={setFormat} of={FORMATS.map((it) => [it, it] as const)} />
          <DomainChoice value={storage} change={setStorage} />
        </>
      )}
      {progress && (
        <label>
          {progress.step}
          <progress value={progress.bytes} max={file?.size} style={{ inlineSize: "100%" }} />
        </label>
      )}
      <p role="status" className={objection ? "refused" : "aside"}>
        {objection ?? catalog.storage.uploadMeans}
      </p>
    </Dialog>
  );
}
