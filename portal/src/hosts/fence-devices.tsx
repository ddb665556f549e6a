// The fence devices of a host, and their test.

import { AdminMenu } from "../admin/admin-menu.tsx";
import { reasonText } from "../admin/error-text.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import { QueryDialog } from "../admin/result-dialog.tsx";
import { postJson } from "../api.ts";
import { Entries } from "../components/entries.tsx";
import { Section } from "../components/page.tsx";
import { StatusIcon } from "../components/status.tsx";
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
      {host.fence_devices.length > 0 && (
        <DialogButton
          text={texts.testDevices}
          dialog={({ title, close }) => (
            <QueryDialog title={title} close={close} query={() => postJson<TestResult[]>(`${path}/test`, {})}>
              {(results) => <TestResults results={results} />}
            </QueryDialog>
          )}
        />
      )}
      <DialogButton text={texts.addDevice} dialog={(props) => <FenceDeviceDialog {...props} host={host} device={null} />} />
    </div>
  );
  return (
    <Section title={catalog.fenceDevices} beside={buttons}>
      <Entries of={{ value: host.fence_devices, error: null }} none={texts.noDevices} text={({ name }) => name}>
        {(device) => (
          <li key={device.name} className="record">
            <p>
              <strong>{device.name}</strong>
              <span className="aside">
                {device.agent} · {texts.orderOf(device.order)}
              </span>
            </p>
            <AdminMenu
              name={device.name}
              rowActions={[
                { text: catalog.actions.change, dialog: (props) => <FenceDeviceDialog {...props} host={host} device={device} /> },
                {
                  text: catalog.actions.vm.delete,
                  dialog: (props) => (
                    <FormDialog {...props} isLossy request={{ method: "DELETE", path: `${path}/${encodeURIComponent(device.name)}` }}>
                      <p>{texts.deleteDeviceWarning}</p>
                    </FormDialog>
                  ),
                },
              ]}
            />
            <code>
              {[...Object.entries(device.options), ...device.secrets.map((key) => [key, "•••"])].map((pair) => pair.join("=")).join(" ")}
            </code>
          </li>
        )}
      </Entries>
    </Section>
  );
}

function TestResults({ results }: { results: TestResult[] }) {
  const catalog = useCatalog();
  const texts = catalog.hostAdmin;
  return (
    <ul className="entries" aria-live="polite">
      {results.map(({ device, power, error = null }) => (
        <li key={device} className="record">
          <p className="state">
            <StatusIcon tone={error === null ? "good" : "bad"} />
            <strong>{device}</strong> {error === null ? texts.testPassed : texts.testFailed}
          </p>
          {power && <p>{texts.reportsPower[power]}</p>}
          {error !== null && <p className="refused">{reasonText(error, catalog)}</p>}
        </li>
      ))}
    </ul>
  );
}
