//! The lab's block server: NBD on one Unix socket per host. Its disks lose a host's unflushed writes when that host
//! loses power, and every write to a shared disk is recorded in a witness file.
//!
//! `connection` parses a write (`proto`), and [`export::Export`] stores it in the volatile cache (`overlay`) and
//! records it. FLUSH or FUA moves it to the file.

mod connection;
pub(crate) mod export;
mod overlay;
mod proto;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result};
use tokio::net::UnixListener;
use tokio::sync::watch;

use crate::clock;
use crate::image::root_disk::ROOT_DISK_BYTES;
use crate::paths::LabDir;
use crate::state::{HostId, LabConfig};
use crate::witness::EventRecord;
use export::Export;

/// The export name of each host's local disk, which is backed by a per-host file.
pub(crate) const LOCAL_DISK: &str = "disk";
pub(crate) const LOCAL_DISK_BYTES: u64 = 4 << 30;

/// A guest's root disk. Its file is installed before the server starts.
pub(crate) const ROOT_DISK: &str = "root";

/// The UEFI variable store for that disk.
pub(crate) const UEFI_VARIABLES_DISK: &str = "efivars";

/// Shared exports, attached to every host in this order.
pub(crate) const SHARED_DISKS: &[(&str, u64)] = &[
    ("shared", 1 << 30),
    ("shared1", 64 << 20),
    ("shared2", 64 << 20),
    ("shared3", 64 << 20),
    ("shared4", 64 << 20),
    (ROOT_DISK, ROOT_DISK_BYTES),
    (UEFI_VARIABLES_DISK, 2 << 20),
];

/// A host's power generation, incremented on power loss. That closes all earlier connections and rejects their pending
/// requests.
pub(crate) type Incarnation = u64;

pub(crate) struct BlockServer {
    hosts: BTreeMap<HostId, HostDisks>,
}

/// The disks as one host sees them.
struct HostDisks {
    incarnation: watch::Sender<Incarnation>,
    /// `disk` and the shared exports, by the names that this host uses.
    exports: BTreeMap<&'static str, Arc<Export>>,
}

impl BlockServer {
    /// Opens all files and listens on every host's socket.
    pub(crate) fn start(dir: &LabDir, config: &LabConfig) -> Result<Arc<Self>> {
        std::fs::create_dir_all(dir.disks()).with_context(|| format!("create {}", dir.disks().display()))?;
        let mut shared = BTreeMap::new();
        for (name, size) in SHARED_DISKS {
            let path = dir.shared_disk(name);
            let export =
                Export::open(name, &path, *size, config.ignore_flush)?.with_write_log(&dir.disk_write_log(name))?;
            shared.insert(*name, Arc::new(export));
        }
        let mut hosts = BTreeMap::new();
        for host in config.host_ids() {
            let path = dir.local_disk(host);
            let host_disk = Export::open(&host.to_string(), &path, LOCAL_DISK_BYTES, config.ignore_flush)?;
            let mut exports = shared.clone();
            exports.insert(LOCAL_DISK, Arc::new(host_disk));
            hosts.insert(host, HostDisks { incarnation: watch::channel(1).0, exports });
        }
        let server = Arc::new(Self { hosts });
        for host in config.host_ids() {
            let socket = dir.host_socket(host, "nbd");
            let listener = UnixListener::bind(&socket).with_context(|| format!("listen on {}", socket.display()))?;
            tokio::spawn(Arc::clone(&server).accept(host, listener));
        }
        Ok(server)
    }

    async fn accept(self: Arc<Self>, host: HostId, listener: UnixListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let Some(disks) = self.hosts.get(&host) else { return };
                    let (exports, incarnation) = (disks.exports.clone(), disks.incarnation.subscribe());
                    tokio::spawn(async move {
                        if let Err(error) = connection::serve(host, stream, exports, incarnation).await {
                            tracing::warn!(%host, error = format!("{error:#}"), "disk connection ended");
                        }
                    });
                }
                Err(error) => {
                    tracing::error!(%host, %error, "cannot accept a disk connection");
                    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                }
            }
        }
    }

    /// Cuts a host's power and returns the number of unflushed bytes lost. Its connections close, and none of their
    /// pending requests reaches a disk.
    pub(crate) fn lose_power(&self, host: HostId) -> usize {
        let Some(disks) = self.hosts.get(&host) else { return 0 };
        // Increment first, then drop the cached writes. An operation checks the generation under the overlay's lock, so
        // it is either dropped here or rejected.
        disks.incarnation.send_modify(|number| *number += 1);
        let mut lost_bytes = 0;
        for export in disks.exports.values() {
            lost_bytes += export.lose_power(host);
            export.record(&EventRecord { t_ns: clock::now_ns(), host: host.0, event: "power-loss" });
        }
        lost_bytes
    }

    /// Makes this host's requests to the export hang, or resumes them.
    pub(crate) fn set_hung(&self, host: HostId, export: &str, hang: bool) -> Result<()> {
        let disks = self.hosts.get(&host).with_context(|| format!("this lab has no {host}"))?;
        let names = || disks.exports.keys().copied().collect::<Vec<_>>().join(", ");
        let target =
            disks.exports.get(export).with_context(|| format!("no export {export}: {host} has {}", names()))?;
        target.set_hung(host, hang);
        let event = if hang { "hang" } else { "unhang" };
        target.record(&EventRecord { t_ns: clock::now_ns(), host: host.0, event });
        Ok(())
    }

    /// The host's unflushed bytes on all disks.
    pub(crate) fn volatile_bytes(&self, host: HostId) -> usize {
        let Some(disks) = self.hosts.get(&host) else { return 0 };
        disks.exports.values().map(|export| export.volatile_bytes(host)).sum()
    }

    /// Exports that hang for this host.
    pub(crate) fn hung_exports(&self, host: HostId) -> Vec<&'static str> {
        let Some(disks) = self.hosts.get(&host) else { return Vec::new() };
        disks.exports.iter().filter(|(_, export)| export.is_hung(host)).map(|(name, _)| *name).collect()
    }
}
