// Inbound access: port forwards, floating IP addresses with their ranges, and the site's API address.

import { networkApiPath } from "./networks.ts";

export const FORWARD_PROTOCOLS = ["tcp", "udp"] as const;

export interface PortForward {
  protocol: (typeof FORWARD_PROTOCOLS)[number];
  port: number;
  vm: string;
  vm_name: string;
  nic: string;
  target_port: number;
  /** `null` while the NIC has no address on an overlay network, like `target_ip`. */
  network: string | null;
  target_ip: string | null;
  problems: string[];
}

export interface FloatingRange {
  network: string;
  subnet: string;
  gateway: string | null;
  first: string;
  last: string;
  used_addresses: number;
  total_addresses: number;
}

export interface FloatingIp {
  ip: string;
  /** The physical network whose range contains the address. */
  network: string;
  /** `null` while the address is not attached. */
  vm: string | null;
  vm_name: string | null;
  nic: string | null;
  target_ip: string | null;
  host_name: string | null;
  problems: string[];
}

export interface ApiAddress {
  ip: string;
  port: number;
  url: string;
  host_name: string | null;
  status: "moving" | "active" | "failed" | "unassigned";
  problem: string | null;
  eligible_hosts: string[];
}

export const INBOUND_PAGE = "/inbound-access";

export const FORWARDS_API_PATH = "/v1/port-forwards";
export const FLOATING_IPS_API_PATH = "/v1/floating-ips";
export const FLOATING_RANGES_API_PATH = "/v1/floating-ranges";
export const API_ADDRESS_API_PATH = "/v1/site/address";

export const floatingIpApiPath = (ip: string) => `${FLOATING_IPS_API_PATH}/${ip}`;
export const floatingRangeApiPath = (network: string) => `${networkApiPath(network)}/floating-range`;

/** Returns the name of a forward in the API, the CLI and alarms, such as `tcp/80`. */
export const forwardName = ({ protocol, port }: Pick<PortForward, "protocol" | "port">) => `${protocol}/${port}`;
