// The historical view: a time picker, and the banner above each historical page.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import ClockIcon from "@patternfly/react-icons/dist/esm/icons/history-icon";
import { useState } from "react";
import { useFormat } from "../format.ts";
import { pageUrlAt } from "../point-in-time.ts";
import { Dialog } from "../components/dialog.tsx";
import { useSignal } from "../signal.ts";
import { streamState, site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";

const MINUTE_MS = 60_000;
const DATETIME_LOCAL_LENGTH = "YYYY-MM-DDThh:mm".length;

const HOUR_MS = 3_600_000;
/** Formats a time for a `datetime-local` input: local time without a zone. */
export const toDateTimeLocal = (ms: number) =>
  new Date(ms - new Date(ms).getTimezoneOffset() * MINUTE_MS).toISOString().slice(0, DATETIME_LOCAL_LENGTH);

export function TimePicker() {
  const catalog = useCatalog();
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <Button variant="plain" icon={<ClockIcon />} aria-label={catalog.past.look} title={catalog.past.look} onClick={() => setOpen(true)} />
      {isOpen && <PointInTimeDialog close={() => setOpen(false)} />}
    </>
  );
}

function PointInTimeDialog({ close }: { close: () => void }) {
  const catalog = useCatalog();
  const [time, setTime] = useState(() => toDateTimeLocal(Date.now() - HOUR_MS));
  const [latest] = useState(() => toDateTimeLocal(Date.now()));
  const at = Date.parse(time);
  const openAtTime = () => {
    location.assign(pageUrlAt(new Date(at).toISOString()));
    return Promise.resolve();
  };
  return (
    <Dialog title={catalog.past.look} submitLabel={catalog.past.show} isReady={!Number.isNaN(at)} submit={openAtTime} close={close}>
      <label className="moment">
        {catalog.past.when}
        <input type="datetime-local" value={time} max={latest} onChange={(event) => setTime(event.target.value)} autoFocus />
      </label>
      <p className="aside">{catalog.past.means}</p>
    </Dialog>
  );
}

/** Marks historical data so that it is never mistaken for live data. */
export function PointInTimeBanner() {
  const catalog = useCatalog();
  const format = useFormat();
  const stateTime = useSignal(streamState, (it) => it.lastMessageAt);
  const seq = useSignal(site, (it) => it.seq);
  return (
    <p className="banner past">
      <ClockIcon />
      <span>
        <strong>{catalog.past.was(format.fullDateTime(stateTime))}</strong> {catalog.past.nothingCanBeDone(seq)}{" "}
        <a href={pageUrlAt(null)}>{catalog.past.now}</a>
      </span>
    </p>
  );
}
