//! Merges an overlay into its parent while a guest may still read the parent through cached L2 tables.
//!
//! `qemu-img commit` is safe for such a reader if it rewrites only what the overlay hides. That does not hold if the
//! parent has larger clusters: a write to a part of a compressed cluster relocates all of it and frees the old space,
//! which the next write reuses. A reader with the old table then gets I/O errors or wrong data, and so does everybody
//! if qemu-img is killed before it has written the new table.
//!
//! So the merge first *pins* that space by raising its refcounts. Pinned clusters end up as leaks, which
//! [`Merge::release_pinned`] frees when no reader is left.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::path::Path;

use serde_json::json;
use statemachine::state::DiskFormat;
use vmm_control::image::header::{self, HEADER_REGION_BYTES, Header};

use crate::direct::{self, ALIGNMENT_BYTES, DirectFile};
use crate::error::reject;
use crate::qemu_img::{self, BlockNode};
use crate::volumes::Layer;
use crate::{Error, Result, content};

const TABLE_ENTRY_BYTES: u64 = 8;
const ZERO_CLUSTERS_MIN_VERSION: u32 = 3;
/// `qemu-img commit` rounds its writes to a granularity of at most this.
const COMMIT_GRANULARITY_BYTES: u64 = 64 << 10;
/// Refcounts of 16 bits, QEMU's default. Compressed clusters can use up narrower ones, and `qemu-img amend` takes
/// hours to widen them if clusters are large.
const MIN_REFCOUNT_ORDER: u32 = 4;
/// Fields of L1 and L2 entries.
const OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED: u64 = 1 << 62;
const COPIED: u64 = 1 << 63;
/// The header's count of internal snapshots, and the byte whose lowest bit marks the bitmaps of version 3 as valid.
const SNAPSHOT_COUNT_FIELD: std::ops::Range<usize> = 60..64;
const AUTOCLEAR_LOW_BYTE: usize = 95;
const SECTOR_BYTES: u64 = 512;
const AUTOCLEAR_BITMAPS: u8 = 1;
const COMPRESSED_DESCRIPTOR_BITS: u32 = 62;

/// The merge of the first layer of a chain into the second. It may be interrupted and repeated.
pub struct Merge<'a> {
    chain: &'a [Layer],
    /// `None` if the merge rewrites only what the overlay hides.
    partial_cluster_plan: Option<PartialClusterPlan>,
    /// The overlay's zeros punch no holes into the parent.
    pub(crate) keeps_allocation: bool,
}

/// What a merge does to a parent whose clusters the overlay covers only in part.
struct PartialClusterPlan {
    parent_header: Header,
    /// The host clusters, by index, with compressed data that is relocated.
    clusters_to_pin: BTreeSet<u64>,
    new_bytes: u64,
}

