//! Adding, changing and removing repositories, and their recovery keys.

use backup_protocol::{Access, Operation, Response, Secret};
use hostd_api::backup::{
    RecoveryKey, RepositoryAddRequest, RepositoryAddResponse, RepositoryPatch, RepositorySettingsView, RepositoryView,
};
use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::storage::find;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, SecretText};
use hostd_node::repository_input::{new_key, normalize_recovery_key, parse_location, parse_proxy_url, secret_text};
use statemachine::backup::{Repository, RepositoryLocation, RepositorySettings};
use statemachine::command::{BackupCommand, RepositoryChange};
use statemachine::rejection::EntityKind;
use statemachine::state::Sealed;
use statemachine::{Rejection, State, names};

use super::{find_repository, host_check, schedules, worker};
use crate::auth::Right;
use crate::operations::project_access::OwnerFilter;
use crate::operations::{Reader, Requester, Writer};
use crate::power::secrets::{self, REPOSITORY_CREDENTIALS, REPOSITORY_KEY};

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<RepositoryView>, Problem> {
    let view = |state: &State| {
        let (mut items, filter) = (RepositoryView::all(state), OwnerFilter::new(reader.caller, reader.project, state));
        items.retain(|it| filter.is_repository_visible(&it.name));
        // The location has an access key id, and errors name the backups of all tenants.
        for item in items.iter_mut().filter(|_| filter.roles.is_some()) {
            item.location = RepositoryLocation::Directory { path: "(hidden)".to_owned() };
            (item.stored_bytes, item.damaged_backups, item.problems, item.error) = Default::default();
        }
        items
    };
    reader.list(query, view).await
}

pub async fn list_settings(reader: &Reader, query: &ReadQuery) -> Result<List<RepositorySettingsView>, Problem> {
    reader.list(query, RepositorySettingsView::all).await
}

/// Also checks the repository on all hosts, which get its key from the log. A repeated request repeats that check.
pub async fn add_and_check(writer: &Writer, body: RepositoryAddRequest) -> Result<RepositoryAddResponse, Problem> {
    let (name, is_imported) = (names::to_nfc(&body.name), body.key.is_some());
    let write = add(writer, body).await?;
    if writer.dry_run {
        return Ok(RepositoryAddResponse { write, warnings: Vec::new() });
    }
    // A separate task, so that a client that disconnects leaves no probe file.
    let check = tokio::spawn(host_check::warnings(writer.host.clone(), name, is_imported));
    let warnings = check.await.map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    Ok(RepositoryAddResponse { write, warnings })
}

/// A new repository enters the log before it is created, so that none exists whose key was lost with a response.
async fn add(writer: &Writer, body: RepositoryAddRequest) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let proxy = body.proxy.as_deref().map(parse_proxy_url).transpose()?;
    let mut settings = RepositorySettings { proxy, ..RepositorySettings::default() };
    let name = names::to_nfc(&body.name);
    let credentials = body.s3.as_ref().map(|s3| secret_text(&s3.credentials.secret_access_key)).transpose()?;
    let entered_key = body.key.as_ref().map(normalize_recovery_key).transpose()?;
    let is_new = entered_key.is_none();
    let mut definition = Repository {
        location: parse_location(body.directory, body.nfs, body.s3)?,
        key: Sealed::default(),
        secret_access_key: credentials.as_ref().map(|_| Sealed::default()),
        key_confirmed: !is_new,
        runs_maintenance: is_new,
        stores_site_backup: is_new,
    };
    let command = |definition| BackupCommand::RepositoryAdd { name: name.clone(), definition }.into();
    // A repeated request gets its first response, and any other one is rejected.
    if writer.dry_run || writer.current_fold().await?.state.repositories.contains(&name) {
        return writer.write(command(definition)).await;
    }
    writer.host.member.dry_run_command(writer.actor(), command(definition.clone())).await?;
    let key = entered_key.unwrap_or_else(new_key);
    let access =
        writer.host.storage.configured_access(&definition.location, &settings, (key.clone(), credentials.clone()));
    check_location(&access, &definition.location, is_new).await?;
    settings.append_only = credentials.is_some() && is_append_only(&access).await?;
    definition.key = encrypt_secret(writer, REPOSITORY_KEY, &name, key).await?;
    if let Some(secret) = credentials {
        definition.secret_access_key = Some(encrypt_secret(writer, REPOSITORY_CREDENTIALS, &name, secret).await?);
    }
    let (writer, command) = (writer.clone(), command(definition));
    // A separate task, so that a client that disconnects leaves no entry without a repository.
    let finish = async move {
        let response = writer.write(command).await?;
        let complete = async {
            if settings != RepositorySettings::default() {
                let command = BackupCommand::RepositoryConfigure { name: name.clone(), settings };
                writer.write_part("settings", command.into()).await?;
            }
            if is_new { worker::call(&access, Operation::Create).await.map(drop) } else { Ok(()) }
        };
        let result: Result<(), Problem> = complete.await;
        if let Err(problem) = result {
            writer.write_part("undo", BackupCommand::RepositoryRemove { name }.into()).await?;
            return Err(problem);
        }
        Ok(response)
    };
    tokio::spawn(finish).await.map_err(|error| Problem::new(Code::Internal, error.to_string()))?
}

