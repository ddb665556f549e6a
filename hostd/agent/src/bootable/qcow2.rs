//! Reads the first bytes of a qcow2 image. The library used for guest disks trusts an image's tables, so it runs only
//! in the VMM's sandbox. This code runs as root and only follows two pointers per cluster within one file.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

use flate2::read::DeflateDecoder;
use vmm_control::image::header::{self, HEADER_REGION_BYTES};

const TABLE_ENTRY_BYTES: u64 = 8;

const OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED_FLAG: u64 = 1 << 62;
const ZERO_FLAG: u64 = 1;
/// The qcow2 specification gives the offset of a compressed cluster `62 - (cluster_bits - 8)` bits.
const COMPRESSED_OFFSET_BITS_BASE: u32 = 70;

/// Overlays this image's data on `head`. `None` if the image cannot be read.
pub(crate) fn read_over_backing(path: &Path, mut head: Vec<u8>) -> Option<Vec<u8>> {
    let (mut file, mut header_bytes) = (&File::open(path).ok()?, Vec::new());
    file.take(HEADER_REGION_BYTES as u64).read_to_end(&mut header_bytes).ok()?;
    let header = header::parse(path, &header_bytes, file.seek(SeekFrom::End(0)).ok()?).ok()?;
    let entries_per_table = header.cluster_bytes() / TABLE_ENTRY_BYTES;
    for (cluster, cluster_index) in head.chunks_mut(header.cluster_bytes() as usize).zip(0..) {
        let l2_offset = read_table_entry(file, header.l1_offset, cluster_index / entries_per_table)? & OFFSET_MASK;
        match if l2_offset == 0 { 0 } else { read_table_entry(file, l2_offset, cluster_index % entries_per_table)? } {
            entry if entry & COMPRESSED_FLAG != 0 => {
                // The higher bits hold the sector count.
                file.seek(SeekFrom::Start(entry & ((1 << (COMPRESSED_OFFSET_BITS_BASE - header.cluster_bits)) - 1)))
                    .ok()?;
                DeflateDecoder::new(file.take(2 * header.cluster_bytes())).read_exact(cluster).ok()?;
            }
            entry if entry & ZERO_FLAG != 0 => cluster.fill(0),
            entry if entry & OFFSET_MASK != 0 => file.read_exact_at(cluster, entry & OFFSET_MASK).ok()?,
            _ => {}
        }
    }
    Some(head)
}

fn read_table_entry(file: &File, table: u64, index: u64) -> Option<u64> {
    let mut bytes = [0; 8];
    file.read_exact_at(&mut bytes, table.checked_add(TABLE_ENTRY_BYTES * index)?).ok()?;
    Some(u64::from_be_bytes(bytes))
}
