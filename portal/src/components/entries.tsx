// A searchable list fetched from a host: the first matches and the number of remaining ones.

import { type ReactNode, useState } from "react";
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
  /** The number of entries shown at first. */
  limit?: number;
  /** Makes the number of remaining entries a button that shows more. */
  isExpandable?: boolean;
  children: (entry: T) => ReactNode;
}

export function Entries<T>({ of: { value, error }, query = "", text, none, limit = SHOWN, isExpandable, children }: Props<T>) {
  const catalog = useCatalog();
  const [shown, setShown] = useState(limit);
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
      <ul className="entries">{found.slice(0, shown).map(children)}</ul>
      {found.length > shown &&
        (isExpandable ? (
          <button type="button" className="plain-link" onClick={() => setShown(shown + SHOWN)}>
            {catalog.more(found.length - shown)}
          </button>
        ) : (
          <p className="aside">{catalog.more(found.length - shown)}</p>
        ))}
    </>
  );
}