async fn check_location(access: &Access, location: &RepositoryLocation, is_new: bool) -> Result<(), Problem> {
    let Response::Probed { exists } = worker::call(access, Operation::Probe).await? else {
        return Err(worker::unexpected_response());
    };
    match (exists, is_new) {
        (true, true) => Err(Problem::new(Code::BadRequest, format!("{location} already has a repository"))
            .with_field("location")
            .action("use `quorate backup repository import` with its recovery key, or choose an empty location")),
        (false, false) => Err(Problem::new(Code::BadRequest, format!("{location} has no repository"))
            .with_field("location")
            .action("check the location and that it is mounted, or use `quorate backup repository create`")),
        (true, false) => check_key(access).await,
        (false, true) => Ok(()),
    }
}

async fn is_append_only(access: &Access) -> Result<bool, Problem> {
    match worker::call(access, Operation::ProbeDeletion).await? {
        Response::Deletion { is_allowed } => Ok(!is_allowed),
        _ => Err(worker::unexpected_response()),
    }
}

/// Opens the repository without reading a file for each backup, which can outlast the client's timeout.
async fn check_key(access: &Access) -> Result<(), Problem> {
    worker::call(access, Operation::SiteList).await.map(drop)
}

async fn encrypt_secret(writer: &Writer, kind: &str, name: &str, secret: String) -> Result<Sealed, Problem> {
    secrets::encrypt_named(&writer.host.member, kind, name, secret).await
}

pub async fn change(writer: &Writer, repository: &str, body: RepositoryPatch) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let (name, mut location) = writer.resolve(|state| location_of(state, repository)).await?;
    let mut change = RepositoryChange {
        maintenance: body.maintenance,
        site_backup: body.site_backup,
        ..RepositoryChange::default()
    };
    let (mut key, mut secret) = (body.key.as_ref().map(normalize_recovery_key).transpose()?, None);
    if let Some(key) = key.clone() {
        change.key = Some(encrypt_secret(writer, REPOSITORY_KEY, &name, key).await?);
    }
    if let Some(credentials) = body.credentials {
        let text = secret.insert(secret_text(&credentials.secret_access_key)?).clone();
        if let RepositoryLocation::S3 { access_key_id, .. } = &mut location {
            access_key_id.clone_from(&credentials.access_key_id);
        }
        change.credentials =
            Some((credentials.access_key_id, encrypt_secret(writer, REPOSITORY_CREDENTIALS, &name, text).await?));
    }
    let (has_key, has_secret) = (key.is_some(), secret.is_some());
    if !has_key && !has_secret {
        return writer.write(BackupCommand::RepositoryChange { name, change }.into()).await;
    }
    // The stored secrets are not needed if all are replaced, as after a recovery that lost their encryption key.
    if !has_key || !has_secret && matches!(location, RepositoryLocation::S3 { .. }) {
        let stored_secrets = worker::repository_secrets(&writer.host, &name).await?;
        (key, secret) = (key.or(Some(stored_secrets.0)), secret.or(stored_secrets.1));
    }
    let fold = writer.host.member.current_fold();
    // After a rotation the former key still opens the repository, and must not pass for the new one.
    if has_key
        && fold.state.repositories.get(&name).is_some_and(|it| !it.key_confirmed)
        && worker::repository_secrets(&writer.host, &name)
            .await
            .is_ok_and(|(stored_secrets, _)| Some(&stored_secrets) != key.as_ref())
    {
        let message = format!("the key is not the current recovery key of repository {name}");
        let action = format!("use the sheet that `quorate backup repository key {name}` prints");
        return Err(Problem::new(Code::BadRequest, message).action(action));
    }
    let settings = fold.state.repository_settings.get(&name).cloned().unwrap_or_default();
    let access = writer.host.storage.configured_access(&location, &settings, (key.unwrap_or_default(), secret));
    check_key(&access).await?;
    let command = BackupCommand::RepositoryChange { name: name.clone(), change }.into();
    if writer.dry_run {
        return writer.write(command).await;
    }
    let append_only = if has_secret { is_append_only(&access).await? } else { settings.append_only };
    if append_only != settings.append_only {
        let settings = RepositorySettings { append_only, ..settings };
        writer
            .write_part("settings", BackupCommand::RepositoryConfigure { name: name.clone(), settings }.into())
            .await?;
    }
    let response = writer.write(command).await?;
    // Other sites can enter a new key first, and so never lose access.
    if has_key && !append_only && fold.state.repositories.get(&name).is_some_and(|it| it.runs_maintenance) {
        worker::call(&access, Operation::RetireKeys).await?;
    }
    Ok(response)
}

