//! `quorate user ...`, `directory ...`.

use std::fs::File;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hostd_api::read::List;
use hostd_api::users::{DirectoryBody, UserDetails, UserPatch, UserTokenCreate};
use hostd_api::users::{DirectoryDetails, DirectoryUserReport};
use hostd_api::write::WriteResponse;
use statemachine::state::{Account, Directory, DirectoryProtocol, LdapDirectory, LdapFilters, OidcProvider};

use super::Context;
use crate::args::{DirectoryArgs, DirectoryCommand, UserArgs, UserCommand};
use crate::exit::Failure;
use crate::wait::format_duration;
use crate::{output, password};

/// The first bytes of a DER certificate, which Windows exports: a SEQUENCE with a two-byte length.
const DER: [u8; 2] = [0x30, 0x82];

pub(crate) async fn user(context: &Context, command: UserCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    match command {
        UserCommand::Show { name } => super::listed::show::<UserDetails>(context, &name).await,
        UserCommand::List => output::show(*format, &client.get::<List<UserDetails>>(&["v1", "users"], &()).await?),
        UserCommand::Create(args) => {
            let (user, patch) = user_patch(args)?;
            let result: WriteResponse = client.post(&["v1", "users", user.as_str()], &patch).await?;
            output::done(*format, &result, &format!("user {user} created (seq {})", result.seq))
        }
        UserCommand::Set(args) => {
            let (user, patch) = user_patch(args)?;
            let before: List<UserDetails> = client.get(&["v1", "users"], &()).await?;
            let result = client.user_set(&user, &patch).await?;
            let known: Vec<Account> = before.items.into_iter().map(|details| details.user.name).collect();
            let Some(created) = Account::user(&user).ok().filter(|name| !known.contains(name)) else {
                return output::done(*format, &result, &format!("user {user} updated (seq {})", result.seq));
            };
            if let Some(similar) = most_similar(&created, &known) {
                output::warn(&format!(
                    "user {created} did not exist; if you meant {similar}, run `quorate user delete {}`",
                    created.shell_quoted()
                ));
            }
            output::done(*format, &result, &format!("user {created} created (seq {})", result.seq))
        }
        UserCommand::Token { user, ttl, note } => {
            let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            let created = client.user_token_create(&user, &UserTokenCreate { ttl_ms, note }).await?;
            let advice = format!(
                "token {} acts as {user} for {}; keep it in a file for --token-file",
                created.id,
                format_duration(ttl)
            );
            output::advise(*format, &advice);
            output::show(*format, &created)
        }
        UserCommand::Totp(command) => super::totp::run(context, command).await,
        UserCommand::Delete { user } => {
            let result = client.user_remove(&user).await?;
            output::done(*format, &result, &format!("user {user} deleted (seq {})", result.seq))
        }
    }
}

/// The existing user whose name is at most two typing errors away, in any directory.
fn most_similar<'a>(name: &Account, known: &'a [Account]) -> Option<&'a Account> {
    let max_distance = if name.name().chars().count() > 4 { 2 } else { 1 };
    let distances = known.iter().map(|other| (strsim::damerau_levenshtein(name.name(), other.name()), other));
    distances.filter(|(distance, _)| *distance <= max_distance).min().map(|(_, other)| other)
}

/// The user's name and the request body. Prompts for the password if `--password` is given.
fn user_patch(args: UserArgs) -> Result<(String, UserPatch), Failure> {
    let UserArgs { user, full_name, group, password: prompt, password_file, enabled } = args;
    let password =
        password_file.as_deref().map(password::read).or_else(|| prompt.then(password::prompt_new)).transpose()?;
    let groups = group.map(|groups| groups.into_iter().filter(|name| !name.trim().is_empty()).collect());
    let disabled = enabled.map(|enabled| !enabled);
    Ok((user, UserPatch { full_name, groups, disabled, password }))
}

