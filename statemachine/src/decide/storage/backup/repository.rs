//! Adding, changing and removing repositories.

use crate::backup::{
    BackupRetention, BackupTask, BackupWork, CopyJob, Repository, RepositoryLocation, RepositorySettings,
};
use crate::command::RepositoryChange;
use crate::decide::context::or_not_found;
use crate::decide::storage::draft::{Draft, state_error, validate_new_name};
use crate::decide::storage::{RuleResult, domain};
use crate::decide::{references, validate};
use crate::event::{
    BackupAnnotated, BackupDeleted, RepositoryConfigured, RepositoryDefined, RepositoryReadabilityChanged,
    RepositoryRemoved,
};
use crate::reasons;
use crate::references::Target;
use crate::rejection::EntityKind;
use crate::state::Sealed;

const URL_MAX: usize = 1024;
const MAX_CA_BYTES: usize = 32 << 10;

pub(super) fn find_repository(draft: &Draft<'_>, name: &str) -> RuleResult<Repository> {
    validate::text("repository name", name, validate::NOTE_MAX)?;
    or_not_found(draft.state.repositories.get(name).cloned(), EntityKind::Repository, name)
}

pub(super) fn add(draft: &mut Draft<'_>, name: &str, definition: &Repository) -> RuleResult {
    let repositories = &draft.state.repositories;
    let name = validate_new_name(EntityKind::Repository, name, |name| repositories.get(name).is_some())?;
    if repositories.len() >= Repository::MAX {
        return Err(validate::invalid("repository", reasons::site_limit(&Repository::MAX)));
    }
    check(definition)?;
    let location = definition.location.to_string();
    if let Some((other_name, _)) = repositories.iter().find(|(_, it)| it.location.to_string() == location) {
        return Err(validate::invalid("location", reasons::repository_location_in_use(&location, &other_name)));
    }
    draft.emit(RepositoryDefined { name, definition: definition.clone() });
    Ok(())
}

fn check(definition: &Repository) -> RuleResult {
    match &definition.location {
        RepositoryLocation::Directory { .. } | RepositoryLocation::Nfs { .. }
            if definition.secret_access_key.is_some() =>
        {
            Err(validate::invalid("credentials", reasons::ACCESS_KEY_NEEDS_S3))
        }
        RepositoryLocation::Directory { path } => validate::path("directory", path),
        RepositoryLocation::Nfs { export, version } => domain::check_nfs(export, version.as_deref()),
        RepositoryLocation::S3 { url, region, access_key_id, ca } => {
            validate::text("S3 URL", url, URL_MAX)?;
            validate::text("region", region, validate::NOTE_MAX)?;
            validate::text("access key id", access_key_id, validate::NOTE_MAX)?;
            ca.iter().try_for_each(|ca| {
                validate::text("CA certificate", &ca.replace(['\r', '\n', '\t'], " "), MAX_CA_BYTES)
            })?;
            match access_key_id.is_empty() || definition.secret_access_key.is_none() {
                true => Err(validate::invalid("credentials", reasons::S3_CREDENTIALS_REQUIRED)),
                false => Ok(()),
            }
        }
    }
}

pub(super) fn change(draft: &mut Draft<'_>, name: &str, change: &RepositoryChange) -> RuleResult {
    let before = find_repository(draft, name)?;
    let mut definition =
        Repository { runs_maintenance: change.maintenance.unwrap_or(before.runs_maintenance), ..before.clone() };
    definition.stores_site_backup = change.site_backup.unwrap_or(before.stores_site_backup);
    if let Some(key) = &change.key {
        (definition.key, definition.key_confirmed) = (key.clone(), true);
    }
    if let Some((id, secret)) = &change.credentials {
        definition.secret_access_key = Some(secret.clone());
        if let RepositoryLocation::S3 { access_key_id, .. } = &mut definition.location {
            access_key_id.clone_from(id);
        }
    }
    check(&definition)?;
    if definition.runs_maintenance {
        check_may_delete(draft, name)?;
    }
    if definition != before {
        draft.emit(RepositoryDefined { name: name.to_owned(), definition });
    }
    Ok(())
}

fn check_may_delete(draft: &Draft<'_>, name: &str) -> RuleResult {
    match draft.state.is_append_only(name) {
        true => Err(state_error(EntityKind::Repository, name, reasons::REPOSITORY_APPEND_ONLY)),
        false => Ok(()),
    }
}

