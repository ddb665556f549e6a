//! `quorate backup repository ...`.

pub(crate) mod args;
pub(crate) mod direct;

use std::path::Path;

use hostd_api::SecretText;
use hostd_api::backup::{
    NfsBody, RecoveryKey, RepositoryAddRequest, RepositoryAddResponse, RepositoryPatch, RepositorySettingsView,
    RepositoryView, S3Body, S3Credentials,
};
use hostd_api::display::printable;
use hostd_api::read::List;
use hostd_api::routes;
use statemachine::backup::{CopyJob, RepositorySettings};

use self::args::{LocationArgs, RepositoryArgs, RepositoryCommand, RepositorySettingsArgs, S3CredentialArgs};
use super::tables::KEY_LABEL;
use crate::args::ClearableValue;
use crate::commands::Context;
use crate::commands::job::print_success;
use crate::common::listed;
use crate::exit::Failure;
use crate::{output, password};

const FILE_MAX_BYTES: usize = 32 << 10;

pub(crate) async fn list(context: &Context) -> Result<List<RepositoryView>, Failure> {
    Ok(context.client.call(routes::repositories_list()).await?)
}

pub(crate) async fn run(context: &Context, command: RepositoryCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        RepositoryCommand::Show { name } => listed::show::<RepositoryView>(context, &name).await,
        RepositoryCommand::List => output::show(context.format, &list(context).await?),
        RepositoryCommand::Create(args) => add(context, args, None).await,
        RepositoryCommand::Import { repository, key_file } => {
            add(context, repository, Some(read_or_prompt_key(key_file.as_deref())?)).await
        }
        RepositoryCommand::Key { repository } => print_recovery_sheet(context, &repository).await,
        RepositoryCommand::Confirm { repository, key_file } => {
            let body = RepositoryPatch { key: Some(read_or_prompt_key(key_file.as_deref())?), ..Default::default() };
            let response = client.call(routes::repositories_change(&repository, &body)).await?;
            print_success(
                context,
                &response,
                &format!("the recovery key opens repository {repository}, and is confirmed"),
            )
        }
        RepositoryCommand::RotateKey { repository } => {
            client.call(routes::repositories_rotate_key(&repository)).await?;
            output::advise(context.format, "the former key works until the new one is confirmed");
            print_recovery_sheet(context, &repository).await
        }
        RepositoryCommand::Set { repository, credentials, maintenance, site_backup, settings } => {
            let body =
                RepositoryPatch { key: None, credentials: read_credentials(credentials)?, maintenance, site_backup };
            set(context, &repository, body, settings).await
        }
        RepositoryCommand::Settings => output::show(context.format, &list_settings(context).await?),
        RepositoryCommand::Copy { repository } => {
            let response = client.call(routes::repositories_copy(&repository)).await?;
            super::wait_and_report_copy(context, &response, &repository).await
        }
        RepositoryCommand::RebuildLedger { repository } => {
            let response = client.call(routes::repositories_rebuild_ledger(&repository)).await?;
            super::wait_and_report_message(context, &response, Some(&format!("the ledger of {repository} is rebuilt")))
                .await
        }
        RepositoryCommand::Maintain(_) | RepositoryCommand::Undelete { .. } => {
            Err(Failure::Usage("this command uses no site; run it without --at".to_owned()))
        }
        RepositoryCommand::Verify { repository } => {
            let response = client.call(routes::repositories_verify(&repository)).await?;
            super::wait_and_report(context, &response).await
        }
        RepositoryCommand::Prune { repository } => {
            let response = client.call(routes::repositories_prune(&repository)).await?;
            let advice =
                "unused data is freed by a prune one to three days later, because a running backup may need it";
            output::advise(context.format, advice);
            super::wait_and_report(context, &response).await
        }
        RepositoryCommand::Delete { repository } => {
            let response = client.call(routes::repositories_remove(&repository)).await?;
            print_success(context, &response, &format!("repository {repository} removed from the site; its data stays"))
        }
    }
}

pub(crate) async fn list_settings(context: &Context) -> Result<List<RepositorySettingsView>, Failure> {
    Ok(context.client.call(routes::repository_settings_list_settings()).await?)
}

/// The settings come first, because the new credentials may work only through a new proxy.
async fn set(
    context: &Context,
    name: &str,
    body: RepositoryPatch,
    args: RepositorySettingsArgs,
) -> Result<(), Failure> {
    let (client, message) = (&context.client, format!("repository {name} updated"));
    if args != RepositorySettingsArgs::default() {
        let current = listed::find::<RepositorySettingsView>(context, name).await?.item;
        let settings = changed_settings(current.settings, args)?;
        let response = client.call(routes::repositories_settings_configure(name, &settings)).await?;
        if body == RepositoryPatch::default() {
            return print_success(context, &response, &message);
        }
    }
    let response = client.call(routes::repositories_change(name, &body)).await?;
    if body.maintenance == Some(true) {
        output::warn("warning: turn its maintenance off on every other site, because two prunes can destroy backups");
    }
    if body.credentials.is_some() {
        warn_if_append_only(context, name).await;
    }
    print_success(context, &response, &message)
}

