// Address usage, the link state of a NIC, and the problems that hosts report for a network.

import { Link } from "wouter";
import { Sentence } from "../components/command.tsx";
import { Meter } from "../components/meter.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { MacPoolView, NetworkView, OverlayNetwork } from "./networks.ts";

export function AddressUsage({ of: { used_addresses, total_addresses } }: { of: OverlayNetwork | MacPoolView }) {
  const texts = useCatalog().networks;
  const format = useFormat();
  return (
    <span>
      <Meter used={used_addresses} all={total_addresses} label={texts.usage} />{" "}
      {texts.addressesUsed(format.number(used_addresses), format.number(total_addresses))}
    </span>
  );
}

export function LinkState({ isUp }: { isUp: boolean }) {
  const texts = useCatalog().networks;
  return (
    <span className="state">
      <StatusIcon tone={isUp ? "good" : "idle"} />
      {isUp ? texts.linkUp : texts.linkDown}
    </span>
  );
}

export function NetworkProblems({ network }: { network: NetworkView }) {
  const catalog = useCatalog();
  return network.problems.map(({ host_name, message }, index) => (
    <p key={index} className="banner network-problem">
      <StatusIcon tone="bad" />
      <span>
        <Link href={`/hosts/${encodeURIComponent(host_name)}`}>{host_name}</Link> <Sentence text={catalog.reason(message)} />
      </span>
    </p>
  ));
}