/// A new proxy is stored only if it works.
pub async fn configure(
    writer: &Writer,
    repository: &str,
    mut settings: RepositorySettings,
) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let (name, location) = writer.resolve(|state| location_of(state, repository)).await?;
    settings.proxy = settings.proxy.as_deref().map(parse_proxy_url).transpose()?;
    if let Some(job) = &mut settings.copy {
        job.source = names::to_nfc(&job.source);
        job.zone = schedules::zone_name(Some(job.zone.clone()).filter(|zone| !zone.is_empty()))?;
    }
    let current_proxy =
        writer.host.member.current_fold().state.repository_settings.get(&name).and_then(|it| it.proxy.clone());
    if settings.proxy != current_proxy && matches!(location, RepositoryLocation::S3 { .. }) {
        let secrets = worker::repository_secrets(&writer.host, &name).await?;
        check_key(&writer.host.storage.configured_access(&location, &settings, secrets)).await?;
    }
    writer.write(BackupCommand::RepositoryConfigure { name, settings }.into()).await
}

/// The former key keeps working until the new one is confirmed, so that the site is never without a saved key.
pub async fn rotate_key(writer: &Writer, repository: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let ((name, access), key) = (worker::open(&writer.host, repository).await?, new_key());
    let command = BackupCommand::RepositoryKeyReplace {
        key: encrypt_secret(writer, REPOSITORY_KEY, &name, key.clone()).await?,
        name,
    };
    if !writer.dry_run {
        writer.host.member.dry_run_command(writer.actor(), command.clone().into()).await?;
        worker::call(&access, Operation::AddKey { key: Secret(key) }).await?;
    }
    writer.write(command.into()).await
}

fn location_of(state: &State, text: &str) -> Result<(String, RepositoryLocation), Rejection> {
    let name = names::to_nfc(text);
    let missing = || find::not_found(EntityKind::Repository, text);
    let location = state.repositories.get(&name).ok_or_else(missing)?.location.clone();
    Ok((name, location))
}

pub async fn remove(writer: &Writer, repository: &str) -> Result<WriteResponse, Problem> {
    writer.write(BackupCommand::RepositoryRemove { name: names::to_nfc(repository) }.into()).await
}

/// The key is shown only until it is confirmed, so that a stolen admin token cannot get one without an event in the log.
pub async fn show_recovery_key(requester: &Requester, repository: &str) -> Result<RecoveryKey, Problem> {
    requester.caller.require(Right::Administer)?;
    crate::operations::access::deny_on_witness(&requester.host)?;
    let fold = requester.host.member.read_linearizable().await?;
    let name = find_repository(&fold.state, repository)?;
    let repository = RepositoryView::of(&fold.state, &name).filter(|view| !view.key_confirmed).ok_or_else(|| {
        let message = format!("the recovery key of repository {name} is confirmed, and is no longer shown");
        Problem::new(Code::Forbidden, message)
            .action(format!("if you have lost it, run `quorate backup repository rotate-key {name}`"))
    })?;
    let (key, _) = worker::repository_secrets(&requester.host, &name).await?;
    Ok(RecoveryKey { site: requester.host.member.site(), repository, key: SecretText::new(key) })
}
