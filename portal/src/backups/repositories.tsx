// The backup repositories, with their health and maintenance.

import { useLocation } from "wouter";
import { confirmedAction, TableSection } from "../admin/admin-table.tsx";
import { ErrorNotice, statusColumn } from "../admin/columns.tsx";
import { write, type WriteRequest } from "../api.ts";
import type { Optional } from "../components/table/columns.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { DialogButton, type RowAction } from "../storage/dialogs.tsx";
import { locationOf, type Repository, repositoryPath } from "./backups.ts";
import { ConfirmKeyDialog, RecoverySheetDialog } from "./recovery-key.tsx";
import { AddRepositoryDialog, CredentialsDialog } from "./repository-dialogs.tsx";

export function Repositories({ repositories }: { repositories: Repository[] }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const [, navigate] = useLocation();
  const errorsOf = (it: Repository) => [it.damaged_backups > 0 && texts.damagedBackups(it.damaged_backups), it.error, ...it.problems];
  return (
    <TableSection<Repository>
      id="repositories"
      label={texts.repositories}
      rows={repositories}
      empty={texts.noRepositories}
      beside={<DialogButton text={texts.addRepository} dialog={(props) => <AddRepositoryDialog {...props} />} />}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: texts.location, value: locationOf },
        statusColumn(texts.recoveryKey, (it) => (it.key_confirmed ? ["good", texts.keyConfirmed] : ["bad", texts.keyNotConfirmed])),
        { title: texts.maintenance, value: (it) => (it.maintenance ? texts.frequencies.daily : texts.maintenanceOff) },
        { title: texts.lastVerified, value: (it) => it.verified, format: "time" },
        { title: texts.sizeAtLastPrune, value: (it) => it.stored_bytes, format: "bytes" },
      ]}
      notice={(it) => errorsOf(it).map((reason, index) => reason && <ErrorNotice key={index} reason={reason} />)}
      actions={(it) => actionsOf(it, catalog, () => navigate("/backups/tasks"))}
    />
  );
}

function actionsOf(
  { name, location, maintenance, site_backup }: Repository,
  { backups: texts, recovery }: Catalog,
  showTasks: () => void,
): Optional<RowAction>[] {
  const path = repositoryPath(name);
  const send = (request: WriteRequest) => write(request).then(showTasks);
  const patch = (body: object): WriteRequest => ({ method: "PATCH", path, body });
  return [
    confirmedAction(texts.verify, texts.verifyHelp, { method: "POST", path: `${path}/verify` }, { send }),
    confirmedAction(texts.prune, texts.pruneHelp, { method: "POST", path: `${path}/prune` }, { send, isLossy: true }),
    maintenance
      ? confirmedAction(texts.disableMaintenance, texts.disableMaintenanceHelp, patch({ maintenance: false }))
      : confirmedAction(texts.enableMaintenance, texts.enableMaintenanceHelp, patch({ maintenance: true })),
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
    confirmedAction(texts.remove, texts.removeHelp, { method: "DELETE", path }, { isLossy: true }),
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
