// Locale-aware formatting of numbers, sizes and timestamps.

import { type Language, settings } from "./settings.ts";
import { useSignal } from "./signal.ts";
import { scaleToUnit } from "./units.ts";

export interface Format {
  number: (value: number) => string;
  /** Shows 100 % only for the whole. */
  percent: (value: number) => string;
  /** `512 MiB`, `1.5 GiB`, `2 TiB`. */
  mib: (mib: number) => string;
  /** `0 B`, `12 KiB`, `1.5 MiB`. */
  bytes: (bytes: number) => string;
  /** Formats two sizes and prints a shared unit only once, as in `17` and `128 GiB`. */
  mibOfTotal: (part: number, all: number) => [part: string, all: string];
  /** The time, with the date unless it is today. */
  shortDateTime: (ms: number) => string;
  /** The time to the second, for comparison with other clocks. */
  fullDateTime: (ms: number) => string;
  timeOfDay: (ms: number) => string;
  /** A short label on a time axis of the length `spanMs`. */
  axisTick: (ms: number, spanMs: number) => string;
}

const YEAR_MS = 366 * 86_400_000;
const MAX_PARTIAL_PERCENT = 99.9;

function createFormat(language: Language): Format {
  const decimal = new Intl.NumberFormat(language, { maximumFractionDigits: 1 });
  const time: Intl.DateTimeFormatOptions = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
  const second: Intl.DateTimeFormatOptions = { ...time, second: "2-digit" };
  const day: Intl.DateTimeFormatOptions = { month: "short", day: "numeric" };
  const [timeOnly, timeWithSeconds] = [new Intl.DateTimeFormat(language, time), new Intl.DateTimeFormat(language, second)];
  const dayAndTime = new Intl.DateTimeFormat(language, { ...day, ...time });
  const full = new Intl.DateTimeFormat(language, { year: "numeric", ...day, ...second });
  const withYear = new Intl.DateTimeFormat(language, { year: "numeric", ...day });
  const [date, month] = [new Intl.DateTimeFormat(language, day), new Intl.DateTimeFormat(language, { year: "numeric", month: "short" })];
  const withUnit = ([size, unit]: [number, string]) => `${decimal.format(size)} ${unit}`;
  return {
    number: (value) => decimal.format(value),
    percent: (value) => `${decimal.format(value < 100 ? Math.min(value, MAX_PARTIAL_PERCENT) : value)} %`,
    mib: (mib) => withUnit(scaleToUnit(mib)),
    bytes: (bytes) => withUnit(scaleToUnit(Math.round(bytes), 0)),
    mibOfTotal: (part, total) => {
      const [a, b] = [scaleToUnit(part), scaleToUnit(total)];
      return [part === 0 || a[1] === b[1] ? decimal.format(a[0]) : withUnit(a), withUnit(b)];
    },
    shortDateTime: (ms) => {
      const [at, now] = [new Date(ms), new Date()];
      if (at.toDateString() === now.toDateString()) return timeOnly.format(at);
      return at.getFullYear() === now.getFullYear() ? dayAndTime.format(at) : withYear.format(at);
    },
    fullDateTime: (ms) => full.format(ms),
    timeOfDay: (ms) => timeWithSeconds.format(ms),
    axisTick: (ms, spanMs) => (spanMs > YEAR_MS ? month : new Date(ms).setHours(0, 0, 0, 0) === ms ? date : timeOnly).format(ms),
  };
}

const formats: Record<Language, Format> = { en: createFormat("en"), ko: createFormat("ko") };

export function useFormat(): Format {
  return formats[useSignal(settings, ({ language }) => language)];
}
