//! `/v1/repositories`, and the backups in them.

use axum::Json;

use super::route::routes;
use crate::operations::backups::{ledger, newest, repositories, restore, tasks};

routes! {
    tag: "backups";

    /// The backup repositories of the site.
    [ProjectRead]
    repositories_list(reader, query: Query)
        => repositories::list(&reader, &query).await?;

    /// Creates a repository, or adds an existing one with its recovery key.
    ///
    /// The response has the list `warnings` if a host cannot use the repository or was not checked, or if its \
    /// location is unsafe.
    [Administer]
    repositories_add(writer, body: SecretBody("")) -> Untyped
        => Json(repositories::add_and_check(&writer, body).await?);

    /// The transfer settings and the copy job of each repository.
    [Read]
    repository_settings_list_settings(reader, query: Query)
        => repositories::list_settings(&reader, &query).await?;

    /// Replaces the transfer settings and the copy job of a repository.
    ///
    /// An empty time zone means that of the host which receives the request.
    [Administer]
    repositories_settings_configure(writer, repository: Path("The name"), body: Body)
        => repositories::configure(&writer, &repository, body).await?;

    /// Runs the copy job into a repository now. The response's `seq` is the id of the backup task.
    [Administer]
    repositories_copy(writer, repository: Path("The name"))
        => tasks::copy(&writer, &repository).await?;

    /// Generates a new recovery key. The former one works until the site with the maintenance confirms the new one.
    [Administer]
    repositories_rotate_key(writer, repository: Path("The name"))
        => repositories::rotate_key(&writer, &repository).await?;

    /// All that a repository has recorded about its backups, oldest first. This reads the repository.
    [ProjectRead] { path_first: true }
    repositories_ledger_list_ledger(reader, repository: Path("The name"), query: Query, paging: Paging) -> Untyped
        => paging.respond(ledger::list(&reader, &repository, &query).await?).await?;

    /// Rewrites the ledger, and records the missing backups as removed.
    ///
    /// The response's `seq` is the id of the backup task that then verifies the repository.
    [Administer]
    repositories_rebuild_ledger(writer, repository: Path("The name"))
        => ledger::rebuild(&writer, &repository).await?;

    /// Confirms the recovery key, replaces the S3 credentials, or turns daily maintenance on or off.
    [Administer]
    repositories_change(writer, repository: Path("The name"), body: SecretBody(&repository))
        => repositories::change(&writer, &repository, body).await?;

    /// Removes a repository from the site. Its data stays.
    [Administer]
    repositories_remove(writer, repository: Path("The name"))
        => repositories::remove(&writer, &repository).await?;

    /// The recovery key, for an admin of the site, until it is confirmed.
    [CheckedByOperation] { path_first: true }
    repositories_key(requester, repository: Path("The name"))
        => repositories::show_recovery_key(&requester, &repository).await?;

    /// Reads and checks all data of a repository. The response's `seq` is the id of the backup task.
    [Administer]
    repositories_verify(writer, repository: Path("The name"))
        => tasks::verify(&writer, &repository).await?;

    /// Applies retention and frees unused space. The response's `seq` is the id of the backup task.
    [Administer]
    repositories_prune(writer, repository: Path("The name"))
        => tasks::prune(&writer, &repository).await?;

    /// The backups in a repository, oldest first. This reads the repository.
    [ProjectRead] { path_first: true }
    repositories_backups_list_backups(reader, repository: Path("The name"), query: Query, paging: Paging) -> Untyped
        => paging.respond(ledger::list_whole_vm_backups(&reader, &repository, &query).await?).await?;

    /// The backup with the last state of a VM, a template or a disk, as a list of at most one.
    ///
    /// Skips the backups of a standby, and of a site that had lost the VM in a failover. Fails if the choice is \
    /// ambiguous.
    [ProjectRead]
    newest_backup(reader, query: Query)
        => newest::find(&reader, &query).await?;

    /// A backup with its disks.
    [ProjectRead] { path_first: true }
    repositories_backups_show_backup(
        reader, repository: Path("The name"), backup: Path("The id, or a unique prefix of it"),
    )
        => restore::show(&reader, &repository, &backup).await?;

    /// The ranges that were unreadable when a backup was salvaged. Any other backup has none.
    [ProjectRead] { path_first: true }
    repositories_backups_gaps_list_gaps(
        reader, repository: Path("The name"), backup: Path("The id, or a unique prefix of it"),
    )
        => restore::list_gaps(&reader, &repository, &backup).await?;

    /// Changes the note or the protection of a backup.
    [Administer]
    repositories_backups_change_backup(
        writer,
        repository: Path("The name"),
        backup: Path("The id, or a unique prefix of it"),
        body: Body,
    )
        => ledger::annotate(&writer, &repository, &backup, body).await?;

    /// Reads and checks all data of one backup. The response's `seq` is the id of the backup task.
    [Administer]
    repositories_backups_verify_verify_backup(
        writer, repository: Path("The name"), backup: Path("The id, or a unique prefix of it"),
    )
        => ledger::verify_or_salvage(&writer, &repository, &backup, false).await?;

    /// Stores the readable data of a damaged backup as a new backup. The response's `seq` is the id of the backup task.
    [Administer]
    repositories_backups_salvage_salvage_backup(
        writer, repository: Path("The name"), backup: Path("The id, or a unique prefix of it"),
    )
        => ledger::verify_or_salvage(&writer, &repository, &backup, true).await?;

    /// Deletes a backup. Later prunes free its space.
    [Administer]
    repositories_backups_remove_backup(
        writer, repository: Path("The name"), backup: Path("The id, or a unique prefix of it"),
    )
        => ledger::remove(&writer, &repository, &backup).await?;

    /// Restores a backup. The response's `seq` is the id of the storage job.
    [ProjectWrite]
    repositories_backups_restore_restore_backup(
        writer,
        repository: Path("The name"),
        backup: Path("The id, or a unique prefix of it"),
        body: Body,
    )
        => restore::restore(&writer, &repository, &backup, body).await?;
}
