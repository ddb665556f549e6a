// Compares the response of `GET /v1/state/digest`. Only hosts at the same seq can be compared.

import type { Schema } from "../schemas.ts";

export type HostDigest = Schema<"HostDigest">;

export function compareDigests(hosts: readonly HostDigest[]): "equal" | "different" | "incomplete" {
  const bySeq = new Map<number, string>();
  for (const { digest } of hosts) {
    if (!digest) continue;
    const hashes = `${digest.digest} ${digest.head_hash}`;
    if ((bySeq.get(digest.seq) ?? hashes) !== hashes) return "different";
    bySeq.set(digest.seq, hashes);
  }
  return bySeq.size === 1 && hosts.every(({ digest }) => digest) ? "equal" : "incomplete";
}
