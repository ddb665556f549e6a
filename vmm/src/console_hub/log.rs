//! Writes `console.log` on a dedicated thread, so that a hung log disk loses output but never delays the guest.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::thread::JoinHandle;

use super::{ConsoleError, LOG_ROTATE_BYTES, Shared};
use crate::sandbox::ThreadRole;
use crate::sync::locked;

pub(super) struct LogThread {
    thread: JoinHandle<()>,
}

impl LogThread {
    pub(super) fn start(path: &Path, shared: Arc<Shared>) -> Result<Self, ConsoleError> {
        let mut file = LogFile::open(path).map_err(|source| ConsoleError::OpenLog { path: path.to_owned(), source })?;
        let thread = ThreadRole::ConsoleLog
            .spawn("", move || {
                while let Some((bytes, lost_bytes)) = next_log_batch(&shared) {
                    if let Err(error) = file.append(&bytes, lost_bytes) {
                        tracing::warn!(path = %file.path.display(), %error, "cannot write the console log");
                    }
                }
            })
            .map_err(ConsoleError::LogThread)?;
        Ok(Self { thread })
    }

    pub(super) fn finish(self, shared: &Shared) {
        locked(&shared.log).closing = true;
        shared.log_wake.notify_one();
        // The buffer is bounded, so the join is quick unless the disk hangs, and the process is about to exit anyway.
        if self.thread.join().is_err() {
            tracing::warn!("the console log thread panicked");
        }
    }
}

fn next_log_batch(shared: &Shared) -> Option<(VecDeque<u8>, u64)> {
    let mut log = locked(&shared.log);
    loop {
        log.writing = !log.bytes.is_empty() || log.lost_bytes > 0;
        if log.writing {
            return Some((std::mem::take(&mut log.bytes), std::mem::take(&mut log.lost_bytes)));
        }
        shared.log_idle.notify_all();
        if log.closing {
            return None;
        }
        log = shared.log_wake.wait(log).unwrap_or_else(PoisonError::into_inner);
    }
}

struct LogFile {
    path: PathBuf,
    file: File,
    len: u64,
}

impl LogFile {
    fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        let len = file.metadata()?.len();
        Ok(Self { path: path.to_owned(), file, len })
    }

    fn append(&mut self, bytes: &VecDeque<u8>, lost_bytes: u64) -> io::Result<()> {
        if lost_bytes > 0 {
            self.write(format!("\r\n[{lost_bytes} bytes of console output lost: slow log]\r\n").as_bytes())?;
        }
        let (first, second) = bytes.as_slices();
        self.write(first)?;
        self.write(second)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.len + bytes.len() as u64 > LOG_ROTATE_BYTES && self.len > 0 {
            self.rotate()?;
        }
        self.file.write_all(bytes)?;
        self.len += bytes.len() as u64;
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        let mut rotated_path = self.path.clone().into_os_string();
        rotated_path.push(".1");
        std::fs::rename(&self.path, rotated_path)?;
        *self = Self::open(&self.path)?;
        Ok(())
    }
}
