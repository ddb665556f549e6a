// Sample data for the tests of host networking.

import type { HostInterface, ReportedNic } from "../src/networks/host-config.ts";

export function definition(fields: Partial<HostInterface>): HostInterface {
  return { kind: "nic", mtu: null, addresses: [], dhcp: false, autoconf: false, gateways: [], routes: [], dns: [], ...fields };
}

export const NICS: ReportedNic[] = [
  { name: "eno1", mac: "52:54:00:12:34:01", speed_mbps: 10_000, master: null, addresses: ["192.0.2.11/24"], roles: ["management"] },
  { name: "eno2", mac: "52:54:00:12:34:02", speed_mbps: null, master: null, addresses: [], roles: [] },
  { name: "eno3", mac: "52:54:00:12:34:03", speed_mbps: 2500, master: "br9", addresses: [], roles: [] },
  { name: "br9", mac: null, speed_mbps: null, master: null, addresses: ["198.51.100.11/24"], roles: ["migration", "storage"] },
];
