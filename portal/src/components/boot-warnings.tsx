// Warnings that a VM's firmware will find nothing to boot. The check reads the disks, so it runs when the VM changes,
// not on every event.

import { useEffect, useState } from "react";
import { item } from "../api.ts";
import type { Message, VmRow } from "../rows.ts";
import type { VmView } from "../views.ts";
import { HostMessage } from "./message.tsx";
import { StatusIcon } from "./status.tsx";

export function BootWarnings({ row: { id, status }, view }: { row: VmRow; view: VmView }) {
  const [doubts, setDoubts] = useState<Message[]>([]);
  const spec = JSON.stringify(view.spec);
  useEffect(() => {
    const stop = new AbortController();
    item<Message[]>(`/v1/vms/${id}/boot`, stop.signal).then(setDoubts, () => stop.signal.aborted || setDoubts([]));
    return () => stop.abort();
  }, [id, status, spec]);
  return doubts.map((doubt) => (
    <p key={doubt.text} className="banner">
      <StatusIcon tone="bad" />
      <span>
        <HostMessage message={doubt} />
      </span>
    </p>
  ));
}
