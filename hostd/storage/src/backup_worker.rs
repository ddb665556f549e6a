//! Runs one request in `quorate-backup`. It is a separate process, so that its memory use, a panic in its libraries or a
//! hung repository cannot stop hostd.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use backup_protocol::{COMMIT_LINE, Failure, Message, Operation, Request, Response};
use statemachine::storage::Progress;

use crate::program::Program;
use crate::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STDERR_MAX_BYTES: u64 = 4096;
const MAX_QUEUED_MESSAGES: usize = 16;

static WORKER_PATH: LazyLock<String> =
    LazyLock::new(|| common::program::sibling_binary("quorate-backup").to_string_lossy().into_owned());

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error("{}", .0.message)]
    Failed(Failure),
    /// The process ended without a result, for example because the kernel killed it for lack of memory.
    #[error("the backup worker ended unexpectedly ({0})")]
    Died(String),
    #[error("the backup worker made no progress for {} s; check that the repository responds", .0.as_secs())]
    Stalled(Duration),
    /// The process could not start, or the supervisor has stopped it.
    #[error(transparent)]
    Stopped(#[from] Error),
}

pub struct Supervisor<'a> {
    /// The worker is killed after this time without a message.
    pub idle_timeout: Duration,
    /// Called ten times a second. An error kills the worker.
    pub on_progress: &'a dyn Fn(Progress) -> Result,
    /// Called before a backup is committed. An error kills the worker.
    pub on_read_complete: &'a dyn Fn() -> Result,
}

/// The process no longer writes to any volume when this returns.
pub fn run(request: &Request, supervisor: &Supervisor<'_>) -> std::result::Result<Response, WorkerError> {
    let program = Program { name: WORKER_PATH.as_str(), package: distro::Package::Quorate };
    let guestfs_settings = std::env::vars_os().filter(|(name, _)| {
        name.to_str().is_some_and(|name| name.starts_with("LIBGUESTFS_") || name.starts_with("SUPERMIN_"))
    });
    let mut child =
        program.command().envs(guestfs_settings).stdin(Stdio::piped()).spawn().map_err(|error| program.error(error))?;
    let stderr = child.stderr.take().map(|mut pipe| {
        std::thread::spawn(move || {
            let mut text = Vec::new();
            let _ = pipe.by_ref().take(STDERR_MAX_BYTES).read_to_end(&mut text);
            let _ = std::io::copy(&mut pipe, &mut std::io::sink());
            String::from_utf8_lossy(&text).split_whitespace().collect::<Vec<_>>().join(" ")
        })
    });
    let result = supervise(&mut child, request, supervisor);
    let _ = child.kill();
    // The exit unmounts the export, which can block for as long as the server hangs.
    let writes_volume = matches!(request.operation, Operation::Restore { .. } | Operation::Update { .. });
    let uses_nfs = request.access.location.is_nfs()
        || matches!(&request.operation, Operation::Copy { source, .. } if source.location.is_nfs());
    let result = match result {
        Err(error) if uses_nfs && !writes_volume => {
            std::thread::spawn(move || child.wait());
            return Err(error);
        }
        result => result,
    };
    let status = child.wait().map_or_else(|error| error.to_string(), |status| status.to_string());
    result?.ok_or_else(|| {
        let output = stderr.and_then(|thread| thread.join().ok()).filter(|text| !text.is_empty());
        WorkerError::Died(output.map_or_else(|| status.clone(), |output| format!("{status}: {output}")))
    })
}

/// Returns `None` if the worker closes its output without a result.
fn supervise(
    child: &mut Child,
    request: &Request,
    supervisor: &Supervisor<'_>,
) -> std::result::Result<Option<Response>, WorkerError> {
    let (Some(mut input), Some(output)) = (child.stdin.take(), child.stdout.take()) else { return Ok(None) };
    let line = serde_json::to_string(request).map_err(|error| Error::Rejected(error.to_string()))?;
    let messages = read_messages(output);
    // A failed write means that the worker has exited, which the loop reports.
    let _ = writeln!(input, "{line}");
    let (mut progress, mut last_message_at) = (Progress::default(), Instant::now());
    loop {
        (supervisor.on_progress)(progress)?;
        match messages.recv_timeout(POLL_INTERVAL) {
            Ok(Message::Progress { done_bytes, total_bytes }) => progress = Progress { done_bytes, total_bytes },
            Ok(Message::ReadComplete) => {
                (supervisor.on_read_complete)()?;
                let _ = writeln!(input, "{COMMIT_LINE}");
            }
            Ok(Message::Mounted) => {}
            Ok(Message::Done(response)) => return Ok(Some(response)),
            Ok(Message::Failed(failure)) => return Err(WorkerError::Failed(failure)),
            Err(RecvTimeoutError::Disconnected) => return Ok(None),
            Err(RecvTimeoutError::Timeout) if last_message_at.elapsed() < supervisor.idle_timeout => continue,
            Err(RecvTimeoutError::Timeout) => return Err(WorkerError::Stalled(supervisor.idle_timeout)),
        }
        last_message_at = Instant::now();
    }
}

fn read_messages(output: impl Read + Send + 'static) -> Receiver<Message> {
    let (sender, receiver) = sync_channel(MAX_QUEUED_MESSAGES);
    std::thread::spawn(move || {
        let lines = BufReader::new(output).lines().map_while(std::result::Result::ok);
        lines.map_while(|line| serde_json::from_str(&line).ok()).try_for_each(|message| sender.send(message).ok())
    });
    receiver
}
