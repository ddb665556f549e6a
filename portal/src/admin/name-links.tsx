// Links to the pages of the first few objects of a list.

import { Link } from "wouter";
import { useCatalog } from "../i18n/index.ts";
import { compareNames } from "../search.ts";

const MAX_LINKS = 12;

export function NameLinks({ page, names }: { page: "/vms" | "/hosts" | "/clusters" | "/storage"; names: readonly string[] }) {
  const catalog = useCatalog();
  if (names.length === 0) return catalog.none;
  return (
    <span className="links">
      {names
        .toSorted(compareNames)
        .slice(0, MAX_LINKS)
        .map((name) => (
          <Link key={name} href={`${page}/${encodeURIComponent(name)}`}>
            {name}
          </Link>
        ))}
      {names.length > MAX_LINKS && <span className="aside">{catalog.more(names.length - MAX_LINKS)}</span>}
    </span>
  );
}
