// The lists of clusters and data centers.

import { write } from "../api.ts";
import { clusterActions } from "../clusters/actions.tsx";
import { DataCenters } from "../clusters/data-centers.tsx";
import { cpuModelText, memoryPolicyText, useClusterDetails } from "../clusters/details.ts";
import { ClusterDialog } from "../clusters/dialogs.tsx";
import { Commands } from "../components/commands.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { clusterPage } from "../page-paths.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { AdminTable } from "../admin/admin-table.tsx";

export function ClustersPage() {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const { clusters, dataCenters } = useClusterDetails();
  const commands = [
    [texts.list, "quorate cluster list"],
    [texts.create, "quorate cluster create NAME"],
    [texts.moveHost, "quorate host set HOST --cluster NAME"],
    [texts.scheduling, "quorate cluster set NAME --balance true"],
    [texts.migration, "quorate cluster set NAME --migrate-bandwidth 200MiB/s"],
    [texts.listQuotas, "quorate quota list"],
  ] as const;
  const actions = (
    <>
      <Commands commands={commands} />
      <DialogButton variant="primary" text={texts.create} dialog={({ close }) => <ClusterDialog cluster={null} close={close} />} />
    </>
  );
  return (
    <Page title={texts.title} subtitle={texts.lead} actions={actions}>
      <div className="sections">
        <AdminTable
          id="clusters"
          label={texts.title}
          rows={clusters}
          columns={[
            { title: catalog.columns.name, value: (it) => it.name, href: (it) => clusterPage(it.name) },
            { title: catalog.hosts, value: (it) => it.hosts, format: "number" },
            { title: catalog.vms, value: (it) => it.vms, format: "number" },
            { title: catalog.cpuModel, value: (it) => cpuModelText(it, texts) },
            { title: texts.scheduling, value: (it) => texts.policies[it.scheduling.policy] },
            { title: texts.memory, value: (it) => memoryPolicyText(it, texts) },
            { title: catalog.inventory.dataCenter, value: (it) => it.dataCenter, filter: true },
            { title: catalog.projects.description, value: (it) => it.settings.description },
          ]}
          actions={(it) => clusterActions(it, catalog)}
          bulk={[
            {
              text: catalog.actions.vm.delete,
              warning: texts.deleteWarning,
              run: ({ id }) => write({ method: "DELETE", path: `/v1/clusters/${id}` }),
            },
          ]}
        />
        <DataCenters list={dataCenters} />
      </div>
    </Page>
  );
}
