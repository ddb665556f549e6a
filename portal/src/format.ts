// Numbers, sizes and moments as people here write them.

import { type Language, settings } from "./settings.ts";
import { useSignal } from "./signal.ts";

export interface Format {
  number: (value: number) => string;
  /** `512 MiB`, `1.5 GiB`, `2 TiB`. */
  mib: (mib: number) => string;
  /** `0 B`, `12 KiB`, `1.5 MiB`. */
  bytes: (bytes: number) => string;
  /** Two sizes side by side: the unit once where it is the same, as in `17` and `128 GiB`. */
  mibOf: (part: number, all: number) => [part: string, all: string];
  /** The time, with its day where that is not today. */
  moment: (ms: number) => string;
  /** To the second, for what is compared with other clocks. */
  exact: (ms: number) => string;
  clock: (ms: number) => string;
}

const STEPS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"] as const;
const MIB = 2;

/** `step`: that of the unit which `amount` is in. */
function scaled(amount: number, step = MIB): [size: number, unit: string] {
  let size = amount;
  while (size >= 1024 && step < STEPS.length - 1) [size, step] = [size / 1024, step + 1];
  return [size, STEPS[step] ?? ""];
}

function of(language: Language): Format {
  const decimal = new Intl.NumberFormat(language, { maximumFractionDigits: 1 });
  const time: Intl.DateTimeFormatOptions = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
  const second: Intl.DateTimeFormatOptions = { ...time, second: "2-digit" };
  const day: Intl.DateTimeFormatOptions = { month: "short", day: "numeric" };
  const [short, clock] = [new Intl.DateTimeFormat(language, time), new Intl.DateTimeFormat(language, second)];
  const dated = new Intl.DateTimeFormat(language, { ...day, ...time });
  const full = new Intl.DateTimeFormat(language, { year: "numeric", ...day, ...second });
  const withYear = new Intl.DateTimeFormat(language, { year: "numeric", ...day });
  const sized = ([size, unit]: [number, string]) => `${decimal.format(size)} ${unit}`;
  return {
    number: (value) => decimal.format(value),
    mib: (mib) => sized(scaled(mib)),
    bytes: (bytes) => sized(scaled(Math.round(bytes), 0)),
    mibOf: (part, all) => {
      const [a, b] = [scaled(part), scaled(all)];
      return [part === 0 || a[1] === b[1] ? decimal.format(a[0]) : sized(a), sized(b)];
    },
    moment: (ms) => {
      const [at, now] = [new Date(ms), new Date()];
      if (at.toDateString() === now.toDateString()) return short.format(at);
      return at.getFullYear() === now.getFullYear() ? dated.format(at) : withYear.format(at);
    },
    exact: (ms) => full.format(ms),
    clock: (ms) => clock.format(ms),
  };
}

const formats: Record<Language, Format> = { en: of("en"), ko: of("ko") };

export function useFormat(): Format {
  return formats[useSignal(settings, ({ language }) => language)];
}
