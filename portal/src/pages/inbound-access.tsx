// The site's port forwards, its floating IP addresses with their ranges, and its API address.

import { Commands } from "../components/commands.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { SiteApiAddress } from "../networks/api-address.tsx";
import { FloatingIps } from "../networks/floating-ips.tsx";
import { FloatingRanges } from "../networks/floating-ranges.tsx";
import { kindOf, type NetworkView } from "../networks/networks.ts";
import { PortForwards } from "../networks/port-forwards.tsx";
import { useCanViewSite } from "../session.ts";

export function InboundAccessPage() {
  const texts = useCatalog().inbound;
  const canViewSite = useCanViewSite();
  const networks = useLiveResource<NetworkView[]>(canViewSite ? "/v1/networks" : null).value ?? [];
  const commands = [
    [texts.listForwards, "quorate network forward list"],
    [texts.listFloatingIps, "quorate network floating list"],
    [texts.showApiAddress, "quorate site address show"],
  ] as const;
  return (
    <Page title={texts.title} actions={<Commands commands={commands} />}>
      <PortForwards />
      <FloatingIps />
      {canViewSite && <FloatingRanges networks={networks.filter((it) => kindOf(it) === "physical").map(({ name }) => name)} />}
      {canViewSite && <SiteApiAddress />}
    </Page>
  );
}
