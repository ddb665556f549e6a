//! `quorate backup repository ...`.

use std::fs::File;
use std::io;
use std::path::Path;

use hostd_api::SecretText;
use hostd_api::backup::{NfsBody, RecoveryKey, RepositoryAdd, RepositoryPatch, RepositoryView, S3Body, S3Credentials};
use hostd_api::read::List;
use hostd_api::vm::EmptyBody;

use super::job::confirm;
use super::{Context, backup};
use crate::args::{LocationArgs, RepositoryArgs, RepositoryCommand, S3CredentialArgs};
use crate::exit::Failure;
use crate::{output, password};

const FILE_MAX_BYTES: usize = 32 << 10;

pub async fn list(context: &Context) -> Result<List<RepositoryView>, Failure> {
    Ok(context.client.get(&["v1", "repositories"], &()).await?)
}

pub async fn run(context: &Context, command: RepositoryCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        RepositoryCommand::Show { name } => super::listed::show::<RepositoryView>(context, &name).await,
        RepositoryCommand::List => output::show(context.format, &list(context).await?),
        RepositoryCommand::Create(args) => add(context, args, None).await,
        RepositoryCommand::Import { repository, key_file } => {
            add(context, repository, Some(read_or_prompt_key(key_file.as_deref())?)).await
        }
        RepositoryCommand::Key { repository } => print_sheet(context, &repository).await,
        RepositoryCommand::Confirm { repository, key_file } => {
            let body = RepositoryPatch { key: Some(read_or_prompt_key(key_file.as_deref())?), ..Default::default() };
            let response = client.patch(&["v1", "repositories", &repository], &body).await?;
            confirm(context, &response, &format!("the recovery key opens repository {repository}, and is confirmed"))
        }
        RepositoryCommand::Set { repository, credentials, maintenance, site_backup } => {
            let body =
                RepositoryPatch { key: None, credentials: read_credentials(credentials)?, maintenance, site_backup };
            let response = client.patch(&["v1", "repositories", &repository], &body).await?;
            if maintenance == Some(true) {
                output::warn(
                    "warning: turn its maintenance off on every other site, because two prunes can destroy backups",
                );
            }
            confirm(context, &response, &format!("repository {repository} updated"))
        }
        RepositoryCommand::Verify { repository, follow } => {
            let response = client.post(&["v1", "repositories", &repository, "verify"], &EmptyBody {}).await?;
            backup::finish(context, &response, follow).await
        }
        RepositoryCommand::Prune { repository, follow } => {
            let response = client.post(&["v1", "repositories", &repository, "prune"], &EmptyBody {}).await?;
            let advice =
                "unused data is freed by a prune one to three days later, because a running backup may need it";
            output::advise(context.format, advice);
            backup::finish(context, &response, follow).await
        }
        RepositoryCommand::Delete { repository } => {
            let response = client.delete(&["v1", "repositories", &repository]).await?;
            confirm(context, &response, &format!("repository {repository} removed from the site; its data stays"))
        }
    }
}

/// Returns a request without a name and a key.
pub fn read_location(args: LocationArgs) -> Result<RepositoryAdd, Failure> {
    let LocationArgs { directory, nfs, nfs_version, s3, credentials, region, s3_ca_file } = args;
    let ca = s3_ca_file.map(|path| read_text("CA certificate", &path)).transpose()?;
    let s3 = s3.zip(read_credentials(credentials)?).map(|(url, credentials)| S3Body { url, region, credentials, ca });
    let nfs = nfs.map(|export| NfsBody { export, version: nfs_version });
    Ok(RepositoryAdd { directory, nfs, s3, ..RepositoryAdd::default() })
}

async fn add(context: &Context, args: RepositoryArgs, key: Option<SecretText>) -> Result<(), Failure> {
    let name = args.name;
    let body = RepositoryAdd { name: name.clone(), key, ..read_location(args.location)? };
    let response = context.client.post(&["v1", "repositories"], &body).await?;
    if body.key.is_none() {
        output::advise(context.format, &format!("repository {name} created"));
        return print_sheet(context, &name).await;
    }
    let advice = format!(
        "if no other site maintains the repository, run `quorate backup repository set {name} --maintenance true`, \
         so that this one verifies and prunes it"
    );
    confirm(context, &response, &format!("repository {name} imported"))
        .inspect(|()| output::advise(context.format, &advice))
}

async fn print_sheet(context: &Context, name: &str) -> Result<(), Failure> {
    let sheet: RecoveryKey = context.client.get(&["v1", "repositories", name, "key"], &()).await?;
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

fn read_text(what: &str, path: &Path) -> Result<String, Failure> {
    let failed = |why: String| Failure::Local(format!("cannot read the {what} from {}: {why}", path.display()));
    let bytes = match path == Path::new("-") {
        true => textfile::read(io::stdin().lock(), FILE_MAX_BYTES),
        false => File::open(path).and_then(|file| textfile::read(file, FILE_MAX_BYTES)),
    };
    let bytes = bytes.map_err(|error| failed(error.to_string()))?;
    textfile::decode(&bytes).and_then(textfile::Text::whole).map_err(|error| failed(error.to_string()))
}

pub fn read_or_prompt_key(file: Option<&Path>) -> Result<SecretText, Failure> {
    let Some(path) = file else {
        return password::prompt_secret("Recovery key", "the prompt for the key needs a terminal; use --key-file");
    };
    key_in(&read_text("recovery key", path)?).map(SecretText::new).ok_or_else(|| {
        Failure::Local(format!("{} has neither a line `{} ...` nor the key alone", path.display(), output::KEY_LABEL))
    })
}

/// The key in a recovery sheet, in its JSON form, or alone.
fn key_in(text: &str) -> Option<String> {
    if let Ok(sheet) = serde_json::from_str::<RecoveryKey>(text) {
        return Some(sheet.key.expose().to_owned());
    }
    let lines: Vec<_> = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty()).collect();
    let labeled = lines.iter().find_map(|line| line.strip_prefix(output::KEY_LABEL));
    labeled.or(if let [only] = lines[..] { Some(only) } else { None }).map(|key| key.trim().to_owned())
}
