// The page of a cluster.

import { useMemo } from "react";
import { clusterActions } from "../clusters/actions.tsx";
import { CLUSTERS_PAGE, powerSavingOf } from "../clusters/clusters.ts";
import { type ClusterDetails, cpuModelText, memoryPolicyText, useClusterDetails } from "../clusters/details.ts";
import { QuotaUsage } from "../clusters/quotas.tsx";
import { ObjectPage } from "../components/object-page.tsx";
import { Facts, Section } from "../components/page.tsx";
import { VmTable } from "../components/vm-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { HostTable } from "./hosts.tsx";

export function ClusterPage({ name }: { name: string }) {
  const catalog = useCatalog();
  return (
    <ObjectPage
      name={name}
      list={useClusterDetails().clusters}
      listPage={{ to: CLUSTERS_PAGE, text: catalog.clusters.title }}
      actions={(cluster) => clusterActions(cluster, catalog)}
      tabs={(cluster) => [
        { text: catalog.objects.summary, content: <Summary cluster={cluster} /> },
        { id: "hosts", text: catalog.hosts, count: cluster.hosts, content: <Hosts cluster={cluster.id} /> },
        { id: "vms", text: catalog.vms, count: cluster.vms, content: <Vms cluster={cluster.id} /> },
      ]}
    />
  );
}

function Summary({ cluster }: { cluster: ClusterDetails }) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const { settings, scheduling } = cluster;
  const powerSaving = powerSavingOf(cluster);
  const powersOff = powerSaving.power_off_idle_hosts && scheduling.policy === "power_saving";
  const yesOrNo = (isOn: boolean | undefined) => (isOn ? catalog.inventory.yes : catalog.inventory.no);
  return (
    <div className="columns">
      <Section title={catalog.objects.settings}>
        <Facts
          entries={[
            settings.description ? [catalog.projects.description, settings.description] : null,
            [catalog.inventory.dataCenter, cluster.dataCenter],
            [catalog.cpuModel, cpuModelText(cluster, texts)],
            [texts.scheduling, texts.policies[scheduling.policy]],
            [texts.balance, yesOrNo(scheduling.balance)],
            [texts.haReservation, yesOrNo(scheduling.ha_reservation)],
            [texts.powerOffIdleHosts, yesOrNo(powersOff)],
            powersOff ? [texts.hostsInReserve, String(powerSaving.hosts_in_reserve)] : null,
            [texts.memory, memoryPolicyText(cluster, texts)],
            [catalog.inventory.isolated, yesOrNo(settings.isolated)],
          ]}
        />
      </Section>
      <Section title={texts.quota}>{cluster.quota && <QuotaUsage quota={cluster.quota} />}</Section>
    </div>
  );
}

function Hosts({ cluster }: { cluster: number }) {
  const texts = useCatalog().clusters;
  const rows = [...useSignal(site, (it) => it.hosts).values()].filter((host) => host.cluster === cluster);
  return rows.length === 0 ? <p className="aside">{texts.noHosts}</p> : <HostTable rows={rows} />;
}

function Vms({ cluster }: { cluster: number }) {
  const vms = useSignal(site, (it) => it.vms);
  const rows = useMemo(() => [...vms.values()].filter((vm) => vm.cluster === cluster), [vms, cluster]);
  return <VmTable rows={rows} hiddenColumns={["cluster"]} />;
}
