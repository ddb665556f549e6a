// Compares the response of `GET /v1/state/digest`. Only hosts at the same seq can be compared.

export interface HostDigest {
  name: string;
  digest: { seq: number; digest: string; head_hash: string; feature_level: number } | null;
  unreachable?: string;
}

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
