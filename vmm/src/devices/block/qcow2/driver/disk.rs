//! The state of an open chain, and the lookup of guest offsets in its tables.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashSet;
use std::ops::Range;
use std::path::PathBuf;

use rustix::io::{Errno, Result};

use super::Limits;
use super::allocator::Allocator;
use super::buffers::Buffers;
use super::cache::{Key, Slice, SliceCache};
use super::commit::Changes;
use super::format::{self, Entry, Layout};
use super::kernel::Operation;
use super::locks::{MemoryBudget, Mutex, RangeLocks};
use super::runtime::Task;
use crate::devices::block::disk::AlignedBuffer;

const ZEROS_BYTES: u64 = 64 << 10;

pub(super) struct Layer {
    pub path: PathBuf,
    /// The virtual size. A layer reads as zeros beyond it.
    pub bytes: u64,
    /// `None` for a raw image.
    pub layout: Option<Layout>,
    pub l1: Vec<Cell<u64>>,
}

pub(super) struct Disk {
    /// The top comes first.
    pub layers: Vec<Layer>,
    /// Unallocated clusters read as zeros here, but not for a later reader of the whole chain.
    pub has_unopened_backing: bool,
    /// The layout and the L1 table offset of the top.
    pub layout: Layout,
    pub l1_offset: u64,
    pub limits: Limits,
    pub locks: RangeLocks,
    pub allocator: Allocator,
    pub changes: RefCell<Changes>,
    pub commits_started: Cell<u64>,
    /// The number of the last commit that succeeded. The lock is held for the duration of a commit.
    pub last_commit: Mutex<u64>,
    pub copy_buffers: MemoryBudget,
    pub inflate_buffers: MemoryBudget,
    cache: RefCell<SliceCache>,
    loading: RefCell<HashSet<Key>>,
    zeros: OnceCell<AlignedBuffer>,
    has_reported_damage: Cell<bool>,
}

pub(super) fn new_buffer(len: u64) -> Result<AlignedBuffer> {
    AlignedBuffer::new(len as usize).ok_or(Errno::NOMEM)
}

impl Disk {
    pub(crate) fn new(
        layers: Vec<Layer>,
        has_unopened_backing: bool,
        layout: Layout,
        l1_offset: u64,
        allocator: Allocator,
        limits: Limits,
    ) -> Self {
        Self {
            layers,
            has_unopened_backing,
            layout,
            l1_offset,
            limits,
            locks: RangeLocks::default(),
            allocator,
            changes: RefCell::default(),
            commits_started: Cell::new(0),
            last_commit: Mutex::new(0),
            copy_buffers: MemoryBudget::new(limits.buffer_bytes),
            inflate_buffers: MemoryBudget::new(limits.buffer_bytes),
            cache: RefCell::new(SliceCache::new(limits)),
            loading: RefCell::default(),
            zeros: OnceCell::new(),
            has_reported_damage: Cell::new(false),
        }
    }

    /// The top's L1 entry for a guest offset.
    pub(crate) fn l1_entry(&self, offset: u64) -> &Cell<u64> {
        &self.layers[0].l1[self.layout.table_index(offset)]
    }

