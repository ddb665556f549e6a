// The draft of a host's network configuration, and the text forms of its fields.

import assert from "node:assert/strict";
import { test } from "node:test";
import { type HostConfig, type HostInterface, KIND_NAMES, UNMANAGED } from "../src/networks/host-config.ts";
import {
  diffInterfaces,
  defaultName,
  type HostDraft,
  initialSettings,
  isRemovable,
  type InterfaceKindForm,
  kindFormOf,
  lowerInterfaceChoices,
  parseInterface,
  withInterface,
  withoutInterface,
} from "../src/networks/host-draft.ts";
import { networkChangeBody, mergeInterfaceOptions } from "../src/networks/host-options.ts";
import { parseHostAddresses, parseIps, parseRoutes } from "../src/networks/syntax.ts";
import { definition, NICS } from "./host-network.ts";

const BOND: HostInterface["kind"] = { bond: { mode: "802.3ad", members: ["eno2", "eno1"] } };
const BRIDGE = { bridge: { port: "bond0" } };
const SETTINGS = {
  mtu: 9000,
  addresses: ["192.0.2.11/24", "2001:db8::11/64"],
  autoconf: true,
  gateways: ["192.0.2.1"],
  routes: [{ to: "203.0.113.0/24", via: "192.0.2.254" }],
  dns: ["192.0.2.53"],
};
const BONDED: HostConfig = { interfaces: { bond0: definition({ kind: BOND, ...SETTINGS }) } };
const BRIDGED: HostConfig = {
  interfaces: { bond0: definition({ kind: BOND, mtu: 9000 }), br0: definition({ kind: BRIDGE, ...SETTINGS }) },
};

const unchanged = (config: HostConfig): HostDraft => ({ base: config, config });

/** Saves the dialog without typing in the settings. `edited` is `null` for a new interface. */
function save(config: HostConfig, edited: string | null, fields: Partial<InterfaceKindForm>, typedName?: string): HostConfig {
  const form = { ...kindFormOf(unchanged(config), NICS, edited), ...fields };
  const name = edited ?? typedName ?? defaultName(config, form);
  const parsed = parseInterface(form, initialSettings(unchanged(config), NICS, name, form).settings);
  return withInterface(config, name, parsed ?? assert.fail("the form is incomplete"));
}

test("a new interface of an unmanaged host gets the reported addresses, unless it is a VLAN", () => {
  const addresses = ["192.0.2.11/24"];
  assert.deepEqual(save(UNMANAGED, null, {}).interfaces, {
    bond0: definition({ kind: { bond: { mode: "active-backup", members: ["eno1"] } }, addresses }),
  });
  assert.deepEqual(save(UNMANAGED, null, { kind: "nic" }).interfaces, { eno1: definition({ addresses }) });
  assert.deepEqual(save(UNMANAGED, null, { kind: "vlan", vlan: "20" }).interfaces, {
    "eno1.20": definition({ kind: { vlan: { parent: "eno1", id: 20 } } }),
  });
  assert.deepEqual(save(UNMANAGED, null, { kind: "bridge", lower: ["eno3"] }, "br9").interfaces.br9?.addresses, ["198.51.100.11/24"]);
  assert.deepEqual(Object.keys(save(UNMANAGED, null, {}, "constructor").interfaces), ["constructor"]);
});

test("all settings move to a new bond or bridge, and back when it is removed", () => {
  const plain = { interfaces: { eno2: definition(SETTINGS) } };
  assert.deepEqual(Object.keys(save(plain, null, { lower: ["eno2"] }).interfaces), ["bond0"]);
  assert.deepEqual(save(BONDED, null, { kind: "bridge", lower: ["bond0"] }), BRIDGED);
  assert.deepEqual([isRemovable(BRIDGED, "bond0"), isRemovable(BRIDGED, "br0")], [false, true]);
  assert.deepEqual(withoutInterface(BRIDGED, "br0"), BONDED);
  assert.deepEqual(withoutInterface(BONDED, "bond0"), plain);
});

