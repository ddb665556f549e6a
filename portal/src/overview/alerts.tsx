// The alerts of all hosts, each with a button for its fix.

import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { replaceCliHints } from "../admin/errors.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { truncatedNameList } from "../backups/status.tsx";
import { TextWithCommands } from "../components/command.tsx";
import { localizeMessage } from "../components/message.tsx";
import { RequestError } from "../components/request-error.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { FenceDeviceDialog } from "../hosts/fence-dialog.tsx";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Message } from "../rows.ts";
import { useSignal } from "../signal.ts";
import type { DialogBaseProps, RowAction } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import type { HostView } from "../views.ts";
import { type Alert, type AlertGroup, remediationPage, needsFenceDevice, subjectOf } from "./alert-groups.ts";
import { compareNames } from "../search.ts";

/** These commands run on the host itself, so no button replaces them. */
const HOST_COMMAND = /`(?:quorate (?:leave|recover|join)|du|timedatectl|multipath|journalctl)\b/;

export function Alerts({ groups }: { groups: readonly AlertGroup[] }) {
  const catalog = useCatalog();
  const texts = catalog.health;
  // The dialog is outside the list, so that it keeps its input when the alert changes or clears.
  const [fix, setFix] = useState<RowAction | null>(null);
  return (
    <>
      {groups.length > 0 && (
        <ul className="alerts" aria-label={texts.alerts}>
          {groups.map(({ key, isCritical, first, others }) => (
            <li key={key} className={isCritical ? "critical" : undefined}>
              <strong className="state">
                <StatusIcon tone={isCritical ? "bad" : "warning"} />
                {isCritical ? texts.critical : catalog.severity.warning}
              </strong>
              <AlertLine alert={first} openDialog={setFix} />
              {others.length > 0 && (
                <details>
                  <summary>
                    {texts.similar(
                      others.length,
                      truncatedNameList([...new Set(others.flatMap((it) => subjectOf(it.message) ?? []))], catalog),
                    )}
                  </summary>
                  {others.map((alert) => (
                    <AlertLine key={alert.message.text} alert={alert} openDialog={setFix} />
                  ))}
                </details>
              )}
            </li>
          ))}
        </ul>
      )}
      {fix?.dialog({ title: fix.text, submitLabel: fix.text, close: () => setFix(null) })}
    </>
  );
}

function AlertLine({ alert, openDialog }: { alert: Alert; openDialog: (fix: RowAction) => void }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.health;
  const hosts = useSignal(site, (it) => it.hosts);
  const { message, since_ms } = alert;
  const reporters = (alert.hosts ?? []).flatMap((id) => hosts.get(id)?.name ?? []).sort(compareNames);
  const [text, dialog, page] = [
    localizeMessage(message, catalog),
    remediationAction(message, catalog),
    remediationPage(message, reporters[0]),
  ];
  return (
    <div className="alert-line">
      <p>
        <TextWithCommands text={HOST_COMMAND.test(text) ? text : replaceCliHints(text, catalog.admin)} />
        <small>
          {since_ms === undefined ? (
            texts.timeUnknown
          ) : (
            <time dateTime={new Date(since_ms).toISOString()} title={format.fullDateTime(since_ms)}>
              {(alert.may_be_older ? texts.sinceOrEarlier : texts.since)(format.shortDateTime(since_ms))}
            </time>
          )}
          {reporters.length > 0 &&
            ` · ${reporters.length === hosts.size ? texts.reportedByAll : texts.reportedBy(truncatedNameList(reporters, catalog))}`}
        </small>
      </p>
      {dialog ? (
        <ActionButton variant="secondary" onClick={() => openDialog(dialog)}>
          {dialog.text}
        </ActionButton>
      ) : (
        <Link className="pf-v6-c-button pf-m-secondary pf-m-small" href={page.to}>
          {texts.open("name" in page ? page.name : texts.pages[page.list])}
        </Link>
      )}
    </div>
  );
}

function remediationAction(message: Message, catalog: Catalog): RowAction | null {
  const { host } = message.params;
  if (host && needsFenceDevice(message)) {
    return { text: catalog.hostAdmin.addDevice, dialog: (props) => <AddFenceDevice {...props} name={host} /> };
  }
  if (message.code !== "fencing-disarmed") return null;
  const dialog = (props: DialogBaseProps) => (
    <FormDialog {...props} request={{ method: "PATCH", path: "/v1/site", body: { fencing_armed: true } }}>
      <p>{catalog.site.armWarning}</p>
    </FormDialog>
  );
  return { text: catalog.site.arm, dialog };
}

function AddFenceDevice({ name, title, ...props }: DialogBaseProps & { name: string }) {
  const { value, error } = useLiveResource<HostView>(`/v1/hosts/${encodeURIComponent(name)}`);
  if (!value) return error && <RequestError error={error} />;
  return <FenceDeviceDialog {...props} title={`${title}: ${name}`} host={value} device={null} />;
}
