//! The marker file with which hostd suspends the reset of this host while fencing is disarmed
//! (docs/design/permits.md, *Disarmed fencing*).
//!
//! A file outlives a restart of either process during an outage, and its removal needs no acknowledgement, because
//! the watchdog checks it before every ping.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

#[derive(Debug, Clone)]
pub struct Suspension {
    directory: PathBuf,
}

impl Suspension {
    /// `run_dir` comes from `hostd.toml`.
    pub fn new(run_dir: &Path) -> Suspension {
        Suspension { directory: run_dir.join("watchdog") }
    }

    pub fn marker(&self) -> PathBuf {
        self.directory.join("suspended")
    }

    /// Creates the marker's directory, which shows hostd that the watchdog process supports the marker. Only root may
    /// write there, because the marker lets a guest outlive its lease.
    pub fn announce_support(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)
    }

    /// False while the watchdog process is of an older release, or has never run.
    pub fn is_supported(&self) -> bool {
        self.directory.is_dir()
    }

    /// False if the marker cannot be read, so an error never prevents a reset.
    pub fn is_active(&self) -> bool {
        self.marker().exists()
    }

    pub fn activate(&self) -> io::Result<()> {
        File::create(self.marker()).map(drop)
    }

    /// The removal is durable, in case `run_dir` is not a tmpfs.
    pub fn deactivate(&self) -> io::Result<()> {
        match std::fs::remove_file(self.marker()) {
            Ok(()) => File::open(&self.directory)?.sync_all(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }
}