impl<'a> Merge<'a> {
    /// Reads the metadata of both layers and writes nothing.
    pub fn plan(chain: &'a [Layer]) -> Result<Merge<'a>> {
        let [child, parent, ..] = chain else { return reject("cannot merge a volume that has no parent") };
        // The VMM does not open an image with an unsupported header, so no guest reads such a chain.
        let partial_cluster_plan = match read_header(child)?.zip(read_header(parent)?) {
            Some((child_header, parent_header))
                if child_header.cluster_bytes() < parent_header.cluster_bytes().max(COMMIT_GRANULARITY_BYTES) =>
            {
                Some(PartialClusterPlan::plan(chain, child_header.size, &parent_header)?)
            }
            _ => None,
        };
        Ok(Merge { chain, partial_cluster_plan, keeps_allocation: false })
    }

    /// The space that the parent allocates, if that may exceed the size of the overlay; else 0.
    pub(crate) fn parent_growth_bytes(&self) -> u64 {
        self.partial_cluster_plan.as_ref().map_or(0, |rewrite| rewrite.new_bytes)
    }

    /// `watch` is called with the progress, from 0 to 1. Its error interrupts the merge.
    pub fn run(&self, on_progress: &dyn Fn(f64) -> Result) -> Result {
        let (parent, mut node) = (&self.chain[1], BlockNode::chain(self.chain));
        let ends_within_block =
            |layer: &Layer| layer.virtual_bytes().map(|bytes| !bytes.is_multiple_of(ALIGNMENT_BYTES as u64));
        match parent.format {
            // An interrupted merge would leave the image dirty: the VMM rejects that, and a repair drops the pins.
            DiskFormat::Qcow2 => node.set_parent_option("lazy-refcounts", false.into()),
            // With O_DIRECT, qemu-img rejects a raw file that ends within a block, and pads one that it extends to such
            // a size. It assumes blocks of 4 KiB if the file starts with a hole.
            DiskFormat::Raw
                if ends_within_block(parent)? || parent.path.is_file() && ends_within_block(&self.chain[0])? =>
            {
                node.set_parent_option("cache", json!({ "direct": false }))
            }
            DiskFormat::Raw => {}
        }
        if self.keeps_allocation {
            node.set_parent_option("discard", "ignore".into());
        }
        self.make_parent_resizable(&|_| on_progress(0.0))?;
        if let Some(rewrite) = self.partial_cluster_plan.as_ref().filter(|rewrite| !rewrite.clusters_to_pin.is_empty())
        {
            increment_refcounts(&parent.path, &rewrite.parent_header, &rewrite.clusters_to_pin, &|| on_progress(0.0))?;
        }
        qemu_img::commit(&node, on_progress)?;
        direct::sync(&parent.path)
    }

    /// qemu-img cannot enlarge an image with a bitmap that a crash has left in use, or a version 2 image with internal
    /// snapshots. Both come from other products, and Quorate maintains no bitmap.
    fn make_parent_resizable(&self, on_progress: &dyn Fn(f64) -> Result) -> Result {
        let Some(header) = read_header(&self.chain[1])? else { return Ok(()) };
        let path = &self.chain[1].path;
        let first_block = DirectFile::open(path, false)?.read(0, ALIGNMENT_BYTES)?;
        let has_snapshots = first_block[SNAPSHOT_COUNT_FIELD].iter().any(|byte| *byte != 0);
        match header.version {
            2 if has_snapshots && self.chain[0].virtual_bytes()? > header.size => qemu_img::upgrade(path, on_progress),
            3 if first_block[AUTOCLEAR_LOW_BYTE] & AUTOCLEAR_BITMAPS != 0 => {
                qemu_img::remove_bitmaps(path, on_progress)
            }
            _ => Ok(()),
        }
    }

    /// Removes padding that a move by release 0.3 or earlier has added to a raw parent. The overlay has hidden it, and the
    /// guest would see it once the parent is the top. No guest may have the chain open.
    pub(crate) fn trim_padding(&self) -> Result {
        let (bytes, parent) = (self.chain[0].virtual_bytes()?, &self.chain[1]);
        let is_raw_file = parent.format == DiskFormat::Raw && parent.path.is_file();
        if is_raw_file && parent.virtual_bytes()? == bytes.next_multiple_of(ALIGNMENT_BYTES as u64) {
            direct::truncate(&parent.path, bytes)?;
        }
        Ok(())
    }

    /// Frees what this and earlier merges have pinned in the parent. No guest may have the chain open.
    pub fn release_pinned(&self, on_progress: &dyn Fn(f64) -> Result) -> Result {
        if self.partial_cluster_plan.is_none() {
            return Ok(());
        }
        match qemu_img::repair_leaks(&self.chain[1].path, &|_| on_progress(1.0)) {
            // The data is merged. Leaks only waste space, which is no reason to repeat the merge.
            Ok(()) | Err(Error::ProgramFailed { .. }) => direct::sync(&self.chain[1].path),
            Err(interrupted) => Err(interrupted),
        }
    }
}

impl PartialClusterPlan {
    fn plan(chain: &[Layer], child_bytes: u64, parent: &Header) -> Result<PartialClusterPlan> {
        let (file, cluster_bytes) = (DirectFile::open(&chain[1].path, false)?, parent.cluster_bytes());
        let (commit_unit_bytes, entries_per_table) =
            (cluster_bytes.max(COMMIT_GRANULARITY_BYTES), cluster_bytes / TABLE_ENTRY_BYTES);
        let l1 = read_entries(&file, parent.l1_offset, parent.l1_entries)?;
        let (mut partial_cluster_plan, mut next_cluster) =
            (PartialClusterPlan { parent_header: parent.clone(), clusters_to_pin: BTreeSet::new(), new_bytes: 0 }, 0);
        let (mut l2_index, mut l2) = (None, Vec::new());
        for extent in content::extents(chain, child_bytes, 1)?.iter().filter(|extent| extent.dirty) {
            let first_cluster =
                (extent.start / commit_unit_bytes * commit_unit_bytes / cluster_bytes).max(next_cluster);
            next_cluster = (extent.start + extent.length).next_multiple_of(commit_unit_bytes) / cluster_bytes;
            for index in first_cluster..next_cluster {
                if l2_index.replace(index / entries_per_table) != Some(index / entries_per_table) {
                    let entry = l1.get((index / entries_per_table) as usize).copied().unwrap_or(0);
                    partial_cluster_plan.new_bytes += if entry & COPIED == 0 { cluster_bytes } else { 0 };
                    l2 = match entry & OFFSET_MASK {
                        0 => Vec::new(),
                        offset => read_entries(&file, offset, entries_per_table)?,
                    };
                }
                let entry = l2.get((index % entries_per_table) as usize).copied().unwrap_or(0);
                if entry & COMPRESSED != 0 {
                    partial_cluster_plan.clusters_to_pin.extend(compressed_clusters(entry, parent.cluster_bits));
                }
                // A cluster that the overlay zeroes completely becomes a zero cluster, which takes no space.
                let is_covered = extent.start <= index * cluster_bytes
                    && (index + 1) * cluster_bytes <= extent.start + extent.length;
                if entry & COPIED == 0 && !(extent.zero && is_covered && parent.version >= ZERO_CLUSTERS_MIN_VERSION) {
                    partial_cluster_plan.new_bytes += cluster_bytes;
                }
            }
        }
        if !partial_cluster_plan.clusters_to_pin.is_empty() && parent.refcount_order < MIN_REFCOUNT_ORDER {
            return reject(format!(
                "cannot merge into {}: its {}-bit refcounts are too narrow to protect its compressed clusters; the disk \
                 keeps working with this layer, and `quorate disk copy` makes one without it",
                chain[1].path.display(),
                1 << parent.refcount_order
            ));
        }
        Ok(partial_cluster_plan)
    }
}

/// `None` for a raw layer, and for an image that the VMM does not support.
fn read_header(layer: &Layer) -> Result<Option<Header>> {
    if layer.format == DiskFormat::Raw {
        return Ok(None);
    }
    let file = DirectFile::open(&layer.path, false)?;
    Ok(header::parse(&layer.path, &file.read(0, HEADER_REGION_BYTES)?, file.size_bytes()?).ok())
}

fn read_entries(file: &DirectFile, offset: u64, count: u64) -> Result<Vec<u64>> {
    Ok(file.read(offset, count as usize * 8)?.as_chunks::<8>().0.iter().copied().map(u64::from_be_bytes).collect())
}

/// The host clusters that hold the data of a compressed L2 entry.
fn compressed_clusters(entry: u64, cluster_bits: u32) -> std::ops::RangeInclusive<u64> {
    let offset_bits = COMPRESSED_DESCRIPTOR_BITS - (cluster_bits - 8);
    let offset = entry & ((1 << offset_bits) - 1);
    let sectors = ((entry & (COMPRESSED - 1)) >> offset_bits) + 1;
    offset >> cluster_bits..=((offset / SECTOR_BYTES + sectors) * SECTOR_BYTES - 1) >> cluster_bits
}

/// Adds one to the refcount of each host cluster, durably.
fn increment_refcounts(
    path: &Path,
    header: &Header,
    clusters: &BTreeSet<u64>,
    check_permit: &dyn Fn() -> Result,
) -> Result {
    let missing_refcount = || {
        let path = path.display();
        Error::Rejected(format!(
            "cannot merge into {path}: compressed data has no refcount; run `qemu-img check` on it"
        ))
    };
    let file = DirectFile::open(path, true)?;
    let (refcount_bytes, file_bytes) = ((1usize << header.refcount_order) / 8, file.size_bytes()?);
    let refcounts_per_block = header.cluster_bytes() / refcount_bytes as u64;
    let table = read_entries(
        &file,
        header.reftable_offset,
        header.reftable_clusters * header.cluster_bytes() / TABLE_ENTRY_BYTES,
    )?;
    let mut pages = BTreeMap::new();
    for cluster in clusters {
        let is_valid = |block: &&u64| (1..file_bytes).contains(*block) && block.is_multiple_of(header.cluster_bytes());
        let block = table.get((cluster / refcounts_per_block) as usize).filter(is_valid);
        let refcount_offset =
            block.ok_or_else(missing_refcount)? + cluster % refcounts_per_block * refcount_bytes as u64;
        let page = match pages.entry(refcount_offset - refcount_offset % ALIGNMENT_BYTES as u64) {
            btree_map::Entry::Occupied(page) => page.into_mut(),
            btree_map::Entry::Vacant(page) => {
                page.insert(file.read(refcount_offset - refcount_offset % ALIGNMENT_BYTES as u64, ALIGNMENT_BYTES)?)
            }
        };
        increment(&mut page[refcount_offset as usize % ALIGNMENT_BYTES..][..refcount_bytes]);
    }
    pages.iter().try_for_each(|(offset, page)| check_permit().and_then(|()| file.write(*offset, page)))
}

/// Increments a big-endian number. The maximum stays: only the pins of earlier attempts can have led there.
fn increment(number: &mut [u8]) {
    if let Some(last) = number.iter().rposition(|byte| *byte != u8::MAX) {
        number[last] += 1;
        number[last + 1..].fill(0);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn refcounts_carry_and_saturate() {
        for count in [0u16, 1, 0xff, 0x1ff, 0xfffe, 0xffff] {
            let mut bytes = count.to_be_bytes();
            increment(&mut bytes);
            assert_eq!(u16::from_be_bytes(bytes), count.saturating_add(1));
        }
    }

    #[test]
    fn a_raw_parent_grows_to_exactly_the_size_of_its_overlay() {
        let dir = tempfile::tempdir().unwrap();
        let sh = |script: &str| {
            let output = Command::new("sh").args(["-ec", script]).current_dir(dir.path()).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        };
        sh("truncate -s 4M parent; qemu-img create -f qcow2 -b parent -F raw child 8000000
            qemu-io -c 'write 7999488 512' child; qemu-img convert child expected");
        let chain = [("child", DiskFormat::Qcow2), ("parent", DiskFormat::Raw)]
            .map(|(name, format)| Layer { path: dir.path().join(name), format });
        Merge::plan(&chain).unwrap().run(&|_| Ok(())).unwrap();
        assert_eq!(chain[1].path.metadata().unwrap().len(), 8_000_000);
        sh("cmp parent expected");
    }

    #[test]
    fn a_parent_with_a_stale_bitmap_or_a_version_2_snapshot_grows() {
        for parent in [
            "qemu-img create -f qcow2 parent 8M; qemu-img bitmap --add parent one; qemu-img bitmap --add -- parent -two
            qemu-io -c 'write 0 128k' -c flush -c 'sigraise 9' parent || qemu-img info parent | grep in-use",
            "qemu-img create -f qcow2 -o compat=0.10 parent 8M; qemu-io -c 'write 0 128k' parent
            qemu-img snapshot -c old parent",
        ] {
            let dir = tempfile::tempdir().unwrap();
            let sh = |script: &str| {
                let output = Command::new("sh").args(["-ec", script]).current_dir(dir.path()).output().unwrap();
                assert!(output.status.success(), "{output:?}");
            };
            sh(parent);
            sh("qemu-img create -f qcow2 -b parent -F qcow2 child 16M
                qemu-io -c 'write -P 7 12M 4k' -c 'write -z 0 64k' child; qemu-img convert child expected");
            let chain =
                ["child", "parent"].map(|name| Layer { path: dir.path().join(name), format: DiskFormat::Qcow2 });
            Merge::plan(&chain).unwrap().run(&|_| Ok(())).unwrap();
            sh("qemu-img check parent; qemu-img convert parent found; cmp expected found");
        }
    }

    #[test]
    fn the_plan_has_the_space_that_a_parent_with_large_clusters_allocates() {
        let dir = tempfile::tempdir().unwrap();
        let script = "qemu-img create -f qcow2 -o cluster_size=1M parent 8M
            qemu-io -c 'write 0 1M' -c 'write -c 1M 1M' parent
            qemu-img create -f qcow2 -b parent -F qcow2 child
            qemu-io -c 'write 0 4k' -c 'write 1M 4k' -c 'write 2M 4k' -c 'write 2560k 4k' -c 'write -z 4M 2M' child";
        let output = Command::new("sh").args(["-ec", script]).current_dir(dir.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let chain = ["child", "parent"].map(|name| Layer { path: dir.path().join(name), format: DiskFormat::Qcow2 });
        let parent_bytes = || chain[1].path.metadata().unwrap().len().next_multiple_of(1 << 20);
        let (merge, before) = (Merge::plan(&chain).unwrap(), parent_bytes());
        merge.run(&|_| Ok(())).unwrap();
        assert_eq!((merge.parent_growth_bytes(), parent_bytes() - before), (2 << 20, 2 << 20));
    }
}
