// The cloud-init fields of the VM forms, and their conversion from and to a spec's `first_boot`.

import type { FirstBoot } from "./details.ts";
import { nonEmptyLines, splitWords } from "./syntax.ts";

export interface CloudInitDraft {
  hostname: string;
  user: string;
  sshKeys: string;
  dns: string;
  dnsSearch: string;
  /** Empty keeps the stored password, which the API does not return. */
  password: string;
  removesPassword: boolean;
  userData: string;
  /** By NIC ID. */
  ipConfig: Record<string, { addresses: string; gateways: string }>;
}

export const CLOUD_INIT_FIELDS = {
  hostname: "hostname",
  user: "user",
  "ssh keys": "sshKeys",
  dns: "dns",
  "dns search": "dnsSearch",
  "user data": "userData",
  "cloud-init settings": "ipConfig",
} as const;

export function cloudInitDraft(firstBoot: FirstBoot | null | undefined, dnsSearch: readonly string[] = []): CloudInitDraft {
  const interfaces = firstBoot?.interfaces ?? [];
  const configOf = (nic: string) => {
    const entries = interfaces.filter((it) => it.nic === nic);
    const addresses = entries.flatMap(({ addresses = [] }) => (addresses.length > 0 ? addresses : ["dhcp"]));
    return { addresses: [...new Set(addresses)].join(", "), gateways: entries.flatMap((it) => it.gateway ?? []).join(", ") };
  };
  return {
    hostname: firstBoot?.host_name ?? "",
    user: firstBoot?.user?.name ?? "",
    sshKeys: firstBoot?.user?.ssh_keys?.join("\n") ?? "",
    dns: firstBoot?.dns?.join(", ") ?? "",
    dnsSearch: dnsSearch.join(", "),
    password: "",
    removesPassword: false,
    userData: firstBoot?.user_data ?? "",
    ipConfig: Object.fromEntries(interfaces.map(({ nic }) => [nic, configOf(nic)])),
  };
}

/** The spec's `password`, if the form changes it. */
export const passwordOf = ({ password, removesPassword }: CloudInitDraft) =>
  removesPassword ? { password: "" } : password === "" ? {} : { password };

/** An entry has one gateway, so each gateway gets an entry with the addresses of its IP version. */
function interfacesOf(nic: string, config: CloudInitDraft["ipConfig"][string]): NonNullable<FirstBoot["interfaces"]> {
  const [addresses, gateways] = [splitWords(config.addresses), splitWords(config.gateways)];
  const isSameFamily = (address: string, gateway: string) => address !== "dhcp" && address.includes(":") === gateway.includes(":");
  const withGateway = gateways.map((gateway) => ({
    nic,
    addresses: addresses.filter((address) => isSameFamily(address, gateway)),
    gateway,
  }));
  const withoutGateway = addresses.filter((address) => !gateways.some((gateway) => isSameFamily(address, gateway)));
  return [...withGateway, ...(withoutGateway.length > 0 ? [{ nic, addresses: withoutGateway, gateway: null }] : [])];
}

/** Returns `null` if all fields are empty. An unedited NIC keeps its `stored` entries, which the form shows merged. */
export function firstBootOf(draft: CloudInitDraft, stored?: FirstBoot | null): FirstBoot | null {
  const storedIpConfig = cloudInitDraft(stored).ipConfig;
  const entriesOf = ([nic, config]: [string, CloudInitDraft["ipConfig"][string]]) =>
    config.addresses === storedIpConfig[nic]?.addresses && config.gateways === storedIpConfig[nic].gateways
      ? (stored?.interfaces ?? []).filter((it) => it.nic === nic)
      : interfacesOf(nic, config);
  const [name, ssh_keys] = [draft.user.trim(), nonEmptyLines(draft.sshKeys)];
  const firstBoot = {
    host_name: draft.hostname.trim(),
    // Keys without a user are sent too, so that the server rejects them instead of the form dropping them.
    user: name !== "" || ssh_keys.length > 0 ? { name, ssh_keys } : null,
    interfaces: Object.entries(draft.ipConfig).flatMap(entriesOf),
    dns: splitWords(draft.dns),
    user_data: draft.userData.trim() === "" ? null : draft.userData,
  };
  const { host_name, user, interfaces, dns, user_data } = firstBoot;
  return host_name === "" && !user && interfaces.length + dns.length === 0 && user_data === null ? null : firstBoot;
}
