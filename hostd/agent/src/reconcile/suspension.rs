//! The state files of the guests that are suspended on this host: `<data_dir>/asleep/<vm>.<suspension>`.
//!
//! A file gets its final name only when it is complete and synced. Partial files are deleted when hostd starts. Files
//! that the log no longer refers to are discarded by [`super::plan`], so no guest resumes from stale state.

use std::collections::BTreeSet;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use backon::{ConstantBuilder, Retryable};
use statemachine::ids::{MigrationId, VmId};
use thiserror::Error;
use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, copy, copy_buf, sink};
use vmm_control::Call;

use super::vmm_client::{ClientError, raw_stream};
use crate::migration::source::{TransferError, wait_for_save_result};

/// Buffer size for copies between the VMM and the file.
const BUFFER_BYTES: usize = 1 << 20;
/// Maximum number of bytes read from the VMM during a resume.
const RESPONSE_MAX_BYTES: u64 = 64 << 10;
/// Retry delay and attempts while waiting for a new VMM to listen.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(100);
const CONNECT_ATTEMPTS: usize = 300;
/// The extension of a partial file.
const PARTIAL_EXTENSION: &str = "part";

#[derive(Debug, Error)]
pub(crate) enum SuspendError {
    #[error("cannot write {path}: {source}; check the free space")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot read {path}: {source}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Vmm(#[from] ClientError),
    #[error(transparent)]
    Transfer(#[from] TransferError),
}

/// The directory of state files. Only root has access, because the files contain guest memory.
#[derive(Debug, Clone)]
pub(crate) struct SavedStateStore {
    dir: PathBuf,
}

impl SavedStateStore {
    pub(crate) fn new(dir: PathBuf) -> SavedStateStore {
        SavedStateStore { dir }
    }

    pub(crate) fn path(&self, vm: VmId, suspension: MigrationId) -> PathBuf {
        self.dir.join(format!("{vm}.{suspension}"))
    }

    fn partial_path(&self, vm: VmId, suspension: MigrationId) -> PathBuf {
        self.dir.join(format!("{vm}.{suspension}.{PARTIAL_EXTENSION}"))
    }

    /// Lists the suspended guests and deletes partial files. Blocking.
    pub(crate) fn scan(&self) -> io::Result<BTreeSet<(VmId, MigrationId)>> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
            entries => entries?,
        };
        let mut state_files = BTreeSet::new();
        for entry in entries {
            let path = entry?.path();
            match parse_name(&path) {
                Some(key) => {
                    state_files.insert(key);
                }
                None if path.extension().is_some_and(|extension| extension == PARTIAL_EXTENSION) => {
                    if let Err(error) = fs::remove_file(&path) {
                        tracing::warn!("cannot delete the partial state file {}: {error}", path.display());
                    }
                }
                None => tracing::warn!("ignoring {}, which is not a state file", path.display()),
            }
        }
        Ok(state_files)
    }

    /// Saves the guest behind this control socket and leaves it paused. Returns the file size in bytes.
    pub(crate) async fn save(&self, socket: &Path, vm: VmId, suspension: MigrationId) -> Result<u64, SuspendError> {
        let final_path = self.path(vm, suspension);
        let partial_path = self.partial_path(vm, suspension);
        let saved = self.write(socket, suspension, &partial_path).await;
        let write_error = |source| SuspendError::Write { path: final_path.clone(), source };
        match saved {
            Ok(bytes) => {
                tokio::fs::rename(&partial_path, &final_path).await.map_err(write_error)?;
                File::open(&self.dir).await.map_err(write_error)?.sync_all().await.map_err(write_error)?;
                Ok(bytes)
            }
            Err(error) => {
                // If this fails, the next start of hostd deletes the file.
                let _ = tokio::fs::remove_file(&partial_path).await;
                Err(error)
            }
        }
    }

    /// Creates the directory and syncs its parent, so that it is as durable as its files.
    pub(crate) fn create_dir(&self) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        self.dir.parent().map_or(Ok(()), |parent| fs::File::open(parent)?.sync_all())
    }

    async fn write(&self, socket: &Path, suspension: MigrationId, partial_path: &Path) -> Result<u64, SuspendError> {
        let write_error = |source| SuspendError::Write { path: partial_path.to_owned(), source };
        self.create_dir().map_err(write_error)?;
        let mut options = OpenOptions::new();
        let mut file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(partial_path)
            .await
            .map_err(write_error)?;
        let call = Call::SaveAttach { migration: Some(suspension.0), live: None };
        let mut vmm_stream = BufReader::with_capacity(BUFFER_BYTES, raw_stream(socket, call).await?);
        let bytes = copy_buf(&mut vmm_stream, &mut file).await.map_err(write_error)?;
        file.flush().await.map_err(write_error)?;
        file.sync_all().await.map_err(write_error)?;
        drop(vmm_stream);
        wait_for_save_result(socket).await?;
        Ok(bytes)
    }

    /// Sends the state file to the VMM behind this control socket. The VMM's status or exit shows the result.
    pub(crate) async fn resume(&self, socket: &Path, vm: VmId, suspension: MigrationId) -> Result<(), SuspendError> {
        let path = self.path(vm, suspension);
        let read_error = |source| SuspendError::Read { path: path.clone(), source };
        let mut file = BufReader::with_capacity(BUFFER_BYTES, File::open(&path).await.map_err(read_error)?);
        let attach = || raw_stream(socket, Call::RestoreAttach);
        let backoff = ConstantBuilder::default().with_delay(CONNECT_RETRY_DELAY).with_max_times(CONNECT_ATTEMPTS);
        let mut vmm_stream = attach.retry(backoff).when(|error| matches!(error, ClientError::Connect { .. })).await?;
        copy_buf(&mut file, &mut vmm_stream).await.map_err(read_error)?;
        vmm_stream.shutdown().await.map_err(read_error)?;
        copy(&mut vmm_stream.take(RESPONSE_MAX_BYTES), &mut sink()).await.map_err(read_error)?;
        Ok(())
    }

    /// Deletes a state file, even one that is being written. The partial name goes first, so that a concurrent rename
    /// has either finished or fails. Blocking.
    pub(crate) fn discard(&self, vm: VmId, suspension: MigrationId) -> io::Result<()> {
        for path in [self.partial_path(vm, suspension), self.path(vm, suspension)] {
            match fs::remove_file(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        Ok(())
    }
}

/// Parses `<vm>.<suspension>`.
fn parse_name(path: &Path) -> Option<(VmId, MigrationId)> {
    let (vm, suspension) = path.file_name()?.to_str()?.split_once('.')?;
    Some((vm.parse().ok()?, suspension.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_files_are_listed_and_partial_ones_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let suspended = SavedStateStore::new(dir.path().join("asleep"));
        assert_eq!(suspended.scan().unwrap(), BTreeSet::new(), "no guest has been suspended yet");
        fs::create_dir(dir.path().join("asleep")).unwrap();
        let (vm, suspension) = (VmId::default(), MigrationId(17));
        let (whole, part) = (suspended.path(vm, suspension), dir.path().join(format!("asleep/{vm}.18.part")));
        fs::write(&whole, "a guest").unwrap();
        fs::write(&part, "half a gue").unwrap();
        assert_eq!(suspended.scan().unwrap(), BTreeSet::from([(vm, suspension)]));
        assert!(whole.exists() && !part.exists());
        let being_written = suspended.partial_path(vm, suspension);
        fs::write(&being_written, "half a gue").unwrap();
        suspended.discard(vm, suspension).unwrap();
        assert!(!whole.exists() && !being_written.exists());
        suspended.discard(vm, suspension).unwrap();
    }
}
