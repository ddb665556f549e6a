// The tags of a VM. Each links to the VMs that have it.

import { Link } from "wouter";
import { vmSearchUrl } from "../search.ts";

export function Tags({ tags, limit = tags.length }: { tags: readonly string[]; limit?: number }) {
  return (
    <span className="tags">
      {tags.slice(0, limit).map((tag) => (
        <Link key={tag} href={vmSearchUrl("tag", tag)}>
          {tag}
        </Link>
      ))}
      {tags.length > limit && <small title={tags.slice(limit).join(", ")}>+{tags.length - limit}</small>}
    </span>
  );
}
