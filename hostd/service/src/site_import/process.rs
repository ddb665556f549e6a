//! Supervises one importer process.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt;
use hostd_api::site_import::{ImportMessage, PLAN_MAX_BYTES};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio_util::codec::{FramedRead, LinesCodec, LinesCodecError};
use tokio_util::sync::CancellationToken;
use vmtransfer::import::site::UNIQUE_ADVICE;

use super::arguments::Invocation;

/// The time to finalize the backups and transfers on the source.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(120);
const STDERR_MAX_BYTES: usize = 8 << 10;
const IMPORTER_OOM_SCORE_ADJ: &str = "500";

/// Gets SIGTERM when hostd exits, because a killed importer would leave disks locked on the source.
struct ImporterProcess {
    child: Child,
}

impl ImporterProcess {
    fn terminate(&self) {
        // A reaped child has no ID, so this never signals another process.
        if let Some(pid) = self.child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

impl Drop for ImporterProcess {
    fn drop(&mut self) {
        self.terminate();
    }
}

/// Returns when the process has ended.
pub(crate) async fn run(
    program: &Path,
    invocation: Invocation,
    cancel: &CancellationToken,
    on_message: impl Fn(ImportMessage),
) -> Result<(), String> {
    supervise(program, invocation, cancel, Some(on_message)).await.map(drop)
}

/// Discards standard output, and returns the warnings.
pub(crate) async fn run_without_output(
    program: &Path,
    invocation: Invocation,
    cancel: &CancellationToken,
) -> Result<String, String> {
    supervise(program, invocation, cancel, None::<fn(ImportMessage)>).await
}

async fn supervise(
    program: &Path,
    invocation: Invocation,
    cancel: &CancellationToken,
    on_message: Option<impl Fn(ImportMessage)>,
) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(&invocation.arguments).env_clear().env("PATH", common::program::SYSTEM_PATH);
    command.current_dir(invocation.temp_dir.path()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let cannot_start = |error| format!("cannot start {}: {error}; reinstall the package", program.display());
    let mut importer = ImporterProcess { child: command.spawn().map_err(cannot_start)? };
    if let Some(id) = importer.child.id() {
        // The child inherits hostd's protection from the OOM killer, which would then prefer guests.
        let _ = std::fs::write(format!("/proc/{id}/oom_score_adj"), IMPORTER_OOM_SCORE_ADJ);
    }
    let (Some(stdout), Some(stderr)) = (importer.child.stdout.take(), importer.child.stderr.take()) else {
        return Err("the importer has no output".to_owned());
    };
    let stop = cancel.child_token();
    let supervise = async {
        if let Some(status) = stop.run_until_cancelled(importer.child.wait()).await {
            return status;
        }
        importer.terminate();
        if tokio::time::timeout(CLEANUP_TIMEOUT, importer.child.wait()).await.is_err() {
            let _ = importer.child.start_kill();
        }
        importer.child.wait().await
    };
    let (status, output, stderr_tail) =
        tokio::join!(supervise, read_messages(stdout, &stop, on_message), read_tail(stderr));
    output?;
    match status.map_err(|error| format!("cannot wait for the importer: {error}"))? {
        status if status.success() => Ok(stderr_tail),
        status if stderr_tail.is_empty() => Err(format!("the importer has ended with {status}; run the step again")),
        _ => Err(stderr_tail),
    }
}

/// Invalid output stops the importer, whose remaining output is discarded so that it can clean up.
async fn read_messages(
    mut stdout: impl AsyncRead + Unpin,
    stop: &CancellationToken,
    on_message: Option<impl Fn(ImportMessage)>,
) -> Result<(), String> {
    let Some(on_message) = on_message else {
        let _ = tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await;
        return Ok(());
    };
    let mut lines = FramedRead::new(stdout, LinesCodec::new_with_max_length(PLAN_MAX_BYTES));
    let why = loop {
        match lines.next().await {
            None => return Ok(()),
            Some(Ok(line)) => match serde_json::from_str(&line) {
                Ok(message) => on_message(message),
                Err(error) => {
                    break format!("the importer's output is invalid: {error}; restart hostd after an upgrade");
                }
            },
            Some(Err(LinesCodecError::MaxLineLengthExceeded)) => {
                break format!("the plan has more than {} MiB; run `quorate import` in a shell", PLAN_MAX_BYTES >> 20);
            }
            Some(Err(LinesCodecError::Io(error))) => break format!("cannot read the importer's output: {error}"),
        }
    };
    stop.cancel();
    let _ = tokio::io::copy(lines.get_mut(), &mut tokio::io::sink()).await;
    Err(why)
}

/// The error comes last, after any warnings.
async fn read_tail(mut stderr: impl AsyncRead + Unpin) -> String {
    let mut tail = Vec::with_capacity(2 * STDERR_MAX_BYTES);
    while stderr.read_buf(&mut tail).await.is_ok_and(|count| count > 0) {
        tail.drain(..tail.len().saturating_sub(STDERR_MAX_BYTES));
    }
    let text = String::from_utf8_lossy(&tail);
    text.trim().trim_start_matches("error: ").to_owned()
}

/// The error is a JSON document after the warnings, of which only the advice on MAC addresses belongs to it.
pub(crate) fn extract_error(stderr: &str) -> String {
    let (warnings, document) = stderr.split_at(stderr.rfind("\n{").unwrap_or(0));
    let document: serde_json::Value = serde_json::from_str(document).unwrap_or_default();
    match document["error"].as_str() {
        Some(error) if warnings.contains(UNIQUE_ADVICE) => format!("{error}; {UNIQUE_ADVICE}"),
        Some(error) => error.to_owned(),
        None => stderr.to_owned(),
    }
}
