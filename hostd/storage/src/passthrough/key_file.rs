//! Keeps the guest's key across a restart of hostd and a reset of the guest.

use std::io;
use std::path::PathBuf;

use common::atomic_file::{AtomicFile, Fsync};
use serde::{Deserialize, Serialize};

use crate::{PathContext, Result};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GuestKeys {
    /// Zero if the guest is not registered.
    pub(super) current: u64,
    /// A path that was down when the guest replaced or removed its key still has one of these.
    pub(super) former: Vec<u64>,
    /// At most one, because two such paths would confirm each other.
    pub(super) unconfirmed: Option<UnconfirmedRegistration>,
}

/// A path may have got a key that a preempt had removed just before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnconfirmedRegistration {
    pub(super) path: String,
    pub(super) key: u64,
    /// The generation at which the LUN still listed the key.
    pub(super) generation: u32,
}

pub(super) struct KeyFile {
    path: PathBuf,
    saved: GuestKeys,
}

impl KeyFile {
    pub(super) fn load(path: PathBuf) -> (KeyFile, GuestKeys) {
        let text = std::fs::read(&path).unwrap_or_default();
        let keys: GuestKeys = serde_json::from_slice(&text).unwrap_or_default();
        (KeyFile { path, saved: keys.clone() }, keys)
    }

    pub(super) fn save(&mut self, keys: &GuestKeys) -> Result {
        if *keys != self.saved {
            let text = serde_json::to_vec(keys).map_err(io::Error::other);
            text.and_then(|text| AtomicFile::new(&self.path, Fsync::Nothing).write(&text))
                .io_context("write", &self.path)?;
            self.saved = keys.clone();
        }
        Ok(())
    }
}
