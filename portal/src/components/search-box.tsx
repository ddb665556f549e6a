// The search box of a page. The keyboard shortcut for search focuses it, so a page has at most one.

import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import { useCatalog } from "../i18n/index.ts";
import { SEARCH_ID } from "../shell/shortcuts.ts";

interface Props {
  /** Names what can be searched for, and is also the placeholder. */
  label: string;
  query: string;
  change: (query: string) => void;
}

export function SearchBox({ label, query, change }: Props) {
  const catalog = useCatalog();
  return (
    <div className="search">
      <SearchInput
        searchInputId={SEARCH_ID}
        aria-label={label}
        placeholder={label}
        value={query}
        onChange={(_, value) => change(value)}
        onClear={() => change("")}
        resetButtonLabel={catalog.clear}
      />
    </div>
  );
}
