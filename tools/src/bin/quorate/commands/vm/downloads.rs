//! `quorate vm serial-log`, `vm rdp` and `vm dump`.

use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use common::atomic_file::directory_of;
use futures::{Stream, StreamExt};
use hostd_api::routes;
use indicatif::ProgressBar;
use tempfile::NamedTempFile;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::Format;
use crate::commands::{Context, job};
use crate::exit::Failure;
use crate::output;

/// A host that loses power does not close its connections.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) async fn serial_log(context: &Context, vm: &str) -> Result<(), Failure> {
    let log = context.client.call_once(routes::vms_serial_log(vm)).await?;
    output::show(context.format, &log)?;
    if log.unavailable_hosts > 0 {
        let hosts = output::pluralize(log.unavailable_hosts.into(), "host");
        output::warn(&format!("the serial log may be incomplete, because it could not be read from {hosts}"));
    } else if log.segments.is_empty() {
        output::advise(context.format, &format!("VM {vm} has no stored serial output"));
    }
    Ok(())
}

pub(crate) async fn save_rdp_file(context: &Context, vm: &str, path: Option<&Path>) -> Result<(), Failure> {
    let rdp = context.client.call_once(routes::vms_rdp(vm)).await?;
    if rdp.internal {
        output::warn(&format!(
            "{} is on an overlay network; to connect from outside, run `quorate network forward create PORT {vm}:3389` \
             and repeat this command",
            rdp.address
        ));
    }
    match path {
        None if context.format == Format::Table => output::print(&rdp.content),
        None => output::print_result(context.format, &rdp, ""),
        Some(path) => {
            let mut file = create_temporary(path)?;
            file.write_all(rdp.content.as_bytes()).map_err(|error| write_failed(path, error))?;
            persist(file, path)?;
            output::print_result(
                context.format,
                &rdp,
                &format!("connection to {} saved in {}", rdp.address, path.display()),
            )
        }
    }
}

pub(crate) async fn dump(context: &Context, vm: &str, path: &Path) -> Result<(), Failure> {
    let mut terminated = signal(SignalKind::terminate()).map_err(|error| write_failed(path, error))?;
    let download = async {
        // An unusable path must fail before the guest is paused.
        let file = create_temporary(path)?;
        let (size_bytes, content) = context.client.memory_dump(vm).await?;
        let bar = output::progress(context.format, ProgressBar::new(size_bytes).with_style(job::bar_style()));
        receive(content, size_bytes, file, path, &bar).await.map(|()| size_bytes)
    };
    // Dropping the download deletes its temporary file.
    let result = tokio::select! {
        result = download => Some(result?),
        _ = tokio::signal::ctrl_c() => None,
        _ = terminated.recv() => None,
    };
    let size_bytes = result.ok_or_else(|| Failure::Local("the dump was canceled; nothing was saved".to_owned()))?;
    let message = format!("memory of VM {vm} saved in {} ({} MiB)", path.display(), size_bytes >> 20);
    output::print_result(
        context.format,
        &serde_json::json!({"file": path.to_string_lossy(), "bytes": size_bytes}),
        &message,
    )
}

async fn receive<E: Display>(
    content: impl Stream<Item = Result<Bytes, E>>,
    size_bytes: u64,
    mut file: NamedTempFile,
    path: &Path,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let (mut content, mut received) = (pin!(content), 0);
    while received < size_bytes {
        let chunk = match tokio::time::timeout(STALL_TIMEOUT, content.next()).await {
            Ok(Some(chunk)) => chunk.map_err(|error| error.to_string()),
            Ok(None) => Err("the connection closed".to_owned()),
            Err(_) => Err("the transfer stalled".to_owned()),
        };
        let chunk = chunk.map_err(|why| {
            Failure::OperationFailed(format!(
                "the dump ended after {received} of {size_bytes} bytes and was deleted ({why}); check that the VM \
                 still runs, and retry"
            ))
        })?;
        file.write_all(&chunk).map_err(|error| write_failed(path, error))?;
        received += chunk.len() as u64;
        bar.set_position(received);
    }
    persist(file, path)
}

/// A file with mode 0600 next to `path`, which must not exist.
fn create_temporary(path: &Path) -> Result<NamedTempFile, Failure> {
    if path.symlink_metadata().is_ok() {
        return Err(write_failed(path, "it already exists; choose another name"));
    }
    NamedTempFile::with_prefix_in("quorate-partial-", directory_of(path)).map_err(|error| write_failed(path, error))
}

fn persist(file: NamedTempFile, path: &Path) -> Result<(), Failure> {
    file.as_file().sync_all().map_err(|error| write_failed(path, error))?;
    file.persist_noclobber(path).map(drop).map_err(|persist_error| write_failed(path, persist_error.error))
}

fn write_failed(path: &Path, why: impl Display) -> Failure {
    Failure::Local(format!("cannot write {}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[tokio::test]
    async fn only_a_complete_dump_is_saved_and_no_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("core");
        let save = async |file: NamedTempFile, text: &'static str| {
            let content = futures::stream::iter([Ok::<_, String>(Bytes::from(text))]);
            receive(content, 5, file, &path, &ProgressBar::hidden()).await
        };
        let [truncated, first, concurrent] = [(); 3].map(|()| create_temporary(&path).unwrap());
        assert!(matches!(save(truncated, "fir").await, Err(Failure::OperationFailed(_))));
        assert!(!path.exists());
        save(first, "first").await.unwrap();
        assert!(save(concurrent, "other").await.is_err() && create_temporary(&path).is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "first");
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
