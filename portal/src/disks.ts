// Disks in storage domains (`hostd/api/src/storage/disk.rs`). A VM refers to one by the path `disk:<name or id>`.

import { useEffect, useState } from "react";
import { item } from "./api.ts";
import { useItem } from "./item.ts";
import { useSeesSite } from "./session.ts";

const PREFIX = "disk:";

export interface DiskView {
  id: string;
  storage: string;
  status: string;
  upload: { image: { bytes: number; sha256: string | null }; received_bytes: number } | null;
  name: string;
  content: string;
  bytes: number;
  shareable: boolean;
  vms: string[];
  template: string | null;
}

export const isStored = (path: string) => path.startsWith(PREFIX);

export function useDisk(path: string): DiskView | null {
  return useItem<DiskView>(useSeesSite() && isStored(path) ? `/v1/disks/${encodeURIComponent(path.slice(PREFIX.length))}` : null).value;
}

/** Disks to suggest in a form. Fetched only once, because there may be 20,000. */
function useDisks(isWanted: boolean): DiskView[] {
  const [disks, setDisks] = useState<DiskView[]>([]);
  const isRead = useSeesSite() && isWanted;
  useEffect(() => {
    const stop = new AbortController();
    // If the request fails, the user can still type a name.
    if (isRead) item<DiskView[]>("/v1/disks", stop.signal).then(setDisks, () => undefined);
    return () => stop.abort();
  }, [isRead]);
  return disks;
}

export function useIsoImages(): string[] {
  return useDisks(true)
    .filter((it) => it.content === "iso")
    .map(({ name }) => PREFIX + name);
}

export function useSpareDisks(isWanted = true): string[] {
  return useDisks(isWanted)
    .filter((it) => it.content === "data" && it.template === null && (it.shareable || it.vms.length === 0))
    .map(({ name }) => PREFIX + name);
}
