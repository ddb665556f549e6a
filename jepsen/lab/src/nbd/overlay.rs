//! A disk's volatile write cache: unflushed sectors, by the host that wrote them. It does no I/O; the server writes the
//! result of [`Overlay::flush`] to the durable file.
//!
//! A shared disk has several writers, and all see the newest write at once. A host's power loss drops only its
//! unflushed sectors, which exposes any older write of another host. At most one version per host is kept for a sector,
//! because a flush or power loss always covers all of that host's versions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::state::HostId;

/// The request alignment, which the handshake advertises.
pub(crate) const SECTOR_BYTES: usize = 512;

struct SectorVersion {
    writer: HostId,
    data: Bytes,
}

/// Bytes that became durable: consecutive sectors starting at `offset`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub offset: u64,
    pub data: Vec<u8>,
}

/// Extents are merged up to this size, so that a flush needs no single huge buffer.
const MAX_EXTENT_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Overlay {
    /// Versions of each sector, oldest first, at most one per writer.
    sectors: BTreeMap<u64, Vec<SectorVersion>>,
    dirty: BTreeMap<HostId, BTreeSet<u64>>,
}

impl Overlay {
    /// Caches a write, which is visible to all readers at once. `offset` and the length are multiples of
    /// [`SECTOR_BYTES`], as checked when the request was parsed.
    pub(crate) fn write(&mut self, writer: HostId, offset: u64, data: &Bytes) {
        debug_assert!(offset.is_multiple_of(SECTOR_BYTES as u64) && data.len().is_multiple_of(SECTOR_BYTES));
        let dirty = self.dirty.entry(writer).or_default();
        for (number, at) in (0..data.len()).step_by(SECTOR_BYTES).enumerate() {
            let sector = offset / SECTOR_BYTES as u64 + number as u64;
            let versions = self.sectors.entry(sector).or_default();
            versions.retain(|version| version.writer != writer);
            versions.push(SectorVersion { writer, data: data.slice(at..at + SECTOR_BYTES) });
            dirty.insert(sector);
        }
    }

    /// Overlays the cached sectors on `buffer`, which holds the durable data from `offset` on.
    pub(crate) fn apply_to_buffer(&self, offset: u64, buffer: &mut [u8]) {
        let first_sector = offset / SECTOR_BYTES as u64;
        let end = first_sector + (buffer.len() / SECTOR_BYTES) as u64;
        for (sector, versions) in self.sectors.range(first_sector..end) {
            let Some(newest) = versions.last() else { continue };
            let at = usize::try_from(sector - first_sector).unwrap_or(usize::MAX) * SECTOR_BYTES;
            if let Some(target) = buffer.get_mut(at..at + SECTOR_BYTES) {
                target.copy_from_slice(&newest.data);
            }
        }
    }

    /// Flushes all of a host's writes. The caller must write the returned extents to the file.
    pub(crate) fn flush(&mut self, writer: HostId) -> Vec<Extent> {
        let sectors = self.dirty.remove(&writer).unwrap_or_default();
        self.take_extents(writer, sectors)
    }

    /// Makes one range of a host's writes durable (a write with FUA).
    pub(crate) fn flush_range(&mut self, writer: HostId, offset: u64, length: usize) -> Vec<Extent> {
        let first_sector = offset / SECTOR_BYTES as u64;
        let end = first_sector + (length / SECTOR_BYTES) as u64;
        let Some(dirty) = self.dirty.get_mut(&writer) else { return Vec::new() };
        let sectors: BTreeSet<u64> = dirty.range(first_sector..end).copied().collect();
        for sector in &sectors {
            dirty.remove(sector);
        }
        self.take_extents(writer, sectors)
    }

    /// Drops a host's unflushed writes and returns their size in bytes.
    pub(crate) fn lose_power(&mut self, writer: HostId) -> usize {
        let lost = self.dirty.remove(&writer).unwrap_or_default();
        for sector in &lost {
            if let Some(versions) = self.sectors.get_mut(sector) {
                versions.retain(|version| version.writer != writer);
                if versions.is_empty() {
                    self.sectors.remove(sector);
                }
            }
        }
        lost.len() * SECTOR_BYTES
    }

    /// The host's unflushed bytes.
    pub(crate) fn volatile_bytes(&self, writer: HostId) -> usize {
        self.dirty.get(&writer).map_or(0, |sectors| sectors.len() * SECTOR_BYTES)
    }

