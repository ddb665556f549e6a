//! Repairs refcounts that a power loss left too low, before the image is written.
//!
//! Pointers are written last, so they are correct: a referenced cluster is in use regardless
//! of its refcount. Leaked clusters only waste space, and are left to `qemu-img check -r leaks`.

use std::path::Path;

use super::ImageError;
use super::counts::{RefcountTable, WriteAt, has_nonzero_refcount};
use super::header::Header;
use super::tables::Tables;

const MAX_OFFSET_BITS: u32 = 56;
const COMPRESSED_DESCRIPTOR_BITS: u32 = 62;

const OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED_FLAG: u64 = 1 << 62;
const SECTOR_BYTES: u64 = 512;

/// Scans all L2 tables, because if a table's refcount is missing, data refcounts may be missing too.
pub fn repair(path: &Path, header: &Header, tables: &Tables, file: &impl WriteAt) -> Result<(), ImageError> {
    let read_error = |source| ImageError::Read { path: path.to_owned(), source };
    let damage_error = |reason: String| ImageError::Damaged { path: path.to_owned(), reason };
    let blocks: Vec<u64> = tables.refblocks.iter().map(|cluster| cluster << header.cluster_bits).collect();
    let counts =
        RefcountTable { cluster_bits: header.cluster_bits, refcount_order: header.refcount_order, blocks: &blocks };
    let ensure_refcount = |cluster: u64| match counts.ensure_referenced(file, cluster) {
        Ok(true) => Ok(()),
        Ok(false) => Err(damage_error(format!("cluster {cluster} is in use but has no refcount block"))),
        Err(source) => Err(read_error(source)),
    };
    let mut cached_block: Option<(u64, Vec<u8>)> = None;
    for table in &tables.l2_tables {
        let bytes = file.read_at(table << header.cluster_bits, header.cluster_bytes() as usize).map_err(read_error)?;
        let (words, _) = bytes.as_chunks::<8>();
        let mut data_clusters: Vec<u64> =
            words.iter().flat_map(|word| entry_clusters(u64::from_be_bytes(*word), header.cluster_bits)).collect();
        data_clusters.sort_unstable();
        data_clusters.dedup();
        for cluster in data_clusters {
            if tables.l2_tables.contains(&cluster) || tables.clusters_without_refcount.binary_search(&cluster).is_ok() {
                return Err(damage_error(format!("cluster {cluster} holds both a table and guest data")));
            }
            let Some((block, index)) = counts.locate(cluster) else {
                return Err(damage_error(format!("cluster {cluster} is in use but has no refcount block")));
            };
            if cached_block.as_ref().is_none_or(|(cached_offset, _)| *cached_offset != block) {
                cached_block = Some((block, file.read_at(block, header.cluster_bytes() as usize).map_err(read_error)?));
            }
            if !cached_block
                .as_ref()
                .is_some_and(|(_, bytes)| has_nonzero_refcount(bytes, index, header.refcount_order))
            {
                ensure_refcount(cluster)?;
            }
        }
    }
    // Last, because only these make the next open resume a repair that has failed or was interrupted.
    for cluster in &tables.clusters_without_refcount {
        ensure_refcount(*cluster)?;
    }
    tracing::warn!(
        path = %path.display(),
        tables = tables.clusters_without_refcount.len(),
        "repaired the refcounts of a qcow2 image after an unclean host shutdown"
    );
    Ok(())
}

/// The clusters that an L2 entry points to.
fn entry_clusters(entry: u64, cluster_bits: u32) -> std::ops::Range<u64> {
    if entry & COMPRESSED_FLAG == 0 {
        let cluster = (entry & OFFSET_MASK) >> cluster_bits;
        return if entry & OFFSET_MASK == 0 { 0..0 } else { cluster..cluster + 1 };
    }
    // The low bits are the offset, of which at most 56 count; the bits above them are the number of additional sectors.
    let offset_bits = COMPRESSED_DESCRIPTOR_BITS - (cluster_bits - 8);
    let offset = entry & ((1 << offset_bits.min(MAX_OFFSET_BITS)) - 1);
    let sectors = (entry & (COMPRESSED_FLAG - 1)) >> offset_bits;
    let end = offset / SECTOR_BYTES * SECTOR_BYTES + (sectors + 1) * SECTOR_BYTES;
    offset >> cluster_bits..end.div_ceil(1 << cluster_bits)
}