fn changed_settings(current: RepositorySettings, args: RepositorySettingsArgs) -> Result<RepositorySettings, Failure> {
    let override_text =
        |option: Option<String>, current| option.map_or(current, |text| Some(text).filter(|text| text != "none"));
    let (job, usage) = (current.copy, |why: &str| Failure::Usage(why.to_owned()));
    let copy = match override_text(args.copy_from, job.as_ref().map(|job| job.source.clone())) {
        None if args.copy_keep.is_some() || args.copy_zone.is_some() => {
            return Err(usage("the repository has no copy job; add --copy-from SOURCE"));
        }
        None => None,
        Some(source) => {
            let keep = args.copy_keep.or(job.as_ref().map(|job| job.keep));
            let keep = keep.ok_or_else(|| usage("a copy job needs a retention; add --copy-keep COUNTS"))?;
            Some(CopyJob { source, keep, zone: args.copy_zone.or(job.map(|job| job.zone)).unwrap_or_default() })
        }
    };
    Ok(RepositorySettings {
        append_only: args.append_only.unwrap_or(current.append_only),
        bandwidth_mib_per_s: ClearableValue::merge(args.bandwidth, current.bandwidth_mib_per_s),
        proxy: override_text(args.proxy, current.proxy),
        copy,
    })
}

/// Returns whether it is.
async fn warn_if_append_only(context: &Context, name: &str) -> bool {
    let settings = listed::find::<RepositorySettingsView>(context, name).await;
    let is_append_only = settings.is_ok_and(|it| it.item.settings.append_only);
    if is_append_only {
        output::warn(
            "warning: these credentials cannot delete, so run `quorate backup repository maintain` daily on a machine \
             outside the site",
        );
    }
    is_append_only
}

/// Returns a request without a name and a key.
pub(crate) fn read_location(args: LocationArgs) -> Result<RepositoryAddRequest, Failure> {
    let LocationArgs { directory, nfs, nfs_version, s3, credentials, region, s3_ca_file, proxy } = args;
    let ca = s3_ca_file.as_deref().map(read_ca).transpose()?;
    let s3 = s3.zip(read_credentials(credentials)?).map(|(url, credentials)| S3Body { url, region, credentials, ca });
    let nfs = nfs.map(|export| NfsBody { export, version: nfs_version });
    Ok(RepositoryAddRequest { directory, nfs, s3, proxy, ..RepositoryAddRequest::default() })
}

async fn add(context: &Context, args: RepositoryArgs, key: Option<SecretText>) -> Result<(), Failure> {
    let (name, mut body) = (args.name, read_location(args.location)?);
    (body.name, body.key) = (name.clone(), key);
    let RepositoryAddResponse { write, warnings } =
        context.client.call(routes::repositories_add(&body).decode_as()).await?;
    warnings.iter().for_each(|warning| output::warn(&printable(&format!("warning: {warning}"))));
    let is_append_only = body.s3.is_some() && warn_if_append_only(context, &name).await;
    if body.key.is_none() {
        output::advise(context.format, &format!("repository {name} created"));
        return print_recovery_sheet(context, &name).await;
    }
    let advice = format!(
        "if no other site maintains the repository, run `quorate backup repository set {name} --maintenance true`, \
         so that this one verifies and prunes it"
    );
    print_success(context, &write, &format!("repository {name} imported"))?;
    if !is_append_only {
        output::advise(context.format, &advice);
    }
    Ok(())
}

async fn print_recovery_sheet(context: &Context, name: &str) -> Result<(), Failure> {
    let sheet = context.client.call(routes::repositories_key(name)).await?;
    output::show(context.format, &sheet)?;
    let advice = format!("save this sheet outside the site, then run `quorate backup repository confirm {name}`");
    output::advise(context.format, &advice);
    Ok(())
}

fn read_credentials(args: S3CredentialArgs) -> Result<Option<S3Credentials>, Failure> {
    let read = |(access_key_id, path): (String, std::path::PathBuf)| {
        password::read(&path).map(|secret_access_key| S3Credentials { access_key_id, secret_access_key })
    };
    args.access_key_id.zip(args.secret_key_file).map(read).transpose()
}

fn read_text(description: &str, path: &Path) -> Result<String, Failure> {
    textfile::read_text_file_or_stdin(path, FILE_MAX_BYTES)
        .map_err(|error| Failure::Local(format!("cannot read the {description} from {}: {error}", path.display())))
}

/// An empty CA in a request selects the CAs of each host, which the user meant to replace.
fn read_ca(path: &Path) -> Result<String, Failure> {
    let text = read_text("CA certificate", path)?;
    if text.trim().is_empty() {
        return Err(Failure::Local(format!(
            "the CA file {} is empty; export the certificate again, or omit --s3-ca-file to use the CAs of each host",
            path.display()
        )));
    }
    Ok(text)
}

pub(crate) fn read_or_prompt_key(file: Option<&Path>) -> Result<SecretText, Failure> {
    let Some(path) = file else {
        return password::prompt_secret("Recovery key", "the prompt for the key needs a terminal; use --key-file");
    };
    extract_key(&read_text("recovery key", path)?).map(SecretText::new).ok_or_else(|| {
        Failure::Local(format!("{} has neither a line `{} ...` nor the key alone", path.display(), KEY_LABEL))
    })
}

/// The key in a recovery sheet, in its JSON form, or alone.
fn extract_key(text: &str) -> Option<String> {
    if let Ok(sheet) = serde_json::from_str::<RecoveryKey>(text) {
        return Some(sheet.key.expose().to_owned());
    }
    let lines: Vec<_> = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty()).collect();
    let labeled = lines.iter().find_map(|line| line.strip_prefix(KEY_LABEL));
    labeled.or(if let [only] = lines[..] { Some(only) } else { None }).map(|key| key.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_ca_file_is_rejected() {
        let error = read_ca(Path::new("/dev/null")).unwrap_err().to_string();
        assert!(error.contains("/dev/null is empty"), "{error}");
    }
}
