// The actions of a cluster, in its row and on its page.

import type { Catalog } from "../i18n/index.ts";
import type { RowAction } from "../storage/dialogs.tsx";
import type { ClusterDetails } from "./details.ts";
import { ClusterDialog, DeleteClusterDialog, MigrationDialog, SchedulingDialog } from "./dialogs.tsx";
import { MemoryDialog } from "./memory-dialog.tsx";
import { PowerSavingDialog } from "./power-saving-dialog.tsx";
import { QuotaDialog } from "./quotas.tsx";

export function clusterActions(cluster: ClusterDetails, catalog: Catalog): RowAction[] {
  const texts = catalog.clusters;
  const { quota } = cluster;
  const actions: (RowAction | undefined)[] = [
    { text: catalog.actions.change, dialog: ({ close }) => <ClusterDialog cluster={cluster} close={close} /> },
    { text: texts.scheduling, dialog: ({ close }) => <SchedulingDialog cluster={cluster} close={close} /> },
    { text: texts.powerSaving, dialog: ({ close }) => <PowerSavingDialog cluster={cluster} close={close} /> },
    { text: texts.memory, dialog: ({ close }) => <MemoryDialog cluster={cluster} close={close} /> },
    { text: texts.migration, dialog: ({ close }) => <MigrationDialog cluster={cluster} close={close} /> },
    quota && { text: texts.quota, dialog: ({ close }) => <QuotaDialog quota={quota} close={close} /> },
    { text: catalog.actions.vm.delete, dialog: ({ close }) => <DeleteClusterDialog cluster={cluster} close={close} /> },
  ];
  return actions.filter((action) => action !== undefined);
}
