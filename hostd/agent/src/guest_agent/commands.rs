//! Typed guest agent commands.

use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use statemachine::state::{GuestFilesystem, GuestInterface, GuestOs};
use tokio::io::{AsyncRead, AsyncWrite};

use super::AgentError;
use super::client::{GuestAgent, IgnoredResponse};
use super::responses::{self, FilesystemUsage};

const MAX_VERSION_BYTES: usize = 64;

/// A healthy agent responds in milliseconds.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Freezing flushes the guest's dirty pages and runs its freeze hooks.
pub const FREEZE_TIMEOUT: Duration = Duration::from_secs(60);
/// An agent rejects a shutdown immediately and sends no response on success, so silence for this long means success.
pub const SHUTDOWN_REJECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The commands of QEMU's guest agent that hostd uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Command {
    Sync,
    Ping,
    Info,
    Interfaces,
    OsInfo,
    HostName,
    Filesystems,
    Shutdown,
    FreezeStatus,
    Freeze,
    Thaw,
    SetTime,
    Exec,
    ExecStatus,
    SetPassword,
    SshKeys,
    AddSshKeys,
    RemoveSshKeys,
    Trim,
}

impl Command {
    const ALL: [Command; 19] = [
        Command::Sync,
        Command::Ping,
        Command::Info,
        Command::Interfaces,
        Command::OsInfo,
        Command::HostName,
        Command::Filesystems,
        Command::Shutdown,
        Command::FreezeStatus,
        Command::Freeze,
        Command::Thaw,
        Command::SetTime,
        Command::Exec,
        Command::ExecStatus,
        Command::SetPassword,
        Command::SshKeys,
        Command::AddSshKeys,
        Command::RemoveSshKeys,
        Command::Trim,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Command::Sync => "guest-sync-delimited",
            Command::Ping => "guest-ping",
            Command::Info => "guest-info",
            Command::Interfaces => "guest-network-get-interfaces",
            Command::OsInfo => "guest-get-osinfo",
            Command::HostName => "guest-get-host-name",
            Command::Filesystems => "guest-get-fsinfo",
            Command::Shutdown => "guest-shutdown",
            Command::FreezeStatus => "guest-fsfreeze-status",
            Command::Freeze => "guest-fsfreeze-freeze",
            Command::Thaw => "guest-fsfreeze-thaw",
            Command::SetTime => "guest-set-time",
            Command::Exec => "guest-exec",
            Command::ExecStatus => "guest-exec-status",
            Command::SetPassword => "guest-set-user-password",
            Command::SshKeys => "guest-ssh-get-authorized-keys",
            Command::AddSshKeys => "guest-ssh-add-authorized-keys",
            Command::RemoveSshKeys => "guest-ssh-remove-authorized-keys",
            Command::Trim => "guest-fstrim",
        }
    }

    fn from_name(name: &str) -> Option<Command> {
        Command::ALL.into_iter().find(|command| command.name() == name)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownMode {
    PowerOff,
    Reboot,
    /// Halts the guest's operating system without powering off.
    Halt,
}

/// The agent's version and capabilities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentInfo {
    pub version: Option<String>,
    /// The commands that the agent supports and enables, and that hostd knows.
    pub supported: BTreeSet<Command>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> GuestAgent<S> {
    pub async fn ping(&mut self) -> Result<(), AgentError> {
        self.query::<IgnoredResponse>(Command::Ping).await.map(|_| ())
    }

    /// Queries the agent's capabilities. Later requests for unsupported commands fail without being sent.
    pub async fn info(&mut self) -> Result<AgentInfo, AgentError> {
        let raw: responses::RawInfo = self.query(Command::Info).await?;
        let enabled = raw.supported_commands.0.iter().filter(|command| command.enabled);
        let mut supported: BTreeSet<Command> =
            enabled.filter_map(|command| Command::from_name(&command.name)).collect();
        // These two just succeeded, even if they are not listed.
        supported.extend([Command::Sync, Command::Info]);
        self.set_supported(supported.clone());
        Ok(AgentInfo { version: responses::sanitize_text(&raw.version, MAX_VERSION_BYTES), supported })
    }

    pub async fn host_name(&mut self) -> Result<Option<String>, AgentError> {
        self.query(Command::HostName).await.map(responses::RawHostName::sanitize)
    }

    pub async fn os(&mut self) -> Result<GuestOs, AgentError> {
        self.query(Command::OsInfo).await.map(responses::RawOs::sanitize)
    }

    pub async fn interfaces(&mut self) -> Result<BTreeSet<GuestInterface>, AgentError> {
        self.query(Command::Interfaces).await.map(responses::sanitize_interfaces)
    }

    pub async fn filesystems(&mut self) -> Result<(BTreeSet<GuestFilesystem>, Vec<FilesystemUsage>), AgentError> {
        self.query(Command::Filesystems).await.map(responses::sanitize_filesystems)
    }

    /// Requests a shutdown. Only the VMM's status shows whether it happens.
    pub async fn shutdown(&mut self, mode: ShutdownMode) -> Result<(), AgentError> {
        let mode = match mode {
            ShutdownMode::PowerOff => "powerdown",
            ShutdownMode::Reboot => "reboot",
            ShutdownMode::Halt => "halt",
        };
        let result = self
            .send_command::<IgnoredResponse>(
                Command::Shutdown,
                Some(json!({ "mode": mode })),
                SHUTDOWN_REJECTION_TIMEOUT,
            )
            .await;
        match result {
            // On success the agent sends no response and may close the connection.
            Ok(_) | Err(AgentError::Timeout { command: Command::Shutdown, .. } | AgentError::Closed) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether the agent has frozen the file systems.
    pub async fn is_frozen(&mut self) -> Result<bool, AgentError> {
        let status: String = self.query(Command::FreezeStatus).await?;
        match &*status {
            "frozen" => Ok(true),
            "thawed" => Ok(false),
            _ => Err(AgentError::InvalidResponse {
                command: Command::FreezeStatus,
                why: "neither frozen nor thawed".to_owned(),
            }),
        }
    }

    /// Returns how many file systems were frozen. [`thaw`](Self::thaw) must follow even after an error, because some
    /// may be frozen.
    pub(super) async fn freeze(&mut self) -> Result<u64, AgentError> {
        self.send_command(Command::Freeze, None, FREEZE_TIMEOUT).await
    }

    /// Returns how many file systems were thawed; 0 when none was frozen any more.
    pub(super) async fn thaw(&mut self) -> Result<u64, AgentError> {
        self.query(Command::Thaw).await
    }

    /// Sets the guest's clock, which stops during a pause. The agent also updates the hardware clock.
    pub async fn set_time(&mut self, now: SystemTime) -> Result<(), AgentError> {
        let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let nanoseconds = i64::try_from(since_epoch.as_nanos()).unwrap_or(i64::MAX);
        self.send_command::<IgnoredResponse>(Command::SetTime, Some(json!({ "time": nanoseconds })), RESPONSE_TIMEOUT)
            .await
            .map(|_| ())
    }

    async fn query<T: serde::de::DeserializeOwned>(&mut self, command: Command) -> Result<T, AgentError> {
        self.send_command(command, None::<Value>, RESPONSE_TIMEOUT).await
    }
}
