//! Discards the unused blocks of a guest's file systems.

use std::time::Duration;

use hostd_api::guest::TrimmedFilesystem;
use serde::Deserialize;
use statemachine::state::GuestFacts;
use tokio::io::{AsyncRead, AsyncWrite};

use super::AgentError;
use super::client::GuestAgent;
use super::commands::Command;
use super::responses::{self, MAX_ERROR_BYTES, TruncatedList};

/// Much longer than a caller waits: the agent responds to no ping while it trims, and a liveness probe would then
/// reset the guest.
const TRIM_TIMEOUT: Duration = Duration::from_secs(3600);
const MAX_FILESYSTEMS: usize = 1024;

/// `guest-fstrim`. Agents before version 2.4 return no paths.
#[derive(Deserialize)]
struct RawTrim {
    #[serde(default)]
    paths: TruncatedList<RawPath, MAX_FILESYSTEMS>,
}

#[derive(Deserialize)]
struct RawPath {
    path: String,
    trimmed: Option<i64>,
    error: Option<String>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> GuestAgent<S> {
    pub(super) async fn trim(&mut self) -> Result<Vec<TrimmedFilesystem>, AgentError> {
        let raw: RawTrim = self.send_command(Command::Trim, None, TRIM_TIMEOUT).await?;
        let clean = |raw: RawPath| TrimmedFilesystem {
            mountpoint: responses::sanitize_text(&raw.path, GuestFacts::MAX_MOUNTPOINT_BYTES).unwrap_or_default(),
            trimmed_bytes: raw.trimmed.and_then(|bytes| bytes.try_into().ok()),
            error: raw.error.map(|error| responses::sanitize_text(&error, MAX_ERROR_BYTES).unwrap_or_default()),
        };
        Ok(raw.paths.0.into_iter().map(clean).collect())
    }
}
