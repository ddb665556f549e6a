//! The protocol between the CLI and the lab's daemon: JSON lines on a Unix socket. Each connection carries one request,
//! any number of progress lines, and one final reply.

use std::path::Path;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

use crate::state::HostId;

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "kebab-case")]
pub(crate) enum Request {
    /// Checks that the daemon is running.
    Hello,
    /// Powers on every host that is off, and waits until all respond.
    Up {
        timeout_s: u64,
    },
    Status,
    Exec {
        host: HostId,
        argv: Vec<String>,
        input: String,
        timeout_s: u64,
    },
    Push {
        host: HostId,
        source: String,
        destination: String,
    },
    Power {
        host: HostId,
        action: PowerAction,
        wait_s: Option<u64>,
    },
    Net {
        host: HostId,
        change: LinkChange,
    },
    Disk {
        host: HostId,
        export: String,
        hang: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PowerAction {
    /// Cut the power: the host stops at once, and its disks lose unflushed writes.
    Off,
    On,
    /// Press the reset button; disks keep their contents.
    Reset,
    /// QMP stop: the host and its clock are paused.
    Pause,
    Resume,
    /// SIGSTOP: the host is frozen while its clock keeps running.
    Stall,
    Unstall,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "link", rename_all = "lowercase")]
pub(crate) enum LinkChange {
    Cut,
    Heal,
    Delay { ms: u32 },
    Loss { percent: u8 },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "kebab-case")]
pub(crate) enum Reply {
    Progress { text: String },
    Done { value: Value },
    Failed { error: String },
}

/// Sends a request to the daemon and returns its result. Progress lines go to the callback.
pub(crate) async fn request(
    socket: &Path,
    request: &Request,
    on_progress: &mut (dyn FnMut(&str) + Send),
) -> Result<Value> {
    let stream = UnixStream::connect(socket)
        .await
        .context("no lab is running here: run `lab up` (after `lab down` if one crashed)")?;
    let (reader, mut writer) = stream.into_split();
    let mut line = serde_json::to_vec(request)?;
    line.push(b'\n');
    writer.write_all(&line).await.context("send the request to the lab's daemon")?;
    let mut lines = BufReader::new(reader).lines();
    while let Some(line) = lines.next_line().await.context("read from the lab's daemon")? {
        match serde_json::from_str(&line).context("parse the daemon's response")? {
            Reply::Progress { text } => on_progress(&text),
            Reply::Done { value } => return Ok(value),
            Reply::Failed { error } => bail!(error),
        }
    }
    bail!("the lab's daemon exited: see logs/daemon.log in the lab's directory")
}
