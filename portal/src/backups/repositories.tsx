// The backup repositories, with their health, maintenance and settings.

import { useLocation } from "wouter";
import { confirmedAction, TableSection } from "../admin/admin-table.tsx";
import { ErrorNotice, statusColumn } from "../admin/columns.tsx";
import { write, type WriteRequest } from "../api.ts";
import { RequestError } from "../components/request-error.tsx";
import type { Optional } from "../components/table/columns.ts";
import { useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { DialogButton, type RowAction } from "../storage/dialogs.tsx";
import { locationOf, type Repository, repositoryPath, type RepositorySettings, useRepositorySettings } from "./backups.ts";
import { ConfirmKeyDialog, RecoverySheetDialog, RotateKeyDialog } from "./recovery-key.tsx";
import { AddRepositoryDialog, CredentialsDialog } from "./repository-dialogs.tsx";
import { retentionText } from "./retention.tsx";
import { SettingsDialog } from "./settings-dialog.tsx";

export function Repositories({ repositories }: { repositories: Repository[] }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const [, navigate] = useLocation();
  const { settingsOf, error } = useRepositorySettings();
  const maintenanceOf = ({ name, maintenance }: Repository) =>
    settingsOf(name)?.settings.append_only ? texts.outsideMaintenance : maintenance ? texts.frequencies.daily : texts.maintenanceOff;
  const editSettings = ({ name, location }: Repository): Optional<RowAction> => {
    const [current, names] = [settingsOf(name), repositories.map((it) => it.name)];
    return (
      current && {
        text: texts.editSettings,
        dialog: (props) => <SettingsDialog {...props} current={current} isS3={"s3" in location} repositories={names} />,
      }
    );
  };
  return (
    <>
      {error && <RequestError error={error} />}
      <TableSection<Repository>
        id="repositories"
        label={texts.repositories}
        rows={repositories}
        empty={texts.noRepositories}
        headerActions={<DialogButton text={texts.addRepository} dialog={(props) => <AddRepositoryDialog {...props} />} />}
        columns={[
          { title: catalog.columns.name, value: (it) => it.name },
          { title: texts.location, value: locationOf },
          statusColumn(texts.recoveryKey, (it) => (it.key_confirmed ? ["good", texts.keyConfirmed] : ["bad", texts.keyNotConfirmed])),
          { title: texts.maintenance, value: maintenanceOf },
          { title: texts.lastVerified, value: (it) => it.verified, format: "time" },
          { title: texts.sizeAtLastPrune, value: (it) => it.stored_bytes, format: "bytes" },
        ]}
        notice={(it) => <Notes repository={it} view={settingsOf(it.name)} />}
        actions={(it) => [editSettings(it), ...actionsOf(it, settingsOf(it.name), catalog, () => navigate("/backups/tasks"))]}
      />
    </>
  );
}

function Notes({
  repository: { damaged_backups, error, problems },
  view,
}: {
  repository: Repository;
  view: RepositorySettings | undefined;
}) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const { copy, bandwidth_mib_per_s: bandwidth, proxy } = view?.settings ?? {};
  const errors = [
    damaged_backups > 0 && texts.damagedBackups(damaged_backups),
    error,
    ...problems,
    view?.copy_error && texts.copyFailed(catalog.reason(view.copy_error)),
  ];
  const transferSummary = [bandwidth && texts.bandwidthOf(bandwidth), proxy && `${texts.proxy}: ${proxy}`].filter(Boolean).join(" · ");
  return (
    <>
      {errors.map((reason, index) => reason && <ErrorNotice key={index} reason={reason} />)}
      {copy && (
        <p>
          {texts.copyJobOf(copy.source, retentionText(copy.keep, texts))}{" "}
          {view?.copied ? texts.lastCopied(format.shortDateTime(Date.parse(view.copied))) : texts.neverCopied}
        </p>
      )}
      {transferSummary && <p>{transferSummary}</p>}
    </>
  );
}

function actionsOf(
  { name, location, maintenance, site_backup }: Repository,
  view: RepositorySettings | undefined,
  { backups: texts, recovery }: Catalog,
  showTasks: () => void,
): Optional<RowAction>[] {
  const path = repositoryPath(name);
  const send = (request: WriteRequest) => write(request).then(showTasks);
  const patch = (body: object): WriteRequest => ({ method: "PATCH", path, body });
  const maintenanceActions = [
    confirmedAction(texts.verify, texts.verifyHelp, { method: "POST", path: `${path}/verify` }, { send }),
    confirmedAction(texts.prune, texts.pruneHelp, { method: "POST", path: `${path}/prune` }, { send, isDestructive: true }),
    maintenance
      ? confirmedAction(texts.disableMaintenance, texts.disableMaintenanceHelp, patch({ maintenance: false }))
      : confirmedAction(texts.enableMaintenance, texts.enableMaintenanceHelp, patch({ maintenance: true })),
  ];
  return [
    view?.settings.copy && confirmedAction(texts.copyNow, texts.copyNowHelp, { method: "POST", path: `${path}/copy` }, { send }),
    ...(view?.settings.append_only ? [] : maintenanceActions),
    confirmedAction(
      texts.rebuildLedger,
      texts.rebuildLedgerHelp,
      { method: "POST", path: `${path}/rebuild-ledger` },
      { send, isDestructive: true },
    ),
    confirmedAction(
      site_backup ? recovery.disableSiteBackup : recovery.enableSiteBackup,
      recovery.siteBackupHelp,
      patch({ site_backup: !site_backup }),
    ),
    "s3" in location && {
      text: texts.editCredentials,
      dialog: (props) => <CredentialsDialog {...props} name={name} id={location.s3.access_key_id} />,
    },
    { text: texts.confirmKey, dialog: (props) => <ConfirmKeyDialog {...props} name={name} /> },
    { text: texts.rotateKey, dialog: (props) => <RotateKeyDialog {...props} name={name} /> },
    confirmedAction(texts.remove, texts.removeHelp, { method: "DELETE", path }, { isDestructive: true }),
  ];
}

/** A banner for each repository whose recovery key may exist only on this site. */
export function UnconfirmedKeys({ repositories }: { repositories: Repository[] }) {
  const texts = useCatalog().backups;
  return repositories
    .filter(({ key_confirmed }) => !key_confirmed)
    .map(({ name }) => (
      <div key={name} className="banner unconfirmed-key">
        <span>{texts.unconfirmedKey(name)}</span>
        <span className="beside">
          <DialogButton text={texts.showSheet} dialog={({ close }) => <RecoverySheetDialog name={name} close={close} />} />
          <DialogButton text={texts.confirmKey} dialog={({ close }) => <ConfirmKeyDialog name={name} close={close} />} />
        </span>
      </div>
    ));
}
