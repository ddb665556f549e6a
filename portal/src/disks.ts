// Disks in storage domains (`hostd/api/src/storage/disk.rs`). A VM refers to one by the path `disk:<name or id>`.

import type { Schema } from "./schemas.ts";

const STORED_DISK_PREFIX = "disk:";

export type DiskView = Schema<"DiskView">;

export const isStoredDiskPath = (path: string) => path.startsWith(STORED_DISK_PREFIX);

export const diskApiPath = (path: string) => `/v1/disks/${encodeURIComponent(path.slice(STORED_DISK_PREFIX.length))}`;

/** Values of the parameter `filter` of `/v1/disks`. Any disk that nothing uses can serve as an image. */
export const DISK_FILTERS = {
  disk: "!content:iso",
  iso: "content:iso",
  image: "content:data,vms:,template:",
  shared: "content:data,shareable:true,!vms:",
};
