// The rolling upgrade of the site: the versions of the hosts, and their progress.

import { linkColumn, statusColumn } from "../admin/columns.tsx";
import { useDraft } from "../admin/draft.ts";
import { reasonText } from "../admin/error-text.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { Picker } from "../admin/picker.tsx";
import { Checkbox } from "../components/field.tsx";
import { Facts, Section } from "../components/page.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { hostPage } from "../page-paths.ts";
import { compareNames } from "../search.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import type { HostView } from "../views.ts";

const PATH = "/v1/site/upgrade";
/** In the order of the list. */
const STEPS = ["failed", "under_way", "waits", "done"] as const;
const TONES = { failed: "bad", under_way: "busy", waits: "idle", done: "good" } as const;

function progressOf({ name, version, upgrade }: HostView) {
  if (upgrade === null) return [];
  const error = typeof upgrade === "object" && "failed" in upgrade ? upgrade.failed : null;
  const step: (typeof STEPS)[number] = typeof upgrade === "string" ? upgrade : error === null ? "under_way" : "failed";
  return [{ name, version, step, error }];
}

type HostProgress = ReturnType<typeof progressOf>[number];

export function Upgrade() {
  const catalog = useCatalog();
  const texts = catalog.site;
  const { value, error } = useLiveResource<HostView[]>("/v1/hosts");
  const hosts = value ?? [];
  const progress = hosts.flatMap(progressOf).sort((a, b) => STEPS.indexOf(a.step) - STEPS.indexOf(b.step) || compareNames(a.name, b.name));
  const hasStep = (step: string) => progress.some((it) => it.step === step);
  const versions = [...new Set(hosts.map(({ version }) => version))].sort(compareNames);
  const countOf = (version: string) => texts.versionOn(version, hosts.filter((host) => host.version === version).length);
  const button =
    hasStep("under_way") || (hasStep("waits") && !hasStep("failed")) ? (
      <DialogButton
        key="stop"
        text={texts.stopUpgrade}
        dialog={(props) => (
          <FormDialog {...props} request={{ method: "DELETE", path: PATH }}>
            <p>{texts.stopUpgradeHelp}</p>
          </FormDialog>
        )}
      />
    ) : (
      <DialogButton key="start" text={texts.startUpgrade} dialog={(props) => <UpgradeDialog {...props} hosts={hosts} />} />
    );
  return (
    <Section title={texts.upgrade} headerActions={value && button}>
      <Facts entries={[[catalog.version, versions.map(countOf).join(", ")]]} />
      <DataTable<HostProgress>
        id="upgrade"
        label={texts.upgrade}
        rows={{ value: value && progress, error }}
        empty={texts.noUpgrade}
        sort="none"
        columns={[
          linkColumn(catalog.host, (it) => it.name, hostPage),
          { title: catalog.version, value: (it) => it.version },
          statusColumn(catalog.columns.status, ({ step }) => [
            TONES[step],
            step === "waits" && hasStep("failed") ? texts.notUpgraded : texts.steps[step],
          ]),
        ]}
        notice={(it) => it.error !== null && <p className="refused">{reasonText(it.error, catalog)}</p>}
      />
    </Section>
  );
}

function UpgradeDialog({ hosts, ...dialogProps }: DialogBaseProps & { hosts: HostView[] }) {
  const catalog = useCatalog();
  const texts = catalog.site;
  const [draft, bind] = useDraft({ isAll: true, hosts: [] as string[], reboot: false });
  // An empty list means all hosts, so it is sent only if the user has asked for that.
  const body = draft.isAll || draft.hosts.length > 0 ? { hosts: draft.isAll ? [] : draft.hosts, reboot: draft.reboot } : null;
  return (
    <FormDialog {...dialogProps} request={body && { method: "POST", path: PATH, body }}>
      <p>{texts.upgradeHelp}</p>
      <Checkbox label={texts.allHosts} {...bind("isAll")} />
      {!draft.isAll && <Picker label={catalog.hosts} options={hosts.map(({ name }) => name)} {...bind("hosts")} />}
      <Checkbox label={texts.reboot} {...bind("reboot")} help={texts.rebootHelp} />
    </FormDialog>
  );
}
