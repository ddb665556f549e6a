// The filter that restricts a table to one value of a column.

import { FormSelect, FormSelectOption } from "@patternfly/react-core/dist/esm/components/FormSelect";
import { useCatalog } from "../../i18n/index.ts";
import { compareNames } from "../../search.ts";
import { type Column, textOf } from "./columns.ts";

interface Props<T> {
  column: Column<T>;
  /** All rows, from which `filter: true` takes its values. */
  rows: readonly T[];
  value: string;
  change: (value: string) => void;
}

export function ValueFilter<T>({ column, rows, value, change }: Props<T>) {
  const texts = useCatalog().table;
  const { filter, title } = column;
  if (!filter) return null;
  // The selected value stays after its last row is gone, so that the user can see and clear the filter.
  const distinctValues = () => [...new Set([value, ...rows.map((row) => textOf(column, row))])].filter(Boolean).sort(compareNames);
  const options = filter === true ? distinctValues().map((it) => [it, it] as const) : filter;
  if (options.length < 2 && value === "") return null;
  return (
    <FormSelect aria-label={texts.filterBy(title)} value={value} onChange={(_, value) => change(value)}>
      <FormSelectOption value="" label={texts.anyValue(title)} />
      {options.map(([value, label]) => (
        <FormSelectOption key={value} value={value} label={label} />
      ))}
    </FormSelect>
  );
}
