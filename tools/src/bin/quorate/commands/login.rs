//! `quorate login`, `logout` and `context ...`, and the choice of the context for other commands.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Subcommand};
use hostd_api::credentials::SignInBody;
use hostd_api::problem::Code;
use hostd_api::routes;
use hostd_api::{ApiToken, SecretText};
use hostd_client::client::{Client, ClientError, Options};
use hostd_client::connection::Connection;
use serde::Serialize;
use statemachine::state::Account;

use super::Context;
use crate::args::{Cli, Command, Format};
use crate::commands::host::args::HostCommand;
use crate::commands::site::args::SiteCommand;
use crate::contexts::{Contexts, LOCAL};
use crate::exit::Failure;
use crate::output::{self, Show, Table};
use crate::password;

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// Name of the context
    #[arg(default_value = "default")]
    pub name: String,
    /// Log in for 12 hours with the password of this user: NAME, or NAME@DIRECTORY
    #[arg(long)]
    pub user: Option<String>,
    #[command(flatten)]
    pub credentials: CredentialArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CredentialArgs {
    /// Read the password from the first line of a file instead of prompting; - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Code from the authenticator app, or a recovery code, instead of prompting
    #[arg(long)]
    pub code: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// List the contexts that `quorate login` has saved
    #[command(after_help = "Example:\n  quorate context list")]
    List,
    /// Send later commands to this context; `local` is this host's hostd
    #[command(after_help = "Example:\n  quorate context use berlin")]
    Use { name: String },
    /// Delete a context from this machine; its token stays valid
    #[command(after_help = "Example:\n  quorate context delete berlin")]
    Delete { name: String },
}

/// The same limit as in the client.
const FILE_MAX_BYTES: usize = 1 << 20;

/// Longer than hostd's timeout for a directory.
pub(crate) const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(45);

/// Replaces the connection options with those of a saved context, and returns its name. `--server` and `--socket` take
/// precedence over the current context, but conflict with `--context`, so that no command reaches the wrong site.
pub(crate) fn apply_context(cli: &mut Cli, matches: &ArgMatches) -> Result<Option<String>, Failure> {
    let is_on_command_line = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    let has_socket = matches.value_source("socket").is_some_and(|source| source != ValueSource::DefaultValue);
    let is_explicit = has_socket || !cli.connection.server.is_empty();
    let name = match &cli.context {
        Some(name) if name == LOCAL && cli.connection.server.is_empty() => return Ok(None),
        Some(_) if is_explicit => {
            let why = "--context conflicts with --server and --socket, also as QUORATE_CONTEXT, QUORATE_SERVER and \
                       QUORATE_SOCKET; specify only one";
            return Err(Failure::Usage(why.to_owned()));
        }
        Some(_) if is_local_only_command(&cli.command) && is_on_command_line("context") => {
            return Err(Failure::Usage("this command acts on this host; run it there, without --context".to_owned()));
        }
        _ if is_explicit || is_local_only_command(&cli.command) => return Ok(None),
        Some(name) => name.clone(),
        None => Contexts::for_current_user().map_or_else(|| Ok(LOCAL.to_owned()), |contexts| contexts.current())?,
    };
    if name == LOCAL {
        return Ok(None);
    }
    let saved_connection = Contexts::required()?.connection(&name)?;
    let Connection { ca, token_file, .. } = cli.connection.clone();
    // A leftover environment variable would send the token of one site to another.
    let (ca, token_file) =
        (ca.filter(|_| is_on_command_line("ca")), token_file.filter(|_| is_on_command_line("token_file")));
    cli.connection = Connection {
        ca: ca.or(saved_connection.ca),
        token_file: token_file.or(saved_connection.token_file),
        ..saved_connection
    };
    Ok(Some(name))
}

pub(crate) fn is_local_only_command(command: &Command) -> bool {
    use Command::{Host, Init, Join, Leave, Site};
    matches!(command, Init(_) | Join(_) | Leave | Site(SiteCommand::Recover { .. }))
        || matches!(
            command,
            Host(HostCommand::AddStep | HostCommand::Check(_) | HostCommand::Drain | HostCommand::Store(_))
        )
}

