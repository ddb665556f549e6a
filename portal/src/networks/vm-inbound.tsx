// The port forwards and floating IP addresses on a VM's page.

import type { VmView } from "../views.ts";
import { FloatingIps } from "./floating-ips.tsx";
import { PortForwards } from "./port-forwards.tsx";

/** Reading the lists needs a role on the site or on a project. */
export function VmInboundAccess({ view }: { view: VmView }) {
  // Only NICs on overlay networks have addresses, and can be targets.
  const props = { vm: view.id, hideIfEmpty: !view.addresses?.length };
  return (
    <>
      <PortForwards {...props} />
      <FloatingIps {...props} />
    </>
  );
}
