//! `/v1/vms/{vm}/agent`: requests to the guest agent (QEMU's `qemu-ga`).
//!
//! The log records only password changes, SSH key changes and trims. The facts that a guest reports are in the VM's
//! view. All data from a guest is untrusted.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::SecretText;

/// Maximum time to wait for an [`Exec`].
pub const MAX_EXEC_WAIT_S: u32 = 300;
pub const DEFAULT_EXEC_WAIT_S: u32 = 30;
/// Maximum time to wait for a trim, which then continues in the guest.
pub const TRIM_WAIT_S: u64 = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AgentHealth {
    /// No process in the guest has the agent's port open.
    Absent,
    Up,
    /// The port is open, but the agent does not respond.
    Silent,
}

/// `GET /v1/vms/{vm}/agent`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AgentView {
    pub health: AgentHealth,
    /// The agent's own version.
    pub version: Option<String>,
    /// The guest's file systems are frozen for a snapshot.
    pub frozen: bool,
    pub filesystems: Vec<FilesystemView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FilesystemView {
    pub mountpoint: String,
    pub used_bytes: Option<u64>,
    pub total_bytes: Option<u64>,
}

/// `POST /v1/vms/{vm}/agent/exec`: runs a command in the guest, as the agent's user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Exec {
    /// Path in the guest.
    #[schema(example = "/usr/bin/uptime")]
    pub path: String,
    #[serde(default)]
    pub arguments: Vec<String>,
    /// `NAME=value` entries. If empty, the agent's environment is inherited.
    #[serde(default)]
    pub environment: Vec<String>,
    /// Standard input, in base64.
    #[serde(default)]
    pub input: String,
    /// Seconds to wait for the process to exit; default 30. After that it keeps running and its output is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_s: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ExecAnswer)]
pub struct ExecResponse {
    /// `false` if the process was still running at the timeout.
    pub ended: bool,
    /// Exit code. `None` if a signal ended the process or it is still running.
    pub code: Option<i64>,
    pub signal: Option<i64>,
    /// Standard output in base64, at most 64 KiB.
    pub output: String,
    pub errors: String,
    /// Standard output or standard error was truncated.
    pub cut: bool,
}

/// `POST /v1/vms/{vm}/agent/freeze`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Freeze {
    /// Thaw automatically after this many seconds; default 10, at most 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Frozen {
    /// Number of frozen file systems.
    pub filesystems: u64,
}

/// `POST /v1/vms/{vm}/agent/set-password`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GuestPasswordBody {
    /// An existing user of the guest.
    pub user: String,
    #[schema(value_type = String)]
    pub password: SecretText,
}

/// `POST /v1/vms/{vm}/agent/list-ssh-keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GuestUserBody {
    pub user: String,
}

/// `POST /v1/vms/{vm}/agent/add-ssh-keys` and `remove-ssh-keys`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GuestSshKeysBody {
    pub user: String,
    /// Public keys, or the contents of key files in the format of OpenSSH or RFC 4716.
    pub keys: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GuestSshKeys {
    /// The user's authorized keys after the request.
    pub keys: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrimResponse {
    pub filesystems: Vec<TrimmedFilesystem>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrimmedFilesystem {
    pub mountpoint: String,
    /// Windows reports no size.
    pub trimmed_bytes: Option<u64>,
    pub error: Option<String>,
}

/// Empty response to a successful request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = Obeyed)]
pub struct EmptyResponse {}
