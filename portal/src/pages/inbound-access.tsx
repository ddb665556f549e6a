// The site's port forwards, its floating IP addresses with their ranges, and its API address.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { Commands } from "../components/commands.tsx";
import { Page, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { SiteApiAddress } from "../networks/api-address.tsx";
import { AllocateFloatingIpDialog, FloatingIpTable } from "../networks/floating-ips.tsx";
import { FloatingRanges } from "../networks/floating-ranges.tsx";
import {
  FLOATING_IPS_API_PATH,
  FLOATING_RANGES_API_PATH,
  type FloatingIp,
  type FloatingRange,
  forwardName,
  FORWARDS_API_PATH,
  type PortForward,
} from "../networks/inbound.ts";
import type { NetworkView } from "../networks/networks.ts";
import { PortForwardDialog, PortForwardTable } from "../networks/port-forwards.tsx";
import { searchRows } from "../networks/tables.tsx";

export function InboundAccessPage() {
  const texts = useCatalog().inbound;
  const ranges = useItem<FloatingRange[]>(FLOATING_RANGES_API_PATH);
  const networks = useItem<NetworkView[]>("/v1/networks").value ?? [];
  const [query, setQuery] = useState("");
  const commands = [
    [texts.listForwards, "quorate network forward list"],
    [texts.listFloatingIps, "quorate network floating list"],
    [texts.showApiAddress, "quorate site address show"],
  ] as const;
  return (
    <Page title={texts.title} actions={<Commands of={commands} />}>
      <SearchBox label={texts.search} query={query} change={setQuery} />
      <div className="inbound-access">
        <PortForwards query={query} />
        <FloatingIps query={query} ranges={ranges.value} />
        <FloatingRanges ranges={ranges} networks={networks.filter(({ kind }) => kind === "physical").map(({ name }) => name)} />
        <SiteApiAddress />
      </div>
    </Page>
  );
}

function PortForwards({ query }: { query: string }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const { value: forwards, error } = useItem<PortForward[]>(FORWARDS_API_PATH);
  const [isAdding, setAdding] = useState(false);
  const found = searchRows(forwards ?? [], query, (it) => [
    forwardName(it),
    it.vm_name,
    it.network,
    `${it.target_ip ?? ""}:${it.target_port}`,
  ]);
  return (
    <Section
      title={texts.forwards}
      beside={
        <ActionButton hideIfDenied variant="link" isInline onClick={() => setAdding(true)}>
          {texts.addForward}
        </ActionButton>
      }
    >
      {error && <RequestError error={error} />}
      {forwards && found.length === 0 && <p className="aside">{forwards.length === 0 ? texts.noForwards : catalog.nothingFound}</p>}
      <PortForwardTable forwards={found} />
      {isAdding && <PortForwardDialog close={() => setAdding(false)} />}
    </Section>
  );
}

function FloatingIps({ query, ranges }: { query: string; ranges: readonly FloatingRange[] | null }) {
  const catalog = useCatalog();
  const texts = catalog.inbound;
  const { value: addresses, error } = useItem<FloatingIp[]>(FLOATING_IPS_API_PATH);
  const [isAllocating, setAllocating] = useState(false);
  const found = searchRows(addresses ?? [], query, (it) => [it.ip, it.network, it.vm_name, it.target_ip, it.host_name]);
  const none = ranges?.length === 0 ? texts.addRangeFirst : texts.noFloatingIps;
  return (
    <Section
      title={texts.floatingIps}
      beside={
        ranges?.[0] && (
          <ActionButton hideIfDenied variant="link" isInline onClick={() => setAllocating(true)}>
            {texts.allocateFloatingIp}
          </ActionButton>
        )
      }
    >
      {error && <RequestError error={error} />}
      {addresses && found.length === 0 && <p className="aside">{addresses.length === 0 ? none : catalog.nothingFound}</p>}
      <FloatingIpTable addresses={found} />
      {isAllocating && ranges && <AllocateFloatingIpDialog ranges={ranges} close={() => setAllocating(false)} />}
    </Section>
  );
}
