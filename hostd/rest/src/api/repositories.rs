//! `/v1/repositories`, and the backups in them.

use axum::Json;
use hostd_api::backup::{
    BackupDetails, BackupGap, BackupPatch, BackupQuery, BackupRestore, BackupView, LedgerEntryView, LedgerQuery,
    NewestBackupQuery, RecoveryKey, RepositoryAddRequest, RepositoryPatch, RepositorySettingsView, RepositoryView,
    RestoreResponse,
};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;
use statemachine::backup::RepositorySettings;

use super::route::routes;
use crate::operations::backups::{ledger, newest, repositories, restore, tasks};

routes! {
    tag: "backups";

    /// The backup repositories of the site.
    GET "/v1/repositories" [ProjectRead]
    list(reader, query: Query<ReadQuery>) -> List<RepositoryView>
        => repositories::list(&reader, &query).await?;

    /// Creates a repository, or adds an existing one with its recovery key.
    ///
    /// The response has the list `warnings` if a host cannot use the repository or was not checked, or if its \
    /// location is unsafe.
    POST "/v1/repositories" [Administer]
    add(writer, body: SecretBody<RepositoryAddRequest>("")) -> DocumentedAs(WriteResponse)
        => Json(repositories::add_and_check(&writer, body).await?);

    /// The transfer settings and the copy job of each repository.
    GET "/v1/repository-settings" [Read]
    list_settings(reader, query: Query<ReadQuery>) -> List<RepositorySettingsView>
        => repositories::list_settings(&reader, &query).await?;

    /// Replaces the transfer settings and the copy job of a repository.
    ///
    /// An empty time zone means that of the host which receives the request.
    PUT "/v1/repositories/{repository}/settings" [Administer]
    configure(writer, repository: Path("The name"), body: Body<RepositorySettings>) -> WriteResponse
        => repositories::configure(&writer, &repository, body).await?;

    /// Runs the copy job into a repository now. The response's `seq` is the id of the backup task.
    POST "/v1/repositories/{repository}/copy" [Administer]
    copy(writer, repository: Path("The name")) -> WriteResponse
        => tasks::copy(&writer, &repository).await?;

    /// Generates a new recovery key. The former one works until the site with the maintenance confirms the new one.
    POST "/v1/repositories/{repository}/rotate-key" [Administer]
    rotate_key(writer, repository: Path("The name")) -> WriteResponse
        => repositories::rotate_key(&writer, &repository).await?;

    /// All that a repository has recorded about its backups, oldest first. This reads the repository.
    GET "/v1/repositories/{repository}/ledger" [ProjectRead] { path_first: true }
    list_ledger(reader, repository: Path("The name"), query: Query<LedgerQuery>, paging: Paging<LedgerEntryView>)
        -> DocumentedAs(List<LedgerEntryView>)
        => paging.respond(ledger::list(&reader, &repository, &query).await?).await?;

    /// Rewrites the ledger, and records the missing backups as removed.
    ///
    /// The response's `seq` is the id of the backup task that then verifies the repository.
    POST "/v1/repositories/{repository}/rebuild-ledger" [Administer]
    rebuild_ledger(writer, repository: Path("The name")) -> WriteResponse
        => ledger::rebuild(&writer, &repository).await?;

    /// Confirms the recovery key, replaces the S3 credentials, or turns daily maintenance on or off.
    PATCH "/v1/repositories/{repository}" [Administer]
    change(writer, repository: Path("The name"), body: SecretBody<RepositoryPatch>(&repository)) -> WriteResponse
        => repositories::change(&writer, &repository, body).await?;

    /// Removes a repository from the site. Its data stays.
    DELETE "/v1/repositories/{repository}" [Administer]
    remove(writer, repository: Path("The name")) -> WriteResponse
        => repositories::remove(&writer, &repository).await?;

    /// The recovery key, for an admin of the site, until it is confirmed.
    GET "/v1/repositories/{repository}/key" [CheckedByOperation] { path_first: true }
    key(requester, repository: Path("The name")) -> RecoveryKey
        => repositories::key(&requester, &repository).await?;

    /// Reads and checks all data of a repository. The response's `seq` is the id of the backup task.
    POST "/v1/repositories/{repository}/verify" [Administer]
    verify(writer, repository: Path("The name")) -> WriteResponse
        => tasks::verify(&writer, &repository).await?;

    /// Applies retention and frees unused space. The response's `seq` is the id of the backup task.
    POST "/v1/repositories/{repository}/prune" [Administer]
    prune(writer, repository: Path("The name")) -> WriteResponse
        => tasks::prune(&writer, &repository).await?;

    /// The backups in a repository, oldest first. This reads the repository.
    GET "/v1/repositories/{repository}/backups" [ProjectRead] { path_first: true }
    list_backups(reader, repository: Path("The name"), query: Query<BackupQuery>, paging: Paging<BackupView>)
        -> DocumentedAs(List<BackupView>)
        => paging.respond(ledger::list_whole(&reader, &repository, &query).await?).await?;

    /// The backup with the last state of a VM, a template or a disk, as a list of at most one.
    ///
    /// Skips the backups of a standby, and of a site that had lost the VM in a failover. Fails if the choice is \
    /// ambiguous.
    GET "/v1/newest-backup" [ProjectRead]
    newest_backup(reader, query: Query<NewestBackupQuery>) -> List<BackupView>
        => newest::find(&reader, &query).await?;

    /// A backup with its disks.
    GET "/v1/repositories/{repository}/backups/{backup}" [ProjectRead] { path_first: true }
    show_backup(reader, repository: Path("The name"), backup: Path("The id, or a unique prefix of it"))
        -> Item<BackupDetails>
        => restore::show(&reader, &repository, &backup).await?;

    /// The ranges that were unreadable when a backup was salvaged. Any other backup has none.
    GET "/v1/repositories/{repository}/backups/{backup}/gaps" [ProjectRead] { path_first: true }
    list_gaps(reader, repository: Path("The name"), backup: Path("The id, or a unique prefix of it")) -> List<BackupGap>
        => restore::gaps(&reader, &repository, &backup).await?;

    /// Changes the note or the protection of a backup.
    PATCH "/v1/repositories/{repository}/backups/{backup}" [Administer]
    change_backup(
        writer,
        repository: Path("The name"),
        backup: Path("The id, or a unique prefix of it"),
        body: Body<BackupPatch>,
    ) -> WriteResponse
        => ledger::annotate(&writer, &repository, &backup, body).await?;

    /// Reads and checks all data of one backup. The response's `seq` is the id of the backup task.
    POST "/v1/repositories/{repository}/backups/{backup}/verify" [Administer]
    verify_backup(writer, repository: Path("The name"), backup: Path("The id, or a unique prefix of it")) -> WriteResponse
        => ledger::read_back(&writer, &repository, &backup, false).await?;

    /// Stores the readable data of a damaged backup as a new backup. The response's `seq` is the id of the backup task.
    POST "/v1/repositories/{repository}/backups/{backup}/salvage" [Administer]
    salvage_backup(writer, repository: Path("The name"), backup: Path("The id, or a unique prefix of it")) -> WriteResponse
        => ledger::read_back(&writer, &repository, &backup, true).await?;

    /// Deletes a backup. Later prunes free its space.
    DELETE "/v1/repositories/{repository}/backups/{backup}" [Administer]
    remove_backup(writer, repository: Path("The name"), backup: Path("The id, or a unique prefix of it")) -> WriteResponse
        => ledger::remove(&writer, &repository, &backup).await?;

    /// Restores a backup. The response's `seq` is the id of the storage job.
    POST "/v1/repositories/{repository}/backups/{backup}/restore" [ProjectWrite]
    restore_backup(
        writer,
        repository: Path("The name"),
        backup: Path("The id, or a unique prefix of it"),
        body: Body<BackupRestore>,
    ) -> RestoreResponse
        => restore::restore(&writer, &repository, &backup, body).await?;
}
