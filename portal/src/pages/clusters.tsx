// The clusters: one card each, with its hosts, VMs, CPU model, scheduling policy and quota.

import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { AUTOMATIC_CPU, type ClusterView, type DataCenterView, memoryPolicyOf, type QuotaView } from "../clusters/clusters.ts";
import { DataCenters } from "../clusters/data-centers.tsx";
import { ClusterDialog, DeleteClusterDialog, MigrationDialog, SchedulingDialog } from "../clusters/dialogs.tsx";
import { MemoryDialog } from "../clusters/memory-dialog.tsx";
import { QuotaDialog, QuotaUsage } from "../clusters/quotas.tsx";
import { Commands } from "../components/commands.tsx";
import { Facts, Page } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { byName, searchPage } from "../search.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { type RowAction, RowMenu } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";

const HOSTS_SHOWN = 8;

export function ClustersPage() {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const clusters = useItem<ClusterView[]>("/v1/clusters");
  const quotas = useItem<QuotaView[]>("/v1/quotas");
  const dataCenters = useItem<DataCenterView[]>("/v1/data-centers");
  const error = clusters.error ?? quotas.error;
  const [isCreating, setCreating] = useState(false);
  const commands = [
    [texts.list, "quorate cluster list"],
    [texts.create, "quorate cluster create NAME"],
    [texts.moveHost, "quorate host set HOST --cluster NAME"],
    [texts.scheduling, "quorate cluster set NAME --balance true"],
    [texts.migration, "quorate cluster set NAME --migrate-bandwidth 200"],
    [texts.listQuotas, "quorate quota list"],
  ] as const;
  const actions = (
    <>
      <Commands of={commands} />
      <ActionButton onClick={() => setCreating(true)}>{texts.create}</ActionButton>
    </>
  );
  return (
    <Page title={texts.title} lead={texts.lead} actions={actions}>
      {error && <RequestError error={error} />}
      <div className="cards clusters">
        {clusters.value
          ?.toSorted((a, b) => byName(a.name, b.name))
          .map((cluster) => (
            <Card
              key={cluster.id}
              cluster={cluster}
              dataCenter={dataCenters.value?.find((it) => it.clusters.includes(cluster.name))?.name}
              quota={quotas.value?.find((it) => it.cluster === cluster.id)}
            />
          ))}
      </div>
      <DataCenters list={dataCenters} />
      {isCreating && <ClusterDialog cluster={null} close={() => setCreating(false)} />}
    </Page>
  );
}

function Card({ cluster, dataCenter, quota }: { cluster: ClusterView; dataCenter: string | undefined; quota: QuotaView | undefined }) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const { purpose } = useSession();
  const { description, cpu_model } = cluster.settings;
  const quotaAction: RowAction | undefined = quota && {
    text: texts.quota,
    dialog: ({ close }) => <QuotaDialog quota={quota} close={close} />,
  };
  const rowActions: RowAction[] = [
    { text: catalog.actions.change, dialog: ({ close }) => <ClusterDialog cluster={cluster} close={close} /> },
    { text: texts.scheduling, dialog: ({ close }) => <SchedulingDialog cluster={cluster} close={close} /> },
    { text: texts.memory, dialog: ({ close }) => <MemoryDialog cluster={cluster} close={close} /> },
    { text: texts.migration, dialog: ({ close }) => <MigrationDialog cluster={cluster} close={close} /> },
    ...(quotaAction ? [quotaAction] : []),
    { text: catalog.actions.vm.delete, dialog: ({ close }) => <DeleteClusterDialog cluster={cluster} close={close} /> },
  ];
  const { ballooning, ksm } = memoryPolicyOf(cluster);
  const overcommit = [`${cluster.scheduling.memory_overcommit_percent}%`, ballooning && texts.ballooning, ksm && texts.ksm];
  return (
    <section className="panel" aria-label={cluster.name}>
      <header>
        <h2>{cluster.name}</h2>
        {purpose === "admin" && <RowMenu name={cluster.name} rowActions={rowActions} />}
      </header>
      {description && <p>{description}</p>}
      <Facts
        of={[
          [catalog.hosts, <Hosts key="hosts" cluster={cluster.id} />],
          [
            catalog.vms,
            <Link key="vms" href={searchPage("cluster", cluster.name)}>
              {catalog.guests(cluster.vms)}
            </Link>,
          ],
          [
            catalog.cpuModel,
            cpu_model === AUTOMATIC_CPU ? texts.automaticCpu(cluster.cpu === AUTOMATIC_CPU ? null : cluster.cpu) : cpu_model,
          ],
          [texts.scheduling, texts.policies[cluster.scheduling.policy]],
          [texts.memory, overcommit.filter(Boolean).join(", ")],
          [catalog.inventory.dataCenter, dataCenter],
          [catalog.inventory.isolated, cluster.settings.isolated ? catalog.inventory.yes : catalog.inventory.no],
        ]}
      />
      {quota && (
        <>
          <h3>{texts.quota}</h3>
          <QuotaUsage quota={quota} />
        </>
      )}
    </section>
  );
}

function Hosts({ cluster }: { cluster: number }) {
  const catalog = useCatalog();
  const hosts = useSignal(site, (it) => it.hosts);
  const members = [...hosts.values()].filter((host) => host.cluster === cluster).sort((a, b) => byName(a.name, b.name));
  if (members.length === 0) return catalog.clusters.noHosts;
  return (
    <span className="links">
      {members.slice(0, HOSTS_SHOWN).map(({ id, name }) => (
        <Link key={id} href={`/hosts/${encodeURIComponent(name)}`}>
          {name}
        </Link>
      ))}
      {members.length > HOSTS_SHOWN && <Link href="/hosts">{catalog.more(members.length - HOSTS_SHOWN)}</Link>}
    </span>
  );
}
