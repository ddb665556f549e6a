//! The passwords and authorized SSH keys of a guest's users.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hostd_api::problem::Code;
use hostd_api::{Problem, SecretText};
use seed::authorized_keys::{self, key_data};
use serde::Deserialize;
use serde_json::json;
use statemachine::command::GuestOperation;
use statemachine::state::GuestFacts;
use tokio::io::{AsyncRead, AsyncWrite};

use super::client::{GuestAgent, IgnoredResponse, MAX_RESPONSE_BYTES};
use super::commands::Command;
use super::{AgentError, responses};

/// The guest may query a directory server, or mount a home directory.
const ACCOUNT_TIMEOUT: Duration = Duration::from_secs(20);
/// PAM's limit.
const MAX_PASSWORD_BYTES: usize = 511;
/// An error message that shares this many consecutive bytes with the password is withheld.
const SECRET_FRAGMENT_BYTES: usize = 4;

/// A validated request about one user of a guest.
#[derive(Debug)]
pub struct AccountRequest {
    user: String,
    action: AccountAction,
}

#[derive(Debug)]
enum AccountAction {
    SetPassword(SecretText),
    ListKeys,
    AddKeys(Vec<String>),
    RemoveKeys(Vec<String>),
}

impl AccountRequest {
    pub fn set_password(user: &str, password: &SecretText) -> Result<Self, Problem> {
        // The agent passes `USER:PASSWORD` to chpasswd as a line, and silently truncates it at a NUL.
        let text = password.expose();
        if !(1..=MAX_PASSWORD_BYTES).contains(&text.len()) || text.contains(char::is_control) {
            let message = format!("invalid password: use 1 to {MAX_PASSWORD_BYTES} bytes without control characters");
            return Err(Problem::new(Code::BadRequest, message));
        }
        Self::new(user, AccountAction::SetPassword(password.clone()))
    }

    pub fn list_keys(user: &str) -> Result<Self, Problem> {
        Self::new(user, AccountAction::ListKeys)
    }

    pub fn add_keys(user: &str, files: &[String]) -> Result<Self, Problem> {
        Self::new(user, AccountAction::AddKeys(parse_keys(files)?))
    }

    pub fn remove_keys(user: &str, files: &[String]) -> Result<Self, Problem> {
        Self::new(user, AccountAction::RemoveKeys(parse_keys(files)?))
    }

    /// Names on Windows may have spaces and any alphabet.
    fn new(user: &str, action: AccountAction) -> Result<Self, Problem> {
        let limit = GuestOperation::MAX_USER_BYTES;
        if !(1..=limit).contains(&user.len()) || user.contains(|ch| ch == ':' || !GuestFacts::is_printable(ch)) {
            let message = format!("invalid user name: use 1 to {limit} bytes without colons or control characters");
            return Err(Problem::new(Code::BadRequest, message));
        }
        Ok(Self { user: user.to_owned(), action })
    }
}

fn parse_keys(files: &[String]) -> Result<Vec<String>, Problem> {
    authorized_keys::parse(&files.join("\n"))
        .map_err(|reason| Problem::new(Code::BadRequest, format!("invalid SSH key: {reason}")))
}

/// `guest-ssh-get-authorized-keys`.
#[derive(Deserialize)]
struct RawKeys {
    keys: Vec<String>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> GuestAgent<S> {
    /// Returns the user's keys after a request about keys, and otherwise none.
    pub(super) async fn execute_account_request(
        &mut self,
        request: &AccountRequest,
    ) -> Result<Vec<String>, AgentError> {
        let user = &request.user;
        let keys = match &request.action {
            AccountAction::SetPassword(password) => {
                self.set_password(user, password.expose()).await?;
                Vec::new()
            }
            AccountAction::ListKeys => self.list_ssh_keys(user).await?,
            AccountAction::AddKeys(keys) => self.change_keys(Command::AddSshKeys, user, keys).await?,
            AccountAction::RemoveKeys(keys) => self.remove_keys(user, keys).await?,
        };
        Ok(keys
            .iter()
            .filter_map(|key| responses::sanitize_text(&key.replace('\t', " "), MAX_RESPONSE_BYTES))
            .collect())
    }

    async fn set_password(&mut self, user: &str, password: &str) -> Result<(), AgentError> {
        let encoded = STANDARD.encode(password);
        // Windows rejects a hashed password.
        let arguments = json!({ "username": user, "password": encoded, "crypted": false });
        let mut result =
            self.send_command::<IgnoredResponse>(Command::SetPassword, Some(arguments), ACCOUNT_TIMEOUT).await;
        if let Err(AgentError::Rejected { message, .. } | AgentError::InvalidResponse { why: message, .. }) =
            &mut result
            && (contains_secret_fragment(message, password) || contains_secret_fragment(message, &encoded))
        {
            *message = "its message is withheld, because it resembles the password; check the user name and the \
                        guest's password policy"
                .to_owned();
        }
        result.map(|_| ())
    }

    async fn list_ssh_keys(&mut self, user: &str) -> Result<Vec<String>, AgentError> {
        match self.send_command::<RawKeys>(Command::SshKeys, Some(json!({ "username": user })), ACCOUNT_TIMEOUT).await {
            // The agent returns the last line first.
            Ok(raw) => Ok(raw.keys.into_iter().rev().collect()),
            // Only the message distinguishes a user who has no `authorized_keys` file.
            Err(AgentError::Rejected { message, .. })
                if message.starts_with("failed to read") && message.ends_with("No such file or directory") =>
            {
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    async fn change_keys(&mut self, command: Command, user: &str, keys: &[String]) -> Result<Vec<String>, AgentError> {
        let arguments = json!({ "username": user, "keys": keys });
        self.send_command::<IgnoredResponse>(command, Some(arguments), ACCOUNT_TIMEOUT).await?;
        self.list_ssh_keys(user).await
    }

    /// The agent removes only identical lines, and reports success even if it found none. A revoked key must not stay
    /// because of another comment or a Windows line ending, so this finds the lines and verifies the result.
    async fn remove_keys(&mut self, user: &str, keys: &[String]) -> Result<Vec<String>, AgentError> {
        let command = Command::RemoveSshKeys;
        let revoked_data: Vec<&str> = keys.iter().filter_map(|key| key_data(key)).collect();
        let is_revoked = |line: &String| key_data(line).is_some_and(|data| revoked_data.contains(&data));
        let mut lines = self.list_ssh_keys(user).await?;
        lines.retain(is_revoked);
        let authorized_data: Vec<&str> = lines.iter().filter_map(|line| key_data(line)).collect();
        if let Some(index) = revoked_data.iter().position(|data| !authorized_data.contains(data)) {
            return Err(AgentError::UnknownSshKey { number: index + 1 });
        }
        // The agent trims the lines that it lists, but not those that it compares.
        let line_variants = lines.iter().flat_map(|line| ["", "\r", " ", " \r"].map(|end| format!("{line}{end}")));
        let line_variants: Vec<String> = line_variants.collect();
        let remaining = self.change_keys(command, user, &line_variants).await?;
        if remaining.iter().any(is_revoked) {
            let message = "a key is still authorized; edit `authorized_keys` in the guest".to_owned();
            return Err(AgentError::Rejected { command, message });
        }
        Ok(remaining)
    }
}

/// Also finds a part of the secret, because a message may be truncated or escaped.
fn contains_secret_fragment(message: &str, secret: &str) -> bool {
    let length = secret.len().clamp(1, SECRET_FRAGMENT_BYTES);
    secret.as_bytes().windows(length).any(|part| message.as_bytes().windows(length).any(|other| other == part))
}
