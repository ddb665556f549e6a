//! Runs the VMM and blocking file operations with a timeout, because a broken KVM or a dead NFS server can hang them.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use common::program::{run_async, with_timeout};
use serde::de::DeserializeOwned;
use tokio::process::Command;

/// Longer than the three test guests of `vmm check` take if they all hang.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The path at which a child process opens the `disk` of [`run`], which has no name.
pub(crate) const DISK_PATH: &str = "/proc/self/fd/0";

/// Runs `command` to its end, or kills it at the timeout.
pub(crate) async fn run(command: &mut Command, disk: Option<&File>) -> io::Result<Output> {
    let stdin = disk.map(File::try_clone).transpose()?.map_or_else(Stdio::null, Stdio::from);
    run_async(command, stdin, TIMEOUT).await
}

/// Runs a subcommand of the VMM, and parses its JSON output.
pub(crate) async fn query_vmm<T: DeserializeOwned>(
    vmm: &Path,
    args: &[&str],
    disk: Option<&File>,
) -> Result<T, String> {
    let name = format!("`{} {}`", vmm.display(), args.join(" "));
    let output = run(Command::new(vmm).args(args), disk).await;
    let output = output.map_err(|error| format!("cannot run {name}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{name} failed with {}: {}", output.status, first_error(&output)));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| format!("cannot parse the output of {name}: {error}"))
}

pub(crate) fn first_error(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned()
}

/// Runs `operation` on a detached thread. With `spawn_blocking`, a hung operation would block the exit of the runtime.
pub(crate) async fn run_blocking<T: Send + 'static>(
    operation: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(operation())))?;
    with_timeout(TIMEOUT, async { receiver.await.map_err(io::Error::other)? }).await
}
