// The progress of a hot plug or unplug.

import type { Catalog } from "../i18n/index.ts";
import type { VmView } from "../views.ts";

/** Returns nothing for a device that is plugged in. */
export function deviceState({ devices }: VmView, id: string, catalog: Catalog): string | undefined {
  const device = devices.find((device) => device.id === id && device.state !== "plugged");
  return device && [catalog.deviceStates[device.state] ?? device.state, device.why].filter(Boolean).join(": ");
}
