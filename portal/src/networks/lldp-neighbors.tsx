// The switch ports that a host's NICs are connected to.

import { DataTable } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { hostNetworkPath } from "./host-config.ts";

export function LldpNeighbors({ host }: { host: number }) {
  const texts = useCatalog().hostNetwork;
  const { value: neighbors, error } = useLiveResource<Schema<"LldpNeighbor">[]>(`${hostNetworkPath(host)}/neighbors`);
  return (
    <>
      <h3>{texts.neighbors}</h3>
      {/* A host that is down or in a trial does not respond, which is no fault of this page. */}
      {error && <p className="aside">{texts.neighborsUnknown}</p>}
      {!error && neighbors && (
        <DataTable
          id="lldp-neighbors"
          label={texts.neighbors}
          rows={neighbors}
          empty={texts.noNeighbors}
          columns={[
            { title: texts.interface, value: (it) => it.interface },
            { title: texts.switchName, value: (it) => it.system_name ?? it.chassis_id },
            { title: texts.switchAddress, value: (it) => it.management_address },
            { title: texts.switchPort, value: (it) => it.port_id },
            { title: "VLAN", value: (it) => it.vlan },
            { title: texts.portDescription, value: (it) => it.port_description },
          ]}
        />
      )}
    </>
  );
}