pub(super) fn configure(draft: &mut Draft<'_>, name: &str, settings: &RepositorySettings) -> RuleResult {
    let stored_repository = find_repository(draft, name)?;
    let RepositorySettings { append_only, bandwidth_mib_per_s, proxy, copy } = settings;
    if (*append_only || proxy.is_some()) && !matches!(stored_repository.location, RepositoryLocation::S3 { .. }) {
        return Err(validate::invalid("settings", reasons::SETTING_NEEDS_S3));
    }
    if *bandwidth_mib_per_s == Some(0) {
        return Err(validate::invalid("bandwidth", reasons::BACKUP_BANDWIDTH_ZERO));
    }
    proxy.iter().try_for_each(|url| validate::text("proxy URL", url, URL_MAX))?;
    copy.iter().try_for_each(|job| check_copy_job(draft, name, job))?;
    if *settings != draft.state.repository_settings.get(name).cloned().unwrap_or_default() {
        draft.emit(RepositoryConfigured { name: name.to_owned(), settings: settings.clone() });
    }
    if *append_only && stored_repository.runs_maintenance {
        draft.emit(RepositoryDefined {
            name: name.to_owned(),
            definition: Repository { runs_maintenance: false, ..stored_repository },
        });
    }
    Ok(())
}

fn check_copy_job(draft: &Draft<'_>, target: &str, job: &CopyJob) -> RuleResult {
    find_repository(draft, &job.source)?;
    validate::text("time zone", &job.zone, validate::NOTE_MAX)?;
    let source_of = |name: &&str| draft.state.copy_job(name).map(|it| it.source.as_str());
    if std::iter::successors(Some(job.source.as_str()), source_of).take(Repository::MAX).any(|name| name == target) {
        return Err(validate::invalid("source", reasons::COPY_JOB_CYCLE));
    }
    match job.keep == BackupRetention::default() {
        true => Err(validate::invalid("retention", reasons::RETENTION_EMPTY)),
        false => Ok(()),
    }
}

/// Only the failure of a verification counts, because a backup also fails if the repository is merely full.
pub(super) fn record_readability(draft: &mut Draft<'_>, task: &BackupTask, is_readable: bool) {
    let is_evidence = match task.work {
        BackupWork::Maintain(work) => work.verify.is_some(),
        BackupWork::Backup { .. } | BackupWork::ObjectBackup { .. } => is_readable,
    };
    let has_changed = is_readable == draft.state.unreadable_repositories.contains(&task.repository);
    if is_evidence && has_changed {
        draft.emit(RepositoryReadabilityChanged { repository: task.repository.clone(), is_readable });
    }
}

pub(super) fn replace_key(draft: &mut Draft<'_>, name: &str, key: &Sealed) -> RuleResult {
    let definition = Repository { key: key.clone(), key_confirmed: false, ..find_repository(draft, name)? };
    draft.emit(RepositoryDefined { name: name.to_owned(), definition });
    Ok(())
}

pub(super) fn annotate(
    draft: &mut Draft<'_>,
    repository: &str,
    backup: &str,
    note: &Option<String>,
    protected: Option<bool>,
) -> RuleResult {
    find_repository(draft, repository)?;
    super::check_backup_id(backup)?;
    note.iter().try_for_each(|note| validate::text("note", note, validate::NOTE_MAX))?;
    let (repository, backup) = (repository.to_owned(), backup.to_owned());
    draft.emit(BackupAnnotated { repository, backup, note: note.clone(), protected });
    Ok(())
}

pub(super) fn remove(draft: &mut Draft<'_>, name: &str) -> RuleResult {
    let (stored_repository, state) = (find_repository(draft, name)?, &draft.state);
    let name = name.to_owned();
    if !stored_repository.key_confirmed && state.has_backups_in(&name) {
        // Confirming the key does not help while the repository is in use.
        references::check_unreferenced(draft.base, Target::Repository(&name))?;
        return Err(state_error(EntityKind::Repository, &name, reasons::recovery_key_unconfirmed(&name)));
    }
    draft.emit(RepositoryRemoved { name });
    Ok(())
}

pub(super) fn delete_backup(draft: &mut Draft<'_>, repository: &str, backup: &str) -> RuleResult {
    find_repository(draft, repository)?;
    super::check_backup_id(backup)?;
    check_may_delete(draft, repository)?;
    super::live::check_backup_not_in_use(&draft.state, repository, backup)?;
    if let Some((job, _)) = draft.state.jobs.iter().find(|(_, job)| job.backup_sources().any(|it| it.backup == backup))
    {
        let why = reasons::backup_used_by_job(&job);
        return Err(state_error(EntityKind::Repository, repository, why));
    }
    draft.emit(BackupDeleted { repository: repository.to_owned(), backup: backup.to_owned() });
    Ok(())
}
