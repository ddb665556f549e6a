// The tags of a VM. Each links to the VMs that have it.

import { Link } from "wouter";
import { searchPage } from "../search.ts";

export function Tags({ of, limit = of.length }: { of: readonly string[]; limit?: number }) {
  return (
    <span className="tags">
      {of.slice(0, limit).map((tag) => (
        <Link key={tag} href={searchPage("tag", tag)}>
          {tag}
        </Link>
      ))}
      {of.length > limit && <small title={of.slice(limit).join(", ")}>+{of.length - limit}</small>}
    </span>
  );
}
