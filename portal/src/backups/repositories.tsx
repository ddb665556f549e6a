// The backup repositories, with their health and maintenance.

import { useLocation } from "wouter";
import { AdminMenu } from "../admin/admin-menu.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import { write, type WriteRequest } from "../api.ts";
import { capitalize, Sentence } from "../components/command.tsx";
import { Entries } from "../components/entries.tsx";
import { Facts, Section } from "../components/page.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { DialogButton, type RowAction } from "../storage/dialogs.tsx";
import { locationOf, type Repository, repositoryPath } from "./backups.ts";
import { ConfirmKeyDialog, RecoverySheetDialog } from "./recovery-key.tsx";
import { AddRepositoryDialog, CredentialsDialog } from "./repository-dialogs.tsx";

export function Repositories({ repositories }: { repositories: Repository[] }) {
  const texts = useCatalog().backups;
  return (
    <Section
      title={texts.repositories}
      beside={<DialogButton text={texts.addRepository} dialog={(props) => <AddRepositoryDialog {...props} />} />}
    >
      <Entries of={{ value: repositories, error: null }} none={texts.noRepositories} text={({ name }) => name}>
        {(repository) => <Row key={repository.name} repository={repository} />}
      </Entries>
    </Section>
  );
}

function useActions({ name, location, maintenance, site_backup }: Repository): RowAction[] {
  const { backups: texts, recovery } = useCatalog();
  const [, navigate] = useLocation();
  const path = repositoryPath(name);
  const startTask = async (request: WriteRequest) => {
    await write(request);
    navigate("/backups/tasks");
  };
  const confirmed = (text: string, help: string, request: WriteRequest, options = {}): RowAction => ({
    text,
    dialog: (props) => (
      <FormDialog {...props} request={request} {...options}>
        <p>{help}</p>
      </FormDialog>
    ),
  });
  const toggleMaintenance: WriteRequest = { method: "PATCH", path, body: { maintenance: !maintenance } };
  const credentials: RowAction[] =
    "s3" in location
      ? [{ text: texts.editCredentials, dialog: (props) => <CredentialsDialog {...props} name={name} id={location.s3.access_key_id} /> }]
      : [];
  return [
    confirmed(texts.verify, texts.verifyHelp, { method: "POST", path: `${path}/verify` }, { send: startTask }),
    confirmed(texts.prune, texts.pruneHelp, { method: "POST", path: `${path}/prune` }, { send: startTask, isLossy: true }),
    maintenance
      ? confirmed(texts.disableMaintenance, texts.disableMaintenanceHelp, toggleMaintenance)
      : confirmed(texts.enableMaintenance, texts.enableMaintenanceHelp, toggleMaintenance),
    confirmed(site_backup ? recovery.disableSiteBackup : recovery.enableSiteBackup, recovery.siteBackupHelp, {
      method: "PATCH",
      path,
      body: { site_backup: !site_backup },
    }),
    ...credentials,
    { text: texts.confirmKey, dialog: (props) => <ConfirmKeyDialog {...props} name={name} /> },
    confirmed(texts.remove, texts.removeHelp, { method: "DELETE", path }, { isLossy: true }),
  ];
}

function Row({ repository }: { repository: Repository }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const { name, key_confirmed, maintenance, verified, stored_bytes, damaged_backups, problems, error } = repository;
  const errors = [
    ...(damaged_backups > 0 ? [texts.damagedBackups(damaged_backups)] : []),
    ...[...(error === null ? [] : [error]), ...problems].map((why) => capitalize(catalog.reason(why))),
  ];
  return (
    <li className="record">
      <p>
        <strong>{name}</strong>
        <span className="aside">{locationOf(repository)}</span>
      </p>
      <AdminMenu name={name} rowActions={useActions(repository)} />
      <Facts
        of={[
          [texts.recoveryKey, key_confirmed ? texts.keyConfirmed : texts.keyNotConfirmed],
          [texts.maintenance, maintenance ? texts.frequencies.daily : texts.maintenanceOff],
          [texts.lastVerified, verified === null ? texts.never : format.moment(Date.parse(verified))],
          stored_bytes === null ? null : [catalog.storage.size, texts.atLastPrune(format.bytes(stored_bytes))],
        ]}
      />
      {errors.map((text, index) => (
        <p key={index} className="state">
          <StatusIcon tone="bad" />
          <span>
            <Sentence text={text} />
          </span>
        </p>
      ))}
    </li>
  );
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