pub(crate) async fn login(format: Format, connection: Connection, args: &LoginArgs) -> Result<(), Failure> {
    let (contexts, LoginArgs { name, user, credentials }) = (Contexts::required()?, args);
    contexts.check_name(name)?;
    let Some(ca_file) = connection.ca_file().filter(|_| !connection.server.is_empty()) else {
        let why = "`login` needs --server URL, and --ca with a copy of /var/lib/quorate/identity/ca.pem from a host";
        return Err(Failure::Usage(why.to_owned()));
    };
    let token = match (user, &connection.token_file) {
        (Some(_), Some(_)) => {
            let why = "--user conflicts with --token-file, also as QUORATE_TOKEN_FILE; specify only one";
            return Err(Failure::Usage(why.to_owned()));
        }
        (Some(user), None) => {
            sign_in_with_password(&Client::anonymous(&connection.server, &ca_file)?, user, credentials).await?
        }
        (None, _) if credentials.password_file.is_some() || credentials.code.is_some() => {
            return Err(Failure::Usage("--password-file and --code need --user".to_owned()));
        }
        (None, Some(path)) => {
            // The client validates both files, and its errors name them.
            let (urls, token_file) = (connection.server.clone(), path.clone());
            if path.is_file() && ca_file.is_file() {
                Client::new(&Options::Servers { urls, ca_file, token_file })?;
            }
            SecretText::new(read(path)?)
        }
        (None, None) => password::prompt_token()?,
    };
    let token =
        ApiToken::from_text(token.expose()).map_err(|error| Failure::Local(format!("cannot log in: {error}")))?;
    let ca = connection.ca.as_deref().map(read).transpose()?;
    let ca = ca.as_deref().map(str::as_bytes);
    let (draft, connection) = contexts.write_draft(&connection.server, ca, token.to_text().expose())?;
    let client = Client::new(&connection.options().map_err(Failure::Usage)?)?;
    let session = client.call(routes::session_show()).await?;
    contexts.save(name, draft)?;
    contexts.select(name)?;
    let expiry_note =
        session.expires.map(|at| format!(" until {}", hostd_api::display::format_local_time(at))).unwrap_or_default();
    let user = hostd_api::display::printable(&session.name);
    output::print_result(format, &session, &format!("logged in as {user}{expiry_note}; the current context is {name}"))
}

/// Returns the token of a new session. Prompts for a code if the user needs one.
async fn sign_in_with_password(client: &Client, user: &str, args: &CredentialArgs) -> Result<SecretText, Failure> {
    let (user, directory) = user.rsplit_once('@').unwrap_or((user, Account::LOCAL));
    let mut body = SignInBody {
        directory: directory.to_lowercase(),
        user: user.to_owned(),
        password: password::read_or_prompt(args.password_file.as_deref())?,
        code: args.code.clone().map(SecretText::new),
    };
    loop {
        match client.call_once(routes::session_login(&body).timeout(CREDENTIALS_TIMEOUT)).await {
            Err(ClientError::Problem(problem)) if problem.is(Code::CodeRequired) && body.code.is_none() => {
                body.code = Some(password::require_code()?);
            }
            response => return Ok(response?.token),
        }
    }
}

/// An API token stays valid, because other machines may use it too.
pub(crate) async fn logout(context: &Context, name: Option<&str>) -> Result<(), Failure> {
    let why = "not logged in: `logout` acts on a context of `quorate login`; see `quorate context list`";
    let name = name.ok_or_else(|| Failure::Usage(why.to_owned()))?;
    let outcome = match context.client.call(routes::session_show()).await {
        Ok(session) if session.can_sign_out => context.client.sign_out().await.map(|()| "its session has ended")?,
        Ok(_) => "its API token stays valid until `quorate token delete`",
        Err(ClientError::Problem(problem)) if problem.is(Code::Unauthenticated) => "its token was no longer valid",
        Err(error) => return Err(error.into()),
    };
    let contexts = Contexts::required()?;
    contexts.delete(name)?;
    output::print_result(
        context.format,
        &ContextList::from_contexts(&contexts)?,
        &format!("context {name} deleted; {outcome}"),
    )
}

/// `-` is standard input.
fn read(path: &Path) -> Result<String, Failure> {
    textfile::read_text_file_or_stdin(path, FILE_MAX_BYTES)
        .map_err(|error| Failure::Local(format!("cannot read {}: {error}", path.display())))
}

#[derive(Serialize)]
struct ContextList {
    current: String,
    items: Vec<ContextItem>,
}

#[derive(Serialize)]
struct ContextItem {
    name: String,
    servers: Vec<String>,
}

impl ContextList {
    fn from_contexts(contexts: &Contexts) -> Result<ContextList, Failure> {
        let mut items = vec![ContextItem { name: LOCAL.to_owned(), servers: Vec::new() }];
        for name in contexts.names()? {
            // A damaged context is still listed, so that it can be deleted.
            let servers = contexts.connection(&name).map(|connection| connection.server).unwrap_or_default();
            items.push(ContextItem { name, servers });
        }
        Ok(ContextList { current: contexts.current()?, items })
    }
}

impl Show for ContextList {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["CURRENT", "NAME", "SERVERS"]);
        for ContextItem { name, servers } in &self.items {
            let (mark, servers) = (if *name == self.current { "*" } else { "" }, servers.join(","));
            table.row(vec![
                mark.to_owned(),
                name.clone(),
                if name == LOCAL { "this host".to_owned() } else { servers },
            ]);
        }
        table.render()
    }
}

pub(crate) fn run_context(format: Format, command: &ContextCommand) -> Result<(), Failure> {
    let contexts = Contexts::required()?;
    match command {
        ContextCommand::List => return output::show(format, &ContextList::from_contexts(&contexts)?),
        ContextCommand::Use { name } => contexts.select(name)?,
        ContextCommand::Delete { name } => contexts.delete(name)?,
    }
    let list = ContextList::from_contexts(&contexts)?;
    output::print_result(format, &list, &format!("the current context is {}", list.current))
}
