//! The lab's file layout. Everything is under one directory, by default `.lab` in the repository.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::state::HostId;

const MAX_ROOT_PATH_BYTES: usize = 80;

/// The directory of one lab.
#[derive(Debug, Clone)]
pub(crate) struct LabDir {
    root: PathBuf,
}

impl LabDir {
    /// `given`, or `.lab` next to the nearest Cargo.lock above the working directory.
    pub(crate) fn find(explicit_dir: Option<&Path>) -> Result<Self> {
        let root = match explicit_dir {
            Some(path) => std::path::absolute(path)?,
            None => {
                let working_dir = std::env::current_dir().context("find the working directory")?;
                let repository =
                    working_dir.ancestors().find(|path| path.join("Cargo.lock").exists()).unwrap_or(&working_dir);
                repository.join(".lab")
            }
        };
        // A socket's path is at most 107 bytes; ours end in names like `sock/host12.console`.
        if root.as_os_str().len() > MAX_ROOT_PATH_BYTES {
            bail!("{} is too long for socket paths: choose a shorter --dir", root.display());
        }
        Ok(Self { root })
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Eight hex digits that distinguish this lab from others on the machine.
    pub(crate) fn path_hash(&self) -> String {
        blake3::hash(self.root.as_os_str().as_encoded_bytes()).to_hex()[..8].to_owned()
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.root.join("state.json")
    }

    pub(crate) fn cache(&self) -> PathBuf {
        self.root.join("cache")
    }

    pub(crate) fn images(&self) -> PathBuf {
        self.root.join("images")
    }

    pub(crate) fn disks(&self) -> PathBuf {
        self.root.join("disks")
    }

    /// The backing file of a host's local disk.
    pub(crate) fn local_disk(&self, host: HostId) -> PathBuf {
        self.disks().join(format!("{host}.raw"))
    }

    /// The backing file of a shared export.
    pub(crate) fn shared_disk(&self, export: &str) -> PathBuf {
        self.disks().join(format!("{export}.raw"))
    }

    pub(crate) fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }

    pub(crate) fn sockets(&self) -> PathBuf {
        self.root.join("sock")
    }

    pub(crate) fn control_socket(&self) -> PathBuf {
        self.sockets().join("control")
    }

    /// A host's socket: `qmp`, `serial`, `agent`, `console` or `nbd`.
    pub(crate) fn host_socket(&self, host: HostId, kind: &str) -> PathBuf {
        self.sockets().join(format!("{host}.{kind}"))
    }

    pub(crate) fn serial_log(&self, host: HostId) -> PathBuf {
        self.logs().join(format!("{host}.serial.log"))
    }

    pub(crate) fn qemu_log(&self, host: HostId) -> PathBuf {
        self.logs().join(format!("{host}.qemu.log"))
    }

    /// The emulator's record of CPU resets, which is the only trace of a triple fault.
    pub(crate) fn reset_log(&self, host: HostId) -> PathBuf {
        self.logs().join(format!("{host}.reset.log"))
    }

    pub(crate) fn daemon_log(&self) -> PathBuf {
        self.logs().join("daemon.log")
    }

    /// The witness file of guest console lines on a host.
    pub(crate) fn console_event_log(&self, host: HostId) -> PathBuf {
        self.root.join(format!("console-{host}.jsonl"))
    }

    /// The witness file of writes to a shared export.
    pub(crate) fn disk_write_log(&self, export: &str) -> PathBuf {
        self.root.join(format!("witness-{export}.jsonl"))
    }
}

/// Replaces a file atomically: a reader sees either the old or the new content.
pub(crate) fn write_atomically(path: &Path, content: &[u8]) -> Result<()> {
    let parent = path.parent().context("the path has no parent directory")?;
    let mut file =
        tempfile::NamedTempFile::new_in(parent).with_context(|| format!("create a file in {}", parent.display()))?;
    file.write_all(content).with_context(|| format!("write {}", path.display()))?;
    file.persist(path).with_context(|| format!("write {}", path.display()))?;
    Ok(())
}
