// Clusters with their quotas and data centers, and the texts of their settings.

import type { Catalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { AUTOMATIC_CPU, type ClusterView, type DataCenterView, memoryPolicyOf, type QuotaView } from "./clusters.ts";

export type ClusterDetails = ClusterView & { quota: QuotaView | undefined; dataCenter: string | undefined };

export function useClusterDetails() {
  const clusters = useLiveResource<ClusterView[]>("/v1/clusters");
  const quotas = useLiveResource<QuotaView[]>("/v1/quotas");
  const dataCenters = useLiveResource<DataCenterView[]>("/v1/data-centers");
  const detailsOf = (cluster: ClusterView): ClusterDetails => ({
    ...cluster,
    quota: quotas.value?.find((it) => it.cluster === cluster.id),
    dataCenter: dataCenters.value?.find((it) => it.clusters.includes(cluster.name))?.name,
  });
  return { clusters: { value: clusters.value?.map(detailsOf) ?? null, error: clusters.error ?? quotas.error }, dataCenters };
}

export function cpuModelText({ cpu, settings }: ClusterView, texts: Catalog["clusters"]): string {
  return settings.cpu_model === AUTOMATIC_CPU ? texts.automaticCpu(cpu === AUTOMATIC_CPU ? null : cpu) : settings.cpu_model;
}

export function memoryPolicyText(cluster: ClusterView, texts: Catalog["clusters"]): string {
  const { ballooning, ksm } = memoryPolicyOf(cluster);
  return [`${cluster.scheduling.memory_overcommit_percent}%`, ballooning && texts.ballooning, ksm && texts.ksm].filter(Boolean).join(", ");
}
