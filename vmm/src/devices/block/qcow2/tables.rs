//! Validates the L1 table and the refcounts of all metadata before a qcow2 image is used.
//!
//! A table cluster with a refcount of zero would be allocated for guest data, which lets the guest overwrite the
//! image's tables. A power loss can leave such refcounts, and [`repair`](super::repair) fixes them before the image is
//! written.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use super::ImageError;
use super::counts::{RefcountTable, has_nonzero_refcount};
use super::header::Header;

const REFTABLE_RESERVED_MASK: u64 = 0x1ff;

/// Positioned reads that return zeros beyond the end of the file.
pub trait ReadAt {
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>>;
}

/// The tables that the header references.
#[derive(Debug)]
pub struct Tables {
    /// The L1 table.
    pub l1: Vec<u64>,
    /// The clusters of all L2 tables.
    pub l2_tables: BTreeSet<u64>,
    /// The clusters of the refcount blocks, by table index; zero for none.
    pub refblocks: Vec<u64>,
    /// Header and table clusters whose refcount is zero, in ascending order.
    pub clusters_without_refcount: Vec<u64>,
}

/// Validates the tables that the header references. `file_bytes` is the length of the file.
pub fn check(path: &Path, header: &Header, file: &dyn ReadAt, file_bytes: u64) -> Result<Tables, ImageError> {
    let reader = Reader { path, header, file, file_bytes };
    let l1 = reader.entries(header.l1_offset, header.l1_entries)?;
    let l2_tables = reader.l2_tables(&l1)?;
    let refblocks = reader.refblocks()?;
    let clusters_without_refcount = reader.uncounted_clusters(&l2_tables, &refblocks)?;
    Ok(Tables { l1, l2_tables, refblocks, clusters_without_refcount })
}

struct Reader<'a> {
    path: &'a Path,
    header: &'a Header,
    file: &'a dyn ReadAt,
    file_bytes: u64,
}

impl Reader<'_> {
    fn damaged(&self, reason: impl Into<String>) -> ImageError {
        ImageError::Damaged { path: self.path.to_owned(), reason: reason.into() }
    }

    fn read(&self, offset: u64, len: u64) -> Result<Vec<u8>, ImageError> {
        let read_error = |source| ImageError::Read { path: self.path.to_owned(), source };
        let len = usize::try_from(len).map_err(|_| read_error(io::ErrorKind::OutOfMemory.into()))?;
        self.file.read_at(offset, len).map_err(read_error)
    }

    fn entries(&self, offset: u64, count: u64) -> Result<Vec<u64>, ImageError> {
        let bytes = self.read(offset, count * 8)?;
        let (words, _) = bytes.as_chunks::<8>();
        Ok(words.iter().map(|word| u64::from_be_bytes(*word)).collect())
    }

    /// Validates a table offset and returns its cluster number.
    fn cluster(&self, table_name: &str, offset: u64) -> Result<u64, ImageError> {
        if !offset.is_multiple_of(self.header.cluster_bytes()) {
            return Err(self.damaged(format!("{table_name} at {offset} is not cluster-aligned")));
        }
        // A table is written whole, so the file does not end within one.
        if offset.checked_add(self.header.cluster_bytes()).is_none_or(|end| end > self.file_bytes) {
            return Err(self.damaged(format!("{table_name} at {offset} extends beyond the end of the file")));
        }
        Ok(offset >> self.header.cluster_bits)
    }

    /// The clusters of all L2 tables.
    fn l2_tables(&self, l1: &[u64]) -> Result<BTreeSet<u64>, ImageError> {
        const OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
        const RESERVED_MASK: u64 = 0x7f00_0000_0000_01ff;
        let mut table_clusters = BTreeSet::new();
        for entry in l1 {
            if entry & RESERVED_MASK != 0 {
                return Err(self.damaged(format!("L1 entry {entry:#x} has reserved bits set")));
            }
            if entry & OFFSET_MASK != 0 && !table_clusters.insert(self.cluster("an L2 table", entry & OFFSET_MASK)?) {
                return Err(self.damaged(format!("two L1 entries share the L2 table at {:#x}", entry & OFFSET_MASK)));
            }
        }
        Ok(table_clusters)
    }

    /// The clusters of the refcount blocks, by table index; zero for none.
    fn refblocks(&self) -> Result<Vec<u64>, ImageError> {
        let count = self.header.reftable_clusters * self.header.cluster_bytes() / 8;
        let mut seen_clusters = BTreeSet::new();
        let mut blocks = Vec::new();
        for entry in self.entries(self.header.reftable_offset, count)? {
            if entry & REFTABLE_RESERVED_MASK != 0 {
                return Err(self.damaged(format!("refcount table entry {entry:#x} has reserved bits set")));
            }
            let cluster = if entry == 0 { 0 } else { self.cluster("a refcount block", entry)? };
            if cluster != 0 && !seen_clusters.insert(cluster) {
                return Err(self.damaged(format!("two refcount table entries share the block at {entry:#x}")));
            }
            blocks.push(cluster);
        }
        Ok(blocks)
    }

    /// Returns the header and table clusters whose refcount is zero. Fails if tables overlap or a cluster has no
    /// refcount block.
    fn uncounted_clusters(&self, l2_tables: &BTreeSet<u64>, refblocks: &[u64]) -> Result<Vec<u64>, ImageError> {
        let header = self.header;
        let cluster_range = |offset: u64, bytes: u64| {
            let first = offset >> header.cluster_bits;
            first..first + bytes.div_ceil(header.cluster_bytes())
        };
        let mut metadata_clusters = BTreeSet::from([0]);
        let tables = cluster_range(header.l1_offset, header.l1_entries * 8)
            .chain(cluster_range(header.reftable_offset, header.reftable_clusters * header.cluster_bytes()))
            .chain(l2_tables.iter().copied())
            .chain(refblocks.iter().copied().filter(|cluster| *cluster != 0));
        for cluster in tables {
            if !metadata_clusters.insert(cluster) {
                return Err(self.damaged(format!("two tables share cluster {cluster}")));
            }
        }
        let blocks: Vec<u64> = refblocks.iter().map(|cluster| cluster << header.cluster_bits).collect();
        let counts =
            RefcountTable { cluster_bits: header.cluster_bits, refcount_order: header.refcount_order, blocks: &blocks };
        let mut cached_block: Option<(u64, Vec<u8>)> = None;
        let mut uncounted = Vec::new();
        // In ascending order, so that each block is read once.
        for cluster in metadata_clusters {
            let Some((block, index)) = counts.locate(cluster) else {
                return Err(self.damaged(format!("cluster {cluster} holds a table but has no refcount block")));
            };
            if cached_block.as_ref().is_none_or(|(cached_offset, _)| *cached_offset != block) {
                cached_block = Some((block, self.read(block, header.cluster_bytes())?));
            }
            let bytes = cached_block.as_ref().map(|(_, bytes)| &bytes[..]).unwrap_or_default();
            if !has_nonzero_refcount(bytes, index, header.refcount_order) {
                uncounted.push(cluster);
            }
        }
        Ok(uncounted)
    }
}
