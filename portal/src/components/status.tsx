// A status has an icon and a label, never only a color.

import type { HostStatus, VmStatus } from "../rows.ts";
import { useCatalog } from "../i18n/index.ts";

/**
 * `good`: healthy. `idle`: inactive, no error. `busy`: in transition. `waiting`: may need attention. `bad`: needs
 * attention now. `warning`: needs it soon. `unknown`: no data.
 */
export type Tone = "good" | "idle" | "busy" | "waiting" | "warning" | "bad" | "unknown";

const VM_TONES: Record<VmStatus, Tone> = {
  Up: "good",
  PoweringUp: "busy",
  WaitForLaunch: "waiting",
  MigratingFrom: "busy",
  MigratingTo: "busy",
  Paused: "waiting",
  Unknown: "bad",
  PoweringDown: "busy",
  SavingState: "busy",
  Suspended: "idle",
  RestoringState: "busy",
  Down: "idle",
};

const HOST_TONES: Record<HostStatus, Tone> = {
  Up: "good",
  Initializing: "busy",
  PreparingForMaintenance: "busy",
  Maintenance: "idle",
  Connecting: "waiting",
  NonOperational: "bad",
  NonResponsive: "bad",
};

const SHAPES: Record<Tone, string> = {
  good: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2Z",
  idle: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2Zm0 2a4 4 0 1 1 0 8 4 4 0 0 1 0-8Z",
  busy: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2Zm0 2v8a4 4 0 1 1 0-8Z",
  waiting: "M4 2.5h3v11H4zM9 2.5h3v11H9z",
  warning: "M8 0l8 8-8 8-8-8zM7.2 4v5h1.6V4zM7.2 10.3V12h1.6v-1.7z",
  unknown: "M3.5 5a4.5 4.5 0 1 1 5.7 4.3V11H6.8V7.2H8A2.2 2.2 0 1 0 5.8 5zM6.8 12.6h2.4V15H6.8z",
  bad: "M8 1 15.5 14.5H.5zM7.2 5.5v5h1.6v-5zM7.2 11.5V13h1.6v-1.5z",
};

export function toneOf(status: VmStatus): Tone {
  return VM_TONES[status];
}

export function StatusIcon({ tone }: { tone: Tone }) {
  return (
    <svg className={`shape ${tone}`} viewBox="0 0 16 16" aria-hidden="true">
      <path fillRule="evenodd" d={SHAPES[tone]} />
    </svg>
  );
}

export function VmState({ status }: { status: VmStatus }) {
  const catalog = useCatalog();
  return (
    <span className="state">
      <StatusIcon tone={VM_TONES[status]} />
      {catalog.vmStatus[status]}
    </span>
  );
}

export function HostState({ status }: { status: HostStatus }) {
  const catalog = useCatalog();
  return (
    <span className="state">
      <StatusIcon tone={HOST_TONES[status]} />
      {catalog.hostStatus[status]}
    </span>
  );
}
