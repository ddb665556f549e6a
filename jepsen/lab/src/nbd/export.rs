//! One disk of the block server: a sparse file with the durable data, and a volatile write cache over it.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use anyhow::{Context, Result};
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::watch;

use super::overlay::{Extent, Overlay};
use crate::clock;
use crate::state::HostId;
use crate::witness::{JsonLinesLog, WriteRecord, printable_prefix};

/// Cache limit per host, above which its writes are flushed early, as on a real disk. A disk with `--ignore-flush` has
/// a larger limit.
const VOLATILE_LIMIT_BYTES: usize = 64 << 20;
const IGNORE_FLUSH_LIMIT_BYTES: usize = 1 << 30;

pub(crate) struct Export {
    name: String,
    size: u64,
    backing_file: File,
    ignore_flush: bool,
    overlay: Mutex<Overlay>,
    hung_hosts: watch::Sender<BTreeSet<HostId>>,
    write_log: Option<JsonLinesLog>,
}

/// Checks that a host still has power while the overlay's lock is held.
pub(crate) trait PowerStatus {
    fn is_powered(&self) -> bool;
}

impl Export {
    pub(crate) fn open(name: &str, path: &Path, size: u64, ignore_flush: bool) -> Result<Self> {
        let open = || -> io::Result<File> {
            let file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path)?;
            file.set_len(size)?;
            Ok(file)
        };
        Ok(Self {
            name: name.to_owned(),
            size,
            backing_file: open().with_context(|| format!("open disk {}", path.display()))?,
            ignore_flush,
            overlay: Mutex::default(),
            hung_hosts: watch::channel(BTreeSet::new()).0,
            write_log: None,
        })
    }

    /// Records every write to `path`.
    pub(crate) fn with_write_log(mut self, path: &Path) -> Result<Self> {
        self.write_log = Some(JsonLinesLog::append_to(path)?);
        Ok(self)
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn read(&self, host: &impl PowerStatus, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; length];
        let overlay = self.lock_if_powered(host)?;
        self.backing_file.read_exact_at(&mut buffer, offset)?;
        overlay.apply_to_buffer(offset, &mut buffer);
        Ok(buffer)
    }

    pub(crate) fn write(
        &self,
        id: HostId,
        host: &impl PowerStatus,
        offset: u64,
        data: &Bytes,
        force_unit_access: bool,
    ) -> io::Result<()> {
        let mut overlay = self.lock_if_powered(host)?;
        overlay.write(id, offset, data);
        // Record under the lock, so that records are in the order in which writes became visible.
        self.record(&WriteRecord {
            t_ns: clock::now_ns(),
            host: id.0,
            export: &self.name,
            offset,
            length: data.len(),
            data_prefix: printable_prefix(data),
        });
        if force_unit_access && !self.ignore_flush {
            let extents = overlay.flush_range(id, offset, data.len());
            self.persist(extents)?;
        }
        let limit = if self.ignore_flush { IGNORE_FLUSH_LIMIT_BYTES } else { VOLATILE_LIMIT_BYTES };
        if overlay.volatile_bytes(id) > limit {
            let extents = overlay.flush(id);
            self.persist(extents)?;
        }
        Ok(())
    }

    pub(crate) fn flush(&self, id: HostId, host: &impl PowerStatus) -> io::Result<()> {
        let mut overlay = self.lock_if_powered(host)?;
        if self.ignore_flush {
            return Ok(());
        }
        let extents = overlay.flush(id);
        self.persist(extents)
    }

    pub(crate) fn lose_power(&self, host: HostId) -> usize {
        self.set_hung(host, false);
        self.overlay().lose_power(host)
    }

    pub(crate) fn volatile_bytes(&self, host: HostId) -> usize {
        self.overlay().volatile_bytes(host)
    }

    pub(crate) fn set_hung(&self, host: HostId, hang: bool) {
        self.hung_hosts.send_if_modified(|hosts| if hang { hosts.insert(host) } else { hosts.remove(&host) });
    }

    pub(crate) fn is_hung(&self, host: HostId) -> bool {
        self.hung_hosts.borrow().contains(&host)
    }

    /// Waits until the disk is not hung for this host.
    pub(crate) async fn wait_until_responsive(&self, host: HostId) {
        let mut hung = self.hung_hosts.subscribe();
        // Cannot fail: the sender lives as long as the export.
        let _ = hung.wait_for(|hosts| !hosts.contains(&host)).await;
    }

    pub(crate) fn record(&self, record: &impl Serialize) {
        if let Some(write_log) = &self.write_log {
            write_log.record(record);
        }
    }

    /// Writes extents to the file without a sync. The lab models power loss of hosts, not of this machine, so the page
    /// cache counts as durable and a sync would only slow the disks down.
    fn persist(&self, extents: Vec<Extent>) -> io::Result<()> {
        for extent in extents {
            self.backing_file.write_all_at(&extent.data, extent.offset)?;
        }
        Ok(())
    }

    fn lock_if_powered(&self, host: &impl PowerStatus) -> io::Result<MutexGuard<'_, Overlay>> {
        let overlay = self.overlay();
        if host.is_powered() { Ok(overlay) } else { Err(io::Error::other("the host has no power")) }
    }

    fn overlay(&self) -> MutexGuard<'_, Overlay> {
        self.overlay.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct On;
    struct Off;

    impl PowerStatus for On {
        fn is_powered(&self) -> bool {
            true
        }
    }

    impl PowerStatus for Off {
        fn is_powered(&self) -> bool {
            false
        }
    }

    const HOST: HostId = HostId(1);

    fn disk(directory: &Path, ignore_flush: bool) -> Export {
        Export::open("disk", &directory.join("disk.raw"), 1 << 20, ignore_flush).expect("a disk")
    }

    fn sector(letter: u8) -> Bytes {
        Bytes::from(vec![letter; 512])
    }

    #[test]
    fn a_flushed_write_is_in_the_file_and_an_unflushed_one_is_gone_with_the_power() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = disk(directory.path(), false);
        disk.write(HOST, &On, 0, &sector(b'a'), false).expect("write");
        disk.flush(HOST, &On).expect("flush");
        disk.write(HOST, &On, 512, &sector(b'b'), false).expect("write");
        disk.write(HOST, &On, 1024, &sector(b'f'), true).expect("forced write");
        assert_eq!(disk.lose_power(HOST), 512);
        let bytes = disk.read(&On, 0, 1536).expect("read");
        assert_eq!((bytes[0], bytes[512], bytes[1024]), (b'a', 0, b'f'));
    }

    #[test]
    fn ignore_flush_loses_acknowledged_writes() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = disk(directory.path(), true);
        disk.write(HOST, &On, 0, &sector(b'a'), true).expect("write");
        disk.flush(HOST, &On).expect("flush");
        disk.lose_power(HOST);
        assert_eq!(disk.read(&On, 0, 512).expect("read")[0], 0);
    }

    #[test]
    fn a_host_without_power_reaches_no_disk() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = disk(directory.path(), false);
        assert!(disk.write(HOST, &Off, 0, &sector(b'a'), true).is_err());
        assert!(disk.flush(HOST, &Off).is_err());
        assert_eq!(disk.read(&On, 0, 512).expect("read")[0], 0);
    }
}
