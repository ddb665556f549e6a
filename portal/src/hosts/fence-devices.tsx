// The fence devices of a host, and their test.

import { TableSection } from "../admin/admin-table.tsx";
import { statusColumn } from "../admin/columns.tsx";
import { reasonText } from "../admin/error-text.tsx";
import { QueryDialog } from "../admin/result-dialog.tsx";
import { postJson } from "../api.ts";
import { DataTable } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { Schema } from "../schemas.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import type { HostView } from "../views.ts";
import { FenceDeviceDialog } from "./fence-dialog.tsx";

type TestResult = Schema<"DeviceAnswer">;

export function FenceDevices({ host }: { host: HostView }) {
  const catalog = useCatalog();
  const texts = catalog.hostAdmin;
  const path = `/v1/hosts/${host.id}/fence-devices`;
  const buttons = (
    <div className="beside">
      <DialogButton
        text={texts.testDevices}
        disabledReason={host.fence_devices.length === 0 && texts.needsDevice}
        dialog={({ title, close }) => (
          <QueryDialog title={title} close={close} query={() => postJson<TestResult[]>(`${path}/test`, {})}>
            {(results) => <TestResults results={results} />}
          </QueryDialog>
        )}
      />
      <DialogButton text={texts.addDevice} dialog={(props) => <FenceDeviceDialog {...props} host={host} device={null} />} />
    </div>
  );
  return (
    <TableSection
      id="fence-devices"
      label={catalog.fenceDevices}
      headerActions={buttons}
      rows={host.fence_devices}
      empty={texts.noDevices}
      sort="order"
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: texts.agent, value: (it) => it.agent },
        { title: texts.order, key: "order", value: (it) => it.order },
        {
          title: catalog.networks.options,
          value: (it) => [...Object.entries(it.options), ...it.secrets.map((key) => [key, "•••"])].map((pair) => pair.join("=")).join(" "),
        },
      ]}
      edit={(it, props) => <FenceDeviceDialog {...props} host={host} device={it} />}
      deletion={{
        warning: texts.deleteDeviceWarning,
        request: (it) => ({ method: "DELETE", path: `${path}/${encodeURIComponent(it.name)}` }),
      }}
    />
  );
}

function TestResults({ results }: { results: TestResult[] }) {
  const catalog = useCatalog();
  const texts = catalog.hostAdmin;
  return (
    <DataTable<TestResult>
      id="fence-test"
      label={texts.testDevices}
      rows={results}
      columns={[
        { title: catalog.columns.name, value: (it) => it.device },
        statusColumn(catalog.networks.result, (it) => (it.error ? ["bad", texts.testFailed] : ["good", texts.testPassed])),
      ]}
      notice={({ power, error }) => (error ? reasonText(error, catalog) : power && texts.reportsPower[power])}
    />
  );
}
