// Inbound access: port forwards, floating IP addresses with their ranges, and the site's API address.

import { networkApiPath } from "./networks.ts";
import type { Schema } from "../schemas.ts";

export const FORWARD_PROTOCOLS = ["tcp", "udp"] as const;

export type PortForward = Schema<"PortForwardView">;

export type FloatingRange = Schema<"FloatingRangeView">;

export type FloatingIp = Schema<"FloatingIpView">;

export type ApiAddress = Schema<"ApiAddressView">;

export interface InboundListProps {
  /** The ID of the VM whose page shows the list. */
  vm?: string | null;
  hideIfEmpty?: boolean;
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
