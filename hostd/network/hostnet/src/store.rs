//! The record of this host's generations. One atomic write begins a trial, and one ends it, so the record is also the
//! journal from which a boot rolls back.
//!
//! It is next to the files that it describes, and not in hostd's data directory: it stays valid when that is restored,
//! or the host leaves its site, and is readable before the network is up.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::error::{OperationContext, Result};
use crate::files;
use crate::plan::Generation;

const RECORD_FILE: &str = "/etc/quorate/network/state.json";
/// Deleted before a rollback, which must be able to write even if the disk has filled up since.
const RESERVE_FILE: &str = "/etc/quorate/network/reserve";
const RESERVE_BYTES: usize = 2 << 20;
const LOCK_FILE: &str = "/run/quorate-network/lock";
/// The messages between hostd and the trial's unit.
pub(crate) const REQUEST_FILE: &str = "/run/quorate-network/request.json";
pub(crate) const APPLIED_FILE: &str = "/run/quorate-network/applied";
pub(crate) const VERDICT_FILE: &str = "/run/quorate-network/verdict.json";

/// A later version must read it, so a new field needs a default.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NetworkRecord {
    pub(crate) current: Generation,
    pub(crate) trial: Option<RollbackJournal>,
    /// The id of the last change that ended, and why it failed.
    #[serde(rename = "last")]
    pub(crate) last_trial_result: Option<(String, Option<String>)>,
    /// Until `current` has worked after a boot.
    pub(crate) fallback: Option<Fallback>,
    /// Whether `current` is a fallback that was restored.
    pub(crate) is_restored: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RollbackJournal {
    /// `None`: the host has begun the trial by itself.
    pub(crate) id: Option<String>,
    /// The current generation, with its files as they were on disk.
    pub(crate) from: Generation,
    pub(crate) to: Generation,
    pub(crate) management: Option<ManagementAddress>,
    /// The former content, if the trial lets NetworkManager replace it. It may have been written by hand.
    #[serde(default)]
    pub(crate) resolv_conf: Option<Vec<u8>>,
}

/// How the cluster address was configured before a trial.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ManagementAddress {
    pub(crate) address: IpNet,
    /// The interface, and then those below it.
    pub(crate) interfaces: Vec<String>,
    pub(crate) gateway: Option<IpAddr>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Fallback {
    pub(crate) generation: Generation,
    /// The hosts and gateways that responded to pings when the change was kept.
    pub(crate) responders: BTreeSet<IpAddr>,
}

impl NetworkRecord {
    pub(crate) fn read() -> Result<NetworkRecord> {
        Ok(files::read_json(Path::new(RECORD_FILE))?.unwrap_or_default())
    }

    pub(crate) fn write(&self) -> Result {
        files::write_json(Path::new(RECORD_FILE), self)
    }
}

/// Waits until no other process changes the network. hostd never takes it, so a frozen hostd blocks nothing.
pub(crate) fn lock() -> Result<File> {
    let file = files::create_parent(Path::new(LOCK_FILE)).and_then(|_| File::create(LOCK_FILE));
    file.and_then(|file| file.lock().map(|()| file)).with_operation(format!("lock {LOCK_FILE}"))
}

pub(crate) fn reserve_space() -> Result {
    // A compressing file system would store zeros in no space at all.
    let mut bytes = vec![0; RESERVE_BYTES];
    let read_result =
        File::open("/dev/urandom").and_then(|mut source| std::io::Read::read_exact(&mut source, &mut bytes));
    read_result.with_operation("read /dev/urandom")?;
    files::write(Path::new(RESERVE_FILE), &bytes)
}

pub(crate) fn release_reserved_space() -> Result {
    files::remove(Path::new(RESERVE_FILE))
}
