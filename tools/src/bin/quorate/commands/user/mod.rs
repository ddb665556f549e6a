//! `quorate user ...`.

mod totp;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hostd_api::read::List;
use hostd_api::routes;
use hostd_api::users::{UserDetails, UserPatch, UserTokenCreate, UserView};
use hostd_client::duration::parse_duration;
use statemachine::state::Account;

use self::totp::TotpCommand;
use super::Context;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Table, Tabular, or_dash};
use crate::password;
use crate::wait::format_duration;

const SHORT_NAME_MAX_CHARS: usize = 4;

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// List local users, and directory users who have signed in
    #[command(after_help = "Example:\n  quorate user list")]
    List,
    /// Show a user
    #[command(after_help = "Example:\n  quorate user show alice")]
    Show { name: String },
    /// Create a user; fails if the name exists
    #[command(after_help = "Example:\n  quorate user create alice --password --full-name 'Alice Kim' --group ops")]
    Create(UserArgs),
    /// Create or update a user
    ///
    /// When it creates a user, it warns if an existing user has a similar name. For an unknown user who has no role, it
    /// exits with 3 if it would only disable or enable the user, or if it sets no password and a name without
    /// @DIRECTORY exists in a directory.
    #[command(after_help = "Examples:
  quorate user set alice --password --full-name 'Alice Kim' --group ops
  quorate user set bob@corp --enabled false")]
    Set(UserArgs),
    /// Create an API token for a user and print it; it is shown only once
    ///
    /// The token has the roles that the user has at the time of each request.
    #[command(after_help = "Example:\n  quorate user token alice --ttl 30d > alice.token")]
    Token {
        user: String,
        /// Token lifetime: 90m, 3h, 30d
        #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = parse_duration)]
        ttl: Duration,
        /// Description of the token
        #[arg(long = "description", value_name = "TEXT", default_value = "")]
        note: String,
    },
    /// Manage two-factor authentication with an authenticator app (TOTP)
    #[command(subcommand)]
    Totp(TotpCommand),
    /// Delete a user with their roles and tokens
    #[command(after_help = "Example:\n  quorate user delete alice")]
    Delete { user: String },
}

#[derive(Debug, Args)]
pub(crate) struct UserArgs {
    /// NAME, or NAME@DIRECTORY
    pub user: String,
    /// Display name
    #[arg(long, value_name = "TEXT")]
    pub full_name: Option<String>,
    /// Local groups, replacing the current ones; '' for none
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub group: Option<Vec<String>>,
    /// Prompt for a new password
    ///
    /// A password has at least 12 characters. Setting one signs out the user's browsers.
    #[arg(long, conflicts_with = "password_file")]
    pub password: bool,
    /// Read the password from the first line of a file; - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Allow the user to sign in; `false` also ends their sessions and tokens
    #[arg(long)]
    pub enabled: Option<bool>,
}

pub(crate) async fn run(context: &Context, command: UserCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    match command {
        UserCommand::Show { name } => listed::show::<UserDetails>(context, &name).await,
        UserCommand::List => {
            output::show(*format, &client.call(routes::users().decode_as::<List<UserDetails>>()).await?)
        }
        UserCommand::Create(args) => {
            let (user, patch) = user_patch(args)?;
            let result = client.call(routes::users_add(user.as_str(), &patch)).await?;
            output::print_result(*format, &result, &format!("user {user} created (seq {})", result.seq))
        }
        UserCommand::Set(args) => {
            let (user, patch) = user_patch(args)?;
            let users = client.call(routes::users().decode_as::<List<UserDetails>>()).await?;
            let result = client.call(routes::users_set(&user, &patch)).await?;
            let existing_accounts: Vec<Account> = users.items.into_iter().map(|details| details.user.name).collect();
            let Some(created) = Account::user(&user).ok().filter(|name| !existing_accounts.contains(name)) else {
                // Without options this is no error, because scripts use it to create a missing user.
                let outcome = if patch == UserPatch::default() { "exists, and is unchanged" } else { "updated" };
                return output::print_result(*format, &result, &format!("user {user} {outcome} (seq {})", result.seq));
            };
            if let Some(similar) = most_similar(&created, &existing_accounts) {
                output::warn(&format!(
                    "user {created} did not exist; if you meant {similar}, run `quorate user delete {}`",
                    created.shell_quoted()
                ));
            }
            output::print_result(*format, &result, &format!("user {created} created (seq {})", result.seq))
        }
        UserCommand::Token { user, ttl, note } => {
            let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            let created = client.call(routes::users_tokens_create(&user, &UserTokenCreate { ttl_ms, note })).await?;
            let advice = format!(
                "token {} acts as {user} for {}; keep it in a file for --token-file",
                created.id,
                format_duration(ttl)
            );
            output::advise(*format, &advice);
            output::show(*format, &created)
        }
        UserCommand::Totp(command) => totp::run(context, command).await,
        UserCommand::Delete { user } => {
            let result = client.call(routes::users_remove(&user)).await?;
            output::print_result(*format, &result, &format!("user {user} deleted (seq {})", result.seq))
        }
    }
}

/// The existing user whose name is at most two typing errors away, in any directory.
fn most_similar<'a>(name: &Account, existing_accounts: &'a [Account]) -> Option<&'a Account> {
    let max_distance = if name.name().chars().count() > SHORT_NAME_MAX_CHARS { 2 } else { 1 };
    let distances =
        existing_accounts.iter().map(|other| (strsim::damerau_levenshtein(name.name(), other.name()), other));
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

impl Tabular for List<UserDetails> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "FULL NAME", "SIGN-IN", "GROUPS"]);
        for UserDetails { user, renamed_to, has_totp } in &self.items {
            let sign_in_method = match user {
                UserView { disabled: true, .. } => "disabled",
                _ if *has_totp => "by password and code",
                UserView { has_password: true, .. } => "by password",
                _ if user.name.is_local() => "by token",
                _ => "by directory",
            };
            let groups = user.groups.iter().map(Account::as_str).collect::<Vec<_>>().join(", ");
            let non_empty = |text: &str| or_dash(Some(text).filter(|text| !text.is_empty()));
            let name = match renamed_to {
                Some(current) => format!("{} (now {current})", user.name),
                None => user.name.to_string(),
            };
            table.row(vec![name, non_empty(&user.full_name), sign_in_method.to_owned(), non_empty(&groups)]);
        }
        table.sorted()
    }
}
