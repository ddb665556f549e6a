// Disks in storage domains (`hostd/api/src/storage/disk.rs`). A VM refers to one by the path `disk:<name or id>`.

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
  wipe: boolean;
  with_vm: boolean;
  /** The backing chain, top first. */
  layers: { id: string; allocation: string }[];
  vms: string[];
  template: string | null;
}

export const isStored = (path: string) => path.startsWith(PREFIX);
