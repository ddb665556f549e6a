// An image is sent in pieces, from where the site says that it has arrived.

import { useEffect, useRef, useState } from "react";
import { call, item, write } from "../api.ts";
import type { DiskView } from "../disks.ts";
import { done } from "../doing/deeds.ts";
import { Dialog } from "../parts/dialog.tsx";
import { Choice, Field } from "../parts/field.tsx";
import { useWords } from "../words/index.ts";
import type { Asked } from "./asking.tsx";
import { DomainChoice } from "./domains.tsx";

const PIECE_BYTES = 16 << 20;
/** Where a format has its mark. Hosts never guess, so the form proposes one. */
const MARKS = [
  ["qcow2", 0, "QFI\xfb"],
  ["vmdk", 0, "KDMV"],
  ["vhdx", 0, "vhdxfile"],
  ["vdi", 64, "\x7f\x10\xda\xbe"],
  ["iso", 0x8001, "CD001"],
  ["raw", 0, ""],
] as const;

async function formatOf(file: File): Promise<string> {
  const start = new TextDecoder("latin1").decode(await file.slice(0, 1 << 16).arrayBuffer());
  return MARKS.find(([, at, mark]) => start.startsWith(mark, at))?.[0] ?? "raw";
}

async function send(path: string, file: File, signal: AbortSignal, tell: (bytes: number) => void): Promise<void> {
  let at = (await item<DiskView>(path, signal)).upload?.received_bytes ?? 0;
  while (at < file.size) {
    tell(at);
    const body = file.slice(at, at + PIECE_BYTES);
    const headers = { "content-type": "application/octet-stream", "content-range": `bytes ${at}-${at + body.size - 1}/${file.size}` };
    const answer = await call(`${path}/content`, { method: "PUT", headers, body, signal });
    at = ((await answer.json()) as { received_bytes: number }).received_bytes;
  }
}

/** With a `disk`, its upload goes on. */
export function UploadDialog({ disk, ...asked }: Asked & { disk?: DiskView }) {
  const words = useWords();
  const [file, setFile] = useState<File>();
  const [name, setName] = useState("");
  const [format, setFormat] = useState("raw");
  const [storage, setStorage] = useState("");
  const [id, setId] = useState(disk?.id ?? null);
  const [sent, setSent] = useState<number | null>(null);
  const stop = useRef<AbortController>(null);
  useEffect(() => () => stop.current?.abort(), []);
  const isOther = file && disk && file.size !== disk.upload?.image.bytes;
  const choose = (chosen?: File) => {
    setFile(chosen);
    if (!chosen) return;
    setName(name || chosen.name.replace(/\.(?!iso$)\w+$/, ""));
    void formatOf(chosen).then(setFormat);
  };
  const submit = async () => {
    if (!file) return;
    stop.current = new AbortController();
    const body = { name, upload: { format, bytes: file.size }, ...(storage && { storage }) };
    const made = id ?? (await write({ method: "POST", path: "/v1/disks", body })).id ?? name;
    setId(made);
    await send(`/v1/disks/${made}`, file, stop.current.signal, setSent);
    done.set(asked.title);
  };
  return (
    <Dialog {...asked} isReady={file !== undefined && !isOther} submit={submit}>
      <input type="file" aria-label={words.storage.file} disabled={sent !== null} onChange={(event) => choose(event.target.files?.[0])} />
      {id === null && (
        <>
          <Field label={words.columns.name} value={name} change={setName} />
          <Choice label={words.storage.format} value={format} change={setFormat} of={MARKS.map(([it]) => [it, it] as const)} />
          <DomainChoice value={storage} change={setStorage} />
        </>
      )}
      {sent !== null && <progress aria-label={asked.title} value={sent} max={file?.size} style={{ inlineSize: "100%" }} />}
      <p role="status" className={isOther ? "refused" : "aside"}>
        {isOther ? words.storage.otherFile : words.storage.uploadMeans}
      </p>
    </Dialog>
  );
}
