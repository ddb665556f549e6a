//! Decides whether an uploaded qcow2 image may become a volume without conversion.
//!
//! The image is untrusted, and the VMM will write to it. So it must be one that a conversion could have produced: the
//! default geometry, no optional feature, no other file, and each cluster used at most once. Any other is converted.

use std::path::Path;

use vmm_control::image::header;

use crate::Result;
use crate::direct::DirectFile;
use crate::qemu_img::{self, BlockNode, MappedRange, ProgressCallback};

const EXTENSION_HEADER_BYTES: usize = 8;
const EXTENSION_LENGTH_FIELD: usize = 4;
const CLUSTER_BYTES: usize = 64 << 10;
const FEATURE_NAME_TABLE_EXTENSION: usize = 0x6803_f857;
const VERSION: u32 = 3;
const CLUSTER_BITS: u32 = 16;
const REFCOUNT_ORDER: u32 = 4;
const HEADER_LENGTH_FIELD: usize = 100;
const HEADER_BYTES_MAX: usize = 112;
const BACKING_FILE_FIELDS: std::ops::Range<usize> = 8..20;
const CRYPT_METHOD_FIELD: std::ops::Range<usize> = 32..36;
const SNAPSHOT_AND_FEATURE_FIELDS: std::ops::Range<usize> = 60..96;

/// `map` is that of the whole image, and `bytes` the length of its file.
pub(crate) fn is_plain(
    path: &Path,
    bytes: u64,
    map: &[MappedRange],
    on_progress: ProgressCallback<'_>,
) -> Result<bool> {
    let file = DirectFile::open(path, false)?;
    let first_cluster = file.read(0, CLUSTER_BYTES)?;
    let Ok(header) = header::parse(path, &first_cluster, bytes) else { return Ok(false) };
    // Compressed data has no offset. Zeros that have one are preallocated, and a conversion frees them.
    if (header.version, header.cluster_bits, header.refcount_order) != (VERSION, CLUSTER_BITS, REFCOUNT_ORDER)
        // The check accepts a last table that is cut short, and the VMM does not.
        || !bytes.is_multiple_of(CLUSTER_BYTES as u64)
        || !has_no_optional_features(&first_cluster)
        || map.iter().any(|extent| extent.zero == extent.offset.is_some())
        || qemu_img::check_image_end(&BlockNode::single(path, "qcow2"), on_progress)?.is_none_or(|end| end < bytes)
    {
        return Ok(false);
    }
    // The check has compared the refcounts with the references, but accepts a cluster that is both data and a table.
    let table = file.read(header.reftable_offset, header.reftable_clusters as usize * CLUSTER_BYTES)?;
    for block in table.as_chunks::<8>().0.iter().map(|entry| u64::from_be_bytes(*entry)).filter(|block| *block != 0) {
        on_progress(0.0)?;
        if file.read(block, CLUSTER_BYTES)?.as_chunks::<2>().0.iter().any(|count| u16::from_be_bytes(*count) > 1) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// `start` is the first cluster of a version 3 image.
fn has_no_optional_features(first_cluster: &[u8]) -> bool {
    let u32_at =
        |at: usize| first_cluster.get(at..).and_then(<[u8]>::first_chunk).map(|it| u32::from_be_bytes(*it) as usize);
    let only_feature_names = || {
        let first_extension = u32_at(HEADER_LENGTH_FIELD).filter(|header_bytes| *header_bytes <= HEADER_BYTES_MAX)?;
        let end_marker = if u32_at(first_extension)? == FEATURE_NAME_TABLE_EXTENSION {
            first_extension + EXTENSION_HEADER_BYTES + u32_at(first_extension + EXTENSION_LENGTH_FIELD)?
        } else {
            first_extension
        };
        Some(u32_at(end_marker)? == 0)
    };
    // The backing file; encryption; snapshots and the three sets of feature bits.
    [BACKING_FILE_FIELDS, CRYPT_METHOD_FIELD, SNAPSHOT_AND_FEATURE_FIELDS]
        .into_iter()
        .flat_map(|fields| &first_cluster[fields])
        .all(|byte| *byte == 0)
        && only_feature_names() == Some(true)
}
