// The dialog for powering a cluster's idle hosts off.

import { useState } from "react";
import { parseIntegerInRange } from "../admin/draft.ts";
import { Checkbox, Field } from "../components/field.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import { changedFields, type ClusterView, powerSavingOf } from "./clusters.ts";
import { patchRequest } from "./dialogs.tsx";

const FIELDS = { reserve: ["hosts in reserve"] };
/** The largest number that the request can carry. The host enforces the real limit. */
const U16_MAX = 2 ** 16 - 1;

export function PowerSavingDialog({ cluster, close }: { cluster: ClusterView; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const [initial] = useState(powerSavingOf(cluster));
  const [isEnabled, setEnabled] = useState(initial.power_off_idle_hosts);
  const [reserve, setReserve] = useState(String(initial.hosts_in_reserve));
  const reserveCount = parseIntegerInRange(reserve, 0, U16_MAX);
  const change =
    reserveCount === null
      ? null
      : changedFields<Partial<typeof initial>>(initial, { power_off_idle_hosts: isEnabled, hosts_in_reserve: reserveCount });
  return (
    <FormDialog
      title={texts.powerSavingOf(cluster.name)}
      submitLabel={catalog.actions.save}
      request={patchRequest(`${cluster.id}/power-saving`, change)}
      fields={FIELDS}
      close={close}
    >
      {(errorOf) => (
        <>
          <Checkbox label={texts.powerOffIdleHosts} value={isEnabled} change={setEnabled} help={texts.powerOffIdleHostsHelp} />
          <Field
            label={texts.hostsInReserve}
            type="number"
            value={reserve}
            change={setReserve}
            errorMessage={reserveCount === null ? catalog.inventory.wholeNumber : errorOf("reserve")}
          />
        </>
      )}
    </FormDialog>
  );
}