    /// Removes the writer's versions of `sectors` and all older ones, which the durable data supersedes.
    fn take_extents(&mut self, writer: HostId, sectors: BTreeSet<u64>) -> Vec<Extent> {
        let mut extents: Vec<Extent> = Vec::new();
        for sector in sectors {
            let Some(versions) = self.sectors.get_mut(&sector) else { continue };
            let Some(writer_index) = versions.iter().position(|version| version.writer == writer) else { continue };
            let flushed_versions = versions.drain(..=writer_index).collect::<Vec<_>>();
            if versions.is_empty() {
                self.sectors.remove(&sector);
            }
            for older in &flushed_versions[..writer_index] {
                if let Some(dirty) = self.dirty.get_mut(&older.writer) {
                    dirty.remove(&sector);
                }
            }
            let offset = sector * SECTOR_BYTES as u64;
            let data = &flushed_versions[writer_index].data;
            match extents.last_mut() {
                Some(last) if last.offset + last.data.len() as u64 == offset && last.data.len() < MAX_EXTENT_BYTES => {
                    last.data.extend_from_slice(data);
                }
                _ => extents.push(Extent { offset, data: data.to_vec() }),
            }
        }
        extents
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: HostId = HostId(1);
    const B: HostId = HostId(2);

    /// A disk of eight sectors: durable bytes under an overlay.
    struct Disk {
        durable: Vec<u8>,
        overlay: Overlay,
    }

    impl Disk {
        fn blank() -> Self {
            Self { durable: vec![b'.'; 8 * SECTOR_BYTES], overlay: Overlay::default() }
        }

        fn write(&mut self, host: HostId, sector: usize, letters: &str) {
            let data: Vec<u8> = letters.bytes().flat_map(|letter| [letter; SECTOR_BYTES]).collect();
            self.overlay.write(host, (sector * SECTOR_BYTES) as u64, &data.into());
        }

        fn apply(&mut self, extents: Vec<Extent>) {
            for extent in extents {
                let at = extent.offset as usize;
                self.durable[at..at + extent.data.len()].copy_from_slice(&extent.data);
            }
        }

        fn flush(&mut self, host: HostId) {
            let extents = self.overlay.flush(host);
            self.apply(extents);
        }

        /// One letter per sector, as every host reads them.
        fn text(&self) -> String {
            let mut bytes = self.durable.clone();
            self.overlay.apply_to_buffer(0, &mut bytes);
            bytes.chunks(SECTOR_BYTES).map(|sector| sector[0] as char).collect()
        }
    }

    #[test]
    fn flushed_writes_survive_power_loss_and_others_do_not() {
        let mut disk = Disk::blank();
        disk.write(A, 0, "aa");
        disk.flush(A);
        disk.write(A, 1, "AA");
        assert_eq!(disk.text(), "aAA.....");
        assert_eq!(disk.overlay.lose_power(A), 2 * SECTOR_BYTES);
        assert_eq!(disk.text(), "aa......");
    }

    #[test]
    fn power_loss_of_one_host_leaves_the_writes_of_another() {
        let mut disk = Disk::blank();
        disk.write(A, 0, "aaa");
        disk.write(B, 1, "b");
        assert_eq!(disk.text(), "aba.....");
        disk.overlay.lose_power(B);
        assert_eq!(disk.text(), "aaa.....");
        disk.write(B, 1, "b");
        disk.overlay.lose_power(A);
        assert_eq!(disk.text(), ".b......");
    }

    #[test]
    fn a_flush_of_the_newer_write_buries_the_older_one_of_another_host() {
        let mut disk = Disk::blank();
        disk.write(A, 0, "a");
        disk.write(B, 0, "b");
        disk.flush(B);
        assert_eq!(disk.overlay.volatile_bytes(A), 0);
        disk.flush(A);
        assert_eq!(disk.text(), "b.......", "what A wrote before B must not come back");
    }

    #[test]
    fn a_flush_of_the_older_write_stays_below_the_newer_one() {
        let mut disk = Disk::blank();
        disk.write(A, 0, "a");
        disk.write(B, 0, "b");
        disk.flush(A);
        assert_eq!(disk.text(), "b.......");
        disk.overlay.lose_power(B);
        assert_eq!(disk.text(), "a.......");
    }

    #[test]
    fn a_forced_write_is_durable_alone() {
        let mut disk = Disk::blank();
        disk.write(A, 0, "aaaa");
        disk.write(A, 2, "f");
        let extents = disk.overlay.flush_range(A, 2 * SECTOR_BYTES as u64, SECTOR_BYTES);
        disk.apply(extents);
        disk.overlay.lose_power(A);
        assert_eq!(disk.text(), "..f.....");
    }

    #[test]
    fn consecutive_sectors_reach_the_file_as_one_extent() {
        let mut disk = Disk::blank();
        disk.write(A, 3, "c");
        disk.write(A, 1, "ab");
        disk.write(A, 6, "x");
        let extents = disk.overlay.flush(A);
        let shape: Vec<_> = extents.iter().map(|extent| (extent.offset, extent.data.len())).collect();
        assert_eq!(shape, [(512, 3 * SECTOR_BYTES), (6 * 512, SECTOR_BYTES)]);
    }
}
