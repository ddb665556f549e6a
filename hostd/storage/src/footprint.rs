//! Estimates the space that a copy or a merge needs.

use std::os::unix::fs::MetadataExt;

use crate::content::{self, Extent};
use crate::volumes::Layer;
use crate::work::used_bytes;
use crate::{PathContext, Result};

const STAT_BLOCK_BYTES: u64 = 512;

/// The space that a volume occupies. Holes in a file do not count.
pub(crate) fn allocated_bytes(layer: &Layer) -> Result<u64> {
    let metadata = layer.path.metadata().io_context("measure", &layer.path)?;
    if metadata.is_file() { Ok(metadata.blocks() * STAT_BLOCK_BYTES) } else { used_bytes(layer) }
}

/// The part of a file's length that occupies no space, because of holes or compression. 0 for a device.
pub(crate) fn unallocated_bytes(layer: &Layer) -> Result<u64> {
    let metadata = layer.path.metadata().io_context("measure", &layer.path)?;
    Ok(metadata.len().saturating_sub(metadata.blocks() * STAT_BLOCK_BYTES))
}

/// The data of the first layer for which the second has no space yet. `bytes` are the sizes of both.
pub(crate) fn commit_growth_bytes(chain: &[Layer], virtual_sizes: [u64; 2]) -> Result<u64> {
    let [child_bytes, parent_bytes] = virtual_sizes;
    let (child, parent) = (content::extents(chain, child_bytes, 1)?, content::extents(&chain[1..], parent_bytes, 1)?);
    Ok(uncovered_bytes(&child, &parent))
}

/// Both lists are sorted.
fn uncovered_bytes(child: &[Extent], parent: &[Extent]) -> u64 {
    let has_data = |extent: &&Extent| extent.dirty && !extent.zero;
    let end = |extent: &Extent| extent.start + extent.length;
    let missing_bytes = child.iter().filter(has_data).map(|child_extent| {
        let first = parent.partition_point(|parent_extent| end(parent_extent) <= child_extent.start);
        let overlapping =
            parent[first..].iter().take_while(|parent_extent| parent_extent.start < end(child_extent)).filter(has_data);
        child_extent.length
            - overlapping
                .map(|parent_extent| {
                    end(parent_extent).min(end(child_extent)) - parent_extent.start.max(child_extent.start)
                })
                .sum::<u64>()
    });
    missing_bytes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One extent for each run of equal characters: `d` is data, `0` written zeros, `-` unallocated.
    fn extents(map: &str) -> Vec<Extent> {
        let mut start = 0;
        let runs = map.as_bytes().chunk_by(|one, other| one == other).map(|run| {
            let length = run.len() as u64;
            start += length;
            Extent { start: start - length, length, zero: run[0] != b'd', dirty: run[0] != b'-' }
        });
        runs.collect()
    }

    #[test]
    fn a_merge_needs_space_only_where_the_parent_has_no_data() {
        for (child, parent) in [("dddd", "dddd"), ("dddddd", "d-d0d"), ("-dd-00dd", "dd--dd-d"), ("--", "dd")] {
            let has_data = |map: &str, at: usize| map.as_bytes().get(at) == Some(&b'd');
            let expected = (0..child.len()).filter(|at| has_data(child, *at) && !has_data(parent, *at)).count();
            assert_eq!(uncovered_bytes(&extents(child), &extents(parent)), expected as u64, "{child} over {parent}");
        }
    }
}