pub(crate) async fn directory(context: &Context, command: DirectoryCommand) -> Result<(), Failure> {
    match command {
        DirectoryCommand::Show { name } => super::listed::show::<DirectoryDetails>(context, &name).await,
        DirectoryCommand::List => {
            let list: List<DirectoryDetails> = context.client.get(&["v1", "directories"], &()).await?;
            output::show(context.format, &list)?;
            for group in list.items.iter().flat_map(|details| &details.case_insensitive_groups) {
                let advice = format!(
                    "group {group} matches in upper and lower case, because its roles predate feature level 12; revoke \
                     them all, then grant them with the provider's spelling"
                );
                output::advise(context.format, &advice);
            }
            Ok(())
        }
        DirectoryCommand::SetFilters { name, user_filter, group_filter, .. } => {
            let filters = LdapFilters { user_filter, group_filter };
            let result: WriteResponse =
                context.client.put(&["v1", "directories", name.as_str(), "filters"], &filters).await?;
            output::done(context.format, &result, &format!("filters of directory {name} updated (seq {})", result.seq))
        }
        DirectoryCommand::Test { user } => {
            let Some((name, directory)) = user.rsplit_once('@').filter(|(name, _)| !name.is_empty()) else {
                return Err(Failure::Usage(format!("cannot test user {user}: write the name as NAME@DIRECTORY")));
            };
            let report: DirectoryUserReport =
                context.client.get(&["v1", "directories", directory, "users", name], &()).await?;
            output::show(context.format, &report)
        }
        DirectoryCommand::SetLdap { common, url: urls, base_dn, group_base_dn, bind_dn, user_attribute } => {
            let directory = LdapDirectory { urls, base_dn, group_base_dn, bind_dn, user_attribute };
            set(context, common, DirectoryProtocol::Ldap(directory)).await
        }
        DirectoryCommand::SetOidc { common, issuer, client_id, scopes, user_claim, groups_claim } => {
            let provider = OidcProvider {
                issuer,
                client_id,
                scopes,
                user_claim,
                groups_claim,
                authorization_endpoint: String::new(),
            };
            set(context, common, DirectoryProtocol::Oidc(provider)).await?;
            let advice = "at the provider, allow the redirect URI https://ADDRESS:7443/signed-in for each portal address that \
                 users open";
            output::advise(context.format, advice);
            Ok(())
        }
        DirectoryCommand::Delete { name } => {
            let result = context.client.directory_remove(&name).await?;
            output::done(context.format, &result, &format!("directory {name} deleted (seq {})", result.seq))
        }
    }
}

async fn set(context: &Context, args: DirectoryArgs, protocol: DirectoryProtocol) -> Result<(), Failure> {
    let DirectoryArgs { name, secret_file, ca_file } = args;
    let secret = secret_file.as_deref().map(password::read).transpose()?;
    let ca = ca_file.as_deref().map(certificates).transpose()?.unwrap_or_default();
    let result = context.client.directory_set(&name, &DirectoryBody { protocol, ca, secret }).await?;
    let next = format!("its users need a role to sign in: `quorate role grant viewer --group NAME@{name}`");
    output::done(context.format, &result, &format!("directory {name} tested and saved (seq {}); {next}", result.seq))
}

/// Reads PEM or DER certificates and returns them as PEM.
fn certificates(path: &Path) -> Result<String, Failure> {
    let failed = |why: String| Failure::Local(format!("cannot read certificates from {}: {why}", path.display()));
    let bytes = File::open(path).and_then(|file| textfile::read(file, Directory::MAX_BYTES));
    let bytes = bytes.map_err(|error| failed(error.to_string()))?;
    if bytes.starts_with(&DER) {
        return Ok(format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(bytes)));
    }
    let text = textfile::decode(&bytes).map_err(|error| failed(error.to_string()))?;
    if text.is_empty() { Err(failed("it is empty".to_owned())) } else { Ok(text) }
}
