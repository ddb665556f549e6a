// Device mappings, and the entries that the devices of a host allow.

import type { Schema } from "../schemas.ts";

export type DeviceMapping = Schema<"DeviceMappingView">;
export type HostDevices = Schema<"HostDevicesView">;
export type Selector = Schema<"DeviceSelector">;

export const MAPPING_LIST = "/v1/device-mappings";

export const mappingPath = (name: string) => `${MAPPING_LIST}/${encodeURIComponent(name)}`;

export function hardwareIdText({ vendor, product }: Schema<"HardwareId">): string {
  return [vendor, product].map((id) => id.toString(16).padStart(4, "0")).join(":");
}

/** The syntax of `quorate device-mapping create --device`. */
export function selectorText(selector: Selector): string {
  if ("pci" in selector) return `pci=${selector.pci}`;
  if ("vfs" in selector) return `vfs=${selector.vfs}`;
  if ("mdev" in selector) return `mdev=${selector.mdev.parent}/${selector.mdev.mdev_type}`;
  return "usb_port" in selector ? `usb-port=${selector.usb_port}` : `usb=${hardwareIdText(selector.usb_id)}`;
}

export function offersOf({ pci, mdev_types, usb }: HostDevices): { selector: Selector; description: string }[] {
  const offer = (selector: Selector, { description }: { description: string }) => ({ selector, description });
  return [
    ...pci.filter((it) => it.unavailable === null).map(({ device }) => offer({ pci: device.address }, device)),
    ...pci.filter((it) => it.device.pf).map(({ device }) => offer({ vfs: device.address }, device)),
    ...mdev_types.map(({ device }) => offer({ mdev: { parent: device.parent, mdev_type: device.name } }, device)),
    ...usb
      .filter((it) => it.unavailable === null)
      .flatMap(({ device }) => [offer({ usb_port: device.port }, device), offer({ usb_id: device.hardware_id }, device)]),
  ];
}
