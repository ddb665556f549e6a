// The port forwards and floating IP addresses on a VM's page.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { ApiError } from "../api.ts";
import { Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import type { VmView } from "../views.ts";
import { AllocateFloatingIpDialog, AttachFloatingIpDialog, FloatingIpTable } from "./floating-ips.tsx";
import {
  FLOATING_IPS_API_PATH,
  FLOATING_RANGES_API_PATH,
  type FloatingIp,
  type FloatingRange,
  FORWARDS_API_PATH,
  type PortForward,
} from "./inbound.ts";
import { PortForwardDialog, PortForwardTable } from "./port-forwards.tsx";

/** Reading the lists needs a role on the site. */
export function VmInboundAccess({ view }: { view: VmView }) {
  const texts = useCatalog().inbound;
  const hasOverlayNic = (view.addresses ?? []).length > 0;
  const allForwards = useItem<PortForward[]>(FORWARDS_API_PATH);
  const allAddresses = useItem<FloatingIp[]>(FLOATING_IPS_API_PATH);
  const ranges = useItem<FloatingRange[]>(hasOverlayNic ? FLOATING_RANGES_API_PATH : null).value ?? [];
  const [dialog, setDialog] = useState<"forward" | "allocate" | "attach" | null>(null);
  const error = allForwards.error ?? allAddresses.error;
  const forwards = allForwards.value?.filter(({ vm }) => vm === view.id) ?? [];
  const addresses = allAddresses.value?.filter(({ vm }) => vm === view.id) ?? [];
  const unattached = allAddresses.value?.filter(({ vm }) => vm === null) ?? [];
  const isEmpty = forwards.length === 0 && addresses.length === 0;
  const isLoading = !error && !(allForwards.isLoaded && allAddresses.isLoaded);
  const isForbidden = error instanceof ApiError && error.problem.status === 403;
  if (isLoading || isForbidden || (isEmpty && !hasOverlayNic)) return null;
  const dialogProps = { vm: view.id, close: () => setDialog(null) };
  const button = (opens: typeof dialog, text: string) => (
    <ActionButton hideIfDenied variant="link" isInline onClick={() => setDialog(opens)}>
      {text}
    </ActionButton>
  );
  const buttons = hasOverlayNic && (
    <span className="beside">
      {button("forward", texts.addForward)}
      {ranges.length > 0 && button("allocate", texts.allocateFloatingIp)}
      {unattached.length > 0 && button("attach", texts.attachFloatingIp)}
    </span>
  );
  return (
    <Section title={texts.title} beside={buttons}>
      <div className="vm-inbound">
        {error ? <RequestError error={error} /> : isEmpty && <p className="aside">{texts.noneOnVm}</p>}
        <PortForwardTable forwards={forwards} hasVmColumn={false} />
        <FloatingIpTable addresses={addresses} hasVmColumn={false} />
      </div>
      {dialog === "forward" && <PortForwardDialog {...dialogProps} />}
      {dialog === "allocate" && <AllocateFloatingIpDialog ranges={ranges} {...dialogProps} />}
      {dialog === "attach" && <AttachFloatingIpDialog addresses={unattached} {...dialogProps} />}
    </Section>
  );
}