test("a DHCP lease does not become a static address", () => {
  const base = { interfaces: { eno1: definition({ dhcp: true }) } };
  const { bond0 } = save(base, null, { lower: ["eno1"] }).interfaces;
  assert.deepEqual([bond0?.dhcp, bond0?.addresses], [true, []]);
  const removed = { base, config: UNMANAGED };
  assert.equal(initialSettings(removed, NICS, "bond0", kindFormOf(removed, NICS, null)).settings.addresses, "");
});

test("saving an unmodified form changes nothing, and other edits are marked", () => {
  const differences = (config: HostConfig) => diffInterfaces({ base: BRIDGED, config }).map(({ name, difference }) => [name, difference]);
  assert.deepEqual(differences(save(save(BRIDGED, "br0", {}), "bond0", {})), [
    ["bond0", null],
    ["br0", null],
  ]);
  assert.deepEqual(differences(save(BONDED, null, { kind: "nic", lower: ["eno3"] })), [
    ["bond0", "changed"],
    ["br0", "removed"],
    ["eno3", "added"],
  ]);
});

test("the lists offer only interfaces that can be below the new one", () => {
  assert.deepEqual(Object.fromEntries(KIND_NAMES.map((kind) => [kind, lowerInterfaceChoices(unchanged(BRIDGED), NICS, kind, null)])), {
    bond: ["eno3"],
    bridge: ["eno3"],
    vlan: ["bond0", "br0", "eno3"],
    nic: ["eno3"],
  });
  assert.deepEqual(lowerInterfaceChoices(unchanged(BRIDGED), NICS, "bond", "bond0"), ["eno1", "eno2", "eno3"]);
});

test("malformed addresses and routes are rejected", () => {
  assert.deepEqual(["", "192.0.2.11", "eno1/24", "::2/64 192.0.2.1/24"].map(parseHostAddresses), [
    [],
    null,
    null,
    ["::2/64", "192.0.2.1/24"],
  ]);
  assert.deepEqual(["192.0.2.1/24", "192.0.2.1, fe80::1"].map(parseIps), [null, ["192.0.2.1", "fe80::1"]]);
  assert.deepEqual([" ", "10.0.0.0/8", "10.0.0.0 via 192.0.2.1", "10.0.0.0/8 via 192.0.2.1 metric 0"].map(parseRoutes), [
    [],
    null,
    null,
    null,
  ]);
});

test("options survive every edit, move with the addresses, and are sent beside the configuration", () => {
  const kind: HostInterface["kind"] = { bond: { mode: "active-backup", members: ["eno1", "eno2"] } };
  const config = { interfaces: { bond0: definition({ kind, ...SETTINGS }) } };
  const bond = { mode: "balance-xor" as const, miimon: 0, arp_interval: 500, arp_ip_target: ["192.0.2.1", "192.0.2.2"] };
  const unset = { updelay: null, downdelay: null, lacp_rate: null, min_links: null, xmit_hash_policy: null, arp_validate: null };
  const routing = { metric: 50, onlink: true, route_metrics: [{ to: "203.0.113.0/24", via: "192.0.2.254", metric: 7 }] };
  const base = mergeInterfaceOptions(config, {
    interfaces: { bond0: { bond: { ...unset, primary: null, primary_reselect: null, ...bond }, ...routing } },
  });
  const options = { interfaces: { bond0: { bond, ...routing } } };
  assert.deepEqual(networkChangeBody(base, save(base, "bond0", {})), { config, expected: config, options, expected_options: options });
  const bridged = save(base, null, { kind: "bridge", lower: ["bond0"] });
  assert.deepEqual(networkChangeBody(base, bridged).options, { interfaces: { bond0: { bond }, br0: routing } });
  assert.deepEqual(withoutInterface(bridged, "br0"), base);
  assert.deepEqual(save(base, "bond0", { mode: "802.3ad", bond: { arp_interval: "500", lacp_rate: "slow" } }).interfaces.bond0?.bond, {
    lacp_rate: "slow",
  });
  assert.throws(() => save(base, "bond0", { bond: { miimon: "100ms" } }), /the form is incomplete/);
  assert.deepEqual(networkChangeBody(base, UNMANAGED).options, { interfaces: {} });
  const none = { interfaces: {} };
  assert.deepEqual(networkChangeBody(BONDED, BRIDGED), { config: BRIDGED, expected: BONDED, options: none, expected_options: none });
});
