// Dry runs of a write that needs a disk which does not exist yet.

import { ApiError, dryRun, type WriteRequest } from "../api.ts";

/** Stands for the disk. A dry run does not check that a file exists. */
export const PLACEHOLDER_DISK_PATH = "/new-disk";

/**
 * A tenant may not use files of the hosts, and the placeholder looks like one. Such a rejection says nothing about
 * the real write, which the host checks again.
 */
export const isPlaceholderRejection = (request: WriteRequest, error: unknown) =>
  error instanceof ApiError &&
  error.problem.params?.["why.code"] === "isolation-host-file" &&
  JSON.stringify(request).includes(`"${PLACEHOLDER_DISK_PATH}`);

export async function dryRunWithPlaceholder(request: WriteRequest, signal?: AbortSignal): Promise<void> {
  await dryRun(request, signal).catch((error: unknown) => {
    if (!isPlaceholderRejection(request, error)) throw error;
  });
}
