// Address usage, the link state of a NIC, and the problems of networks, port forwards and floating IP addresses.

import { Link } from "wouter";
import { ErrorNotice } from "../admin/columns.tsx";
import { TextWithCommands } from "../components/command.tsx";
import { Meter } from "../components/meter.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import type { NetworkView } from "./networks.ts";

export function AddressUsage({
  usage: { used_addresses, total_addresses },
}: {
  usage: { used_addresses: number; total_addresses: number };
}) {
  const texts = useCatalog().networks;
  const format = useFormat();
  return (
    <span className="taken">
      <Meter used={used_addresses} total={total_addresses} label={texts.usage} />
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

/** The status of a port forward or a floating IP address. */
export function InboundStatus({ entry: { vm, problems } }: { entry: { vm: string | null; problems: readonly string[] } }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const hasHost = useSignal(site, (it) => typeof it.vms.get(vm ?? "")?.host === "number");
  if (problems.length === 0) {
    return (
      <span className="state">
        <StatusIcon tone={hasHost ? "good" : "idle"} />
        {vm === null ? texts.notAttached : hasHost ? texts.noProblem : texts.vmNotRunning}
      </span>
    );
  }
  return problems.map((problem, index) => <ErrorNotice key={index} reason={problem} />);
}

export function NetworkProblems({ network }: { network: NetworkView }) {
  const catalog = useCatalog();
  return network.problems.map(({ host_name, message }, index) => (
    <p key={index} className="banner network-problem">
      <StatusIcon tone="bad" />
      <span>
        <Link href={`/hosts/${encodeURIComponent(host_name)}`}>{host_name}</Link> <TextWithCommands text={catalog.reason(message)} />
      </span>
    </p>
  ));
}
