// Selects the period of a report: the last days, or any two local times.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { TextInput } from "@patternfly/react-core/dist/esm/components/TextInput";
import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { type SyntheticEvent, useState } from "react";
import { useCatalog } from "../i18n/index.ts";
import { type Period, PRESET_DAYS } from "./reports.ts";

const MINUTE_MS = 60_000;
const DATETIME_LOCAL_LENGTH = "YYYY-MM-DDThh:mm".length;

/** The value of a `datetime-local` input. */
function toDateTimeLocal(text: string): string {
  const at = new Date(text);
  return Number.isNaN(at.getTime())
    ? ""
    : new Date(at.getTime() - at.getTimezoneOffset() * MINUTE_MS).toISOString().slice(0, DATETIME_LOCAL_LENGTH);
}

export function PeriodForm({ period, select }: { period: Period; select: (query: Record<string, string>) => void }) {
  const texts = useCatalog().reports;
  const [edits, setEdits] = useState<{ from?: string; to?: string }>({});
  const times = { from: toDateTimeLocal(period.from), to: toDateTimeLocal(period.to), ...edits };
  const apply = (query: Record<string, string>) => {
    setEdits({});
    select(query);
  };
  const submit = (event: SyntheticEvent) => {
    event.preventDefault();
    apply({ from: new Date(times.from).toISOString(), to: new Date(times.to).toISOString() });
  };
  return (
    <form className="report-period" onSubmit={submit}>
      <ToggleGroup aria-label={texts.period} isCompact>
        {PRESET_DAYS.map((days) => (
          <ToggleGroupItem
            key={days}
            text={texts.days(days)}
            isSelected={period.days === days}
            onChange={() => apply({ days: String(days) })}
          />
        ))}
      </ToggleGroup>
      {(["from", "to"] as const).map((bound) => (
        <label key={bound}>
          {texts[bound]}
          <TextInput
            type="datetime-local"
            aria-label={texts[bound]}
            isRequired
            max="9999-01-01T00:00"
            value={times[bound]}
            onChange={(_, value) => setEdits({ ...edits, [bound]: value })}
          />
        </label>
      ))}
      <Button type="submit" variant="secondary" size="sm">
        {texts.show}
      </Button>
    </form>
  );
}
