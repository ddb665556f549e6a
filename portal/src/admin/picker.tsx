// A group of checkboxes. A long list gets a filter, and shows the selected items and the first matches.

import { useState } from "react";
import { Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { compareNames } from "../search.ts";

const MAX_ITEMS_WITHOUT_FILTER = 12;
const MAX_MATCHES = 50;

interface Props {
  label: string;
  options: readonly string[];
  value: readonly string[];
  change: (value: string[]) => void;
  help?: string;
  /** Reports the filter, for a list that the host searches. */
  search?: (filter: string) => void;
}

export function Picker({ label, options, value, change, help, search }: Props) {
  const catalog = useCatalog();
  const [filter, setFilter] = useState("");
  // An item stays in the list after it is cleared, so that the focus is not lost.
  const [deselected, setDeselected] = useState<string[]>([]);
  const matches = options.filter((name) => name.toLowerCase().includes(filter.trim().toLowerCase())).sort(compareNames);
  const visibleNames = [...new Set([...value, ...deselected, ...matches.slice(0, MAX_MATCHES)])].sort(compareNames);
  const toggle = (name: string) => {
    if (value.includes(name)) setDeselected([...deselected, name]);
    change(value.includes(name) ? value.filter((it) => it !== name) : [...value, name]);
  };
  const changeFilter = (text: string) => {
    setFilter(text);
    search?.(text);
  };
  const notes = [
    value.length > 0 && catalog.actions.chosen(value.length),
    matches.length > MAX_MATCHES && catalog.admin.narrowFilter,
    visibleNames.length === 0 && catalog.nothingFound,
    help,
  ];
  return (
    <fieldset className="picker">
      <legend>{label}</legend>
      {(search !== undefined || options.length > MAX_ITEMS_WITHOUT_FILTER) && (
        <Field label={catalog.admin.filter} value={filter} change={changeFilter} />
      )}
      <div className="picker-items">
        {visibleNames.map((name) => (
          <label key={name}>
            <input type="checkbox" checked={value.includes(name)} onChange={() => toggle(name)} />
            {name}
          </label>
        ))}
      </div>
      <p className="aside">{notes.filter(Boolean).join(" · ")}</p>
    </fieldset>
  );
}