    /// Zeros, as the source of a write.
    pub(crate) fn zeros(&self, len: u64) -> Result<Buffers<'_>> {
        let zeros = match self.zeros.get() {
            Some(zeros) => zeros,
            None => new_buffer(ZEROS_BYTES).map(|buffer| self.zeros.get_or_init(|| buffer))?,
        };
        // SAFETY: the callers only write these buffers to the file.
        Ok(unsafe { Buffers::repeat(zeros, len) })
    }

    /// The slice that maps a guest offset in a qcow2 layer, or `None` if there is no L2 table. The caller holds a range
    /// lock, so the table is not replaced meanwhile.
    pub(crate) async fn l2_slice(
        &self,
        task: &Task,
        layer: usize,
        layout: Layout,
        offset: u64,
    ) -> Result<Option<Slice>> {
        let Some(table) = format::table_offset(self.layers[layer].l1[layout.table_index(offset)].get()) else {
            return Ok(None);
        };
        let key = (layer, offset - offset % layout.slice_span());
        loop {
            if let Some(slice) = self.cache.borrow_mut().get(key) {
                return Ok(Some(slice));
            }
            if self.loading.borrow_mut().insert(key) {
                break;
            }
            task.wait_until(|| !self.loading.borrow().contains(&key)).await?;
        }
        let loaded = load_slice(task, layer, table + layout.slice_offset_in_table(offset), layout).await;
        self.loading.borrow_mut().remove(&key);
        task.wake_waiting();
        let slice = loaded?;
        self.cache.borrow_mut().insert(key, Slice::clone(&slice));
        Ok(Some(slice))
    }

    /// Decodes the entry of a guest offset. An image is untrusted: an entry of the top that points to metadata would
    /// let the guest overwrite or free it.
    pub(crate) fn l2_entry(&self, layer: usize, layout: Layout, slice: &Slice, offset: u64) -> Result<Entry> {
        let raw = slice[layout.index_in_slice(offset)].get();
        let is_safe = |entry: &Entry| layer > 0 || !self.allocator.has_metadata_in(layout.clusters_of(*entry));
        let damage_error = || self.report_corruption(layer, offset, "its L2 entry is invalid or points to metadata");
        layout.decode(raw).filter(is_safe).ok_or_else(damage_error)
    }

    /// Logs only the first damage, because the guest could repeat the request without limit.
    pub(crate) fn report_corruption(&self, layer: usize, offset: u64, cause: &str) -> Errno {
        if !self.has_reported_damage.replace(true) {
            tracing::error!(
                path = %self.layers[layer].path.display(),
                "cannot access offset {offset} of a damaged qcow2 image: {cause}; check the image with `qemu-img check`, \
                 and copy its data with `qemu-img convert`"
            );
        }
        Errno::IO
    }

    /// Returns the mapping at the start of `range` and how many bytes of the range it covers. The offset of
    /// [`Entry::Data`] is that of the first byte. Below the last layer, everything is zero.
    pub(crate) async fn extent(&self, task: &Task, layer: usize, range: Range<u64>) -> Result<(Entry, u64)> {
        let start = range.start;
        let Some(image) = self.layers.get(layer).filter(|image| start < image.bytes) else {
            return Ok((Entry::Zero { offset: 0, is_owned: false }, range.end - start));
        };
        let Some(layout) = image.layout else {
            return Ok((Entry::Data { offset: start, is_owned: false }, range.end - start));
        };
        let end_within = |unit: u64| (start + 1).next_multiple_of(unit).min(range.end).min(image.bytes);
        let Some(slice) = self.l2_slice(task, layer, layout, start).await? else {
            return Ok((Entry::Unallocated, end_within(layout.table_span()) - start));
        };
        let first_entry = self.l2_entry(layer, layout, &slice, start)?;
        let (offset_in_cluster, limit) = (start % layout.cluster_bytes(), end_within(layout.slice_span()));
        let mut end = end_within(layout.cluster_bytes());
        while end < limit {
            let is_contiguous = match (first_entry, self.l2_entry(layer, layout, &slice, end)?) {
                (Entry::Unallocated, Entry::Unallocated) | (Entry::Zero { .. }, Entry::Zero { .. }) => true,
                (Entry::Data { offset, is_owned }, next) => {
                    next == Entry::Data { offset: offset + offset_in_cluster + (end - start), is_owned }
                }
                _ => false,
            };
            if !is_contiguous {
                break;
            }
            end = (end + layout.cluster_bytes()).min(limit);
        }
        let entry = match first_entry {
            Entry::Data { offset, is_owned } => Entry::Data { offset: offset + offset_in_cluster, is_owned },
            other => other,
        };
        Ok((entry, end - start))
    }

    /// Whether the tables alone show that a range reads as zeros.
    pub(crate) async fn is_mapped_to_zeros(&self, task: &Task, range: Range<u64>) -> Result<bool> {
        let mut unresolved = vec![(0, range)];
        while let Some((layer, range)) = unresolved.pop() {
            let (entry, len) = self.extent(task, layer, range.clone()).await?;
            if range.start + len < range.end {
                unresolved.push((layer, range.start + len..range.end));
            }
            match entry {
                Entry::Zero { .. } => {}
                Entry::Unallocated => unresolved.push((layer + 1, range.start..range.start + len)),
                Entry::Data { .. } | Entry::Compressed { .. } => return Ok(false),
            }
        }
        Ok(true)
    }
}

async fn load_slice(task: &Task, layer: usize, offset: u64, layout: Layout) -> Result<Slice> {
    let mut buffer = new_buffer(layout.slice_bytes())?;
    task.run([Operation::Read { layer, offset, buffers: Buffers::from_slice(buffer.bytes_mut()) }]).await?;
    Ok(buffer.bytes().as_chunks::<8>().0.iter().map(|word| Cell::new(u64::from_be_bytes(*word))).collect())
}
