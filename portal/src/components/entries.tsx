// A searchable list fetched from a host: the first matches and the number of remaining ones.

import type { ReactNode } from "react";
import { useCatalog } from "../i18n/index.ts";
import { Sentence } from "./command.tsx";
import { RequestError } from "./request-error.tsx";

const SHOWN = 50;

interface Props<T> {
  of: { value: T[] | null; error: Error | null };
  query?: string;
  /** Returns the searchable text of an entry. */
  text: (entry: T) => string;
  /** The hint shown when the list is empty. */
  none: string;
  children: (entry: T) => ReactNode;
}

export function Entries<T>({ of: { value, error }, query = "", text, none, children }: Props<T>) {
  const catalog = useCatalog();
  if (!value) return error && <RequestError error={error} />;
  const terms = query.toLowerCase().split(/\s+/);
  const found = value.filter((entry) => terms.every((term) => text(entry).toLowerCase().includes(term)));
  if (found.length === 0)
    return (
      <p className="aside">
        <Sentence text={value.length === 0 ? none : catalog.nothingFound} />
      </p>
    );
  return (
    <>
      <ul className="entries">{found.slice(0, SHOWN).map(children)}</ul>
      {found.length > SHOWN && <p className="aside">{catalog.more(found.length - SHOWN)}</p>}
    </>
  );
}
