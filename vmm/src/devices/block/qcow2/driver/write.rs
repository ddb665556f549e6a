//! Writes: in place if the top owns the clusters, and otherwise to new clusters with copy-on-write.
//!
//! An L2 entry changes only after its cluster is written completely, so a failed write changes no mapping.

use std::ops::Range;

use rustix::io::{Errno, Result};

use super::allocator::Allocation;
use super::buffers::Buffers;
use super::cache::Slice;
use super::disk::{Disk, new_buffer};
use super::format::{self, Entry};
use super::kernel::Operation;
use super::runtime::Task;

/// One guest cluster of an allocating write.
struct TargetCluster {
    old: Entry,
    /// The cluster's offset in the file.
    offset: u64,
    /// The cluster is new and already reads as zeros.
    is_zeroed: bool,
}

/// What goes into the rest of a cluster that a write covers partly.
#[derive(Clone, Copy, PartialEq)]
enum Padding {
    Nothing,
    Zeros,
    OldData,
}

impl Disk {
    pub(crate) async fn write(&self, task: &Task, offset: u64, mut buffers: Buffers<'_>) -> Result<()> {
        for part in format::split(offset..offset + buffers.len(), self.layout.slice_span()) {
            let data = buffers.take_front(part.end - part.start);
            self.write_in_slice(task, part, data).await?;
            self.commit_if_large(task).await?;
        }
        Ok(())
    }

    async fn write_in_slice(&self, task: &Task, range: Range<u64>, mut data: Buffers<'_>) -> Result<()> {
        self.ensure_table_owned(task, range.start).await?;
        // Of several writes to one new cluster, the first allocates it. The others wait here, and then run together.
        let shared_lock = self.locks.shared(task, range.clone()).await?;
        let slice = self.top_slice(task, range.start).await?;
        if let Some(extents) = self.owned_extents(task, range.clone()).await? {
            let write = |(offset, len)| Operation::Write { offset, buffers: data.take_front(len) };
            return task.run(extents.into_iter().map(write)).await;
        }
        drop(shared_lock);
        let _lock = self.locks.exclusive(task, format::align_outward(&range, self.layout.cluster_bytes())).await?;
        let mut allocations = Vec::new();
        let write_result = self.write_allocating(task, &slice, range, data, &mut allocations).await;
        allocations.into_iter().for_each(|allocation| self.finish_allocation(allocation, write_result));
        write_result
    }

    /// The file offsets and lengths of a range, if all of it can be written in place.
    async fn owned_extents(&self, task: &Task, mut range: Range<u64>) -> Result<Option<Vec<(u64, u64)>>> {
        let mut extents = Vec::new();
        while !range.is_empty() {
            let (Entry::Data { offset, is_owned: true }, len) = self.extent(task, 0, range.clone()).await? else {
                return Ok(None);
            };
            extents.push((offset, len));
            range.start += len;
        }
        Ok(Some(extents))
    }

    async fn write_allocating(
        &self,
        task: &Task,
        slice: &Slice,
        range: Range<u64>,
        data: Buffers<'_>,
        allocations: &mut Vec<Allocation>,
    ) -> Result<()> {
        let cluster_bytes = self.layout.cluster_bytes();
        let aligned_range = format::align_outward(&range, cluster_bytes);
        let targets = self.targets(task, slice, aligned_range.clone(), allocations).await?;
        self.write_padded(task, &targets, range, data).await?;
        let mut changes = self.changes.borrow_mut();
        for (start, target) in aligned_range.step_by(cluster_bytes as usize).zip(targets) {
            changes.set_entry(self.layout, slice, start, format::owned_entry(target.offset));
            if target.old.owned_offset().is_none() {
                changes.release(self.layout.clusters_of(target.old));
            }
        }
        Ok(())
    }

    /// Chooses a cluster of the file for each guest cluster.
    async fn targets(
        &self,
        task: &Task,
        slice: &Slice,
        aligned_range: Range<u64>,
        allocations: &mut Vec<Allocation>,
    ) -> Result<Vec<TargetCluster>> {
        let starts = aligned_range.step_by(self.layout.cluster_bytes() as usize);
        let entries = starts.map(|start| self.l2_entry(0, self.layout, slice, start)).collect::<Result<Vec<_>>>()?;
        let mut targets = Vec::with_capacity(entries.len());
        while let rest @ [old, ..] = &entries[targets.len()..] {
            if let Some(offset) = old.owned_offset() {
                targets.push(TargetCluster { old: *old, offset, is_zeroed: false });
                continue;
            }
            let needed_clusters = rest.iter().take_while(|entry| entry.owned_offset().is_none()).count();
            let allocation = self.allocator.allocate(task, needed_clusters as u64).await?;
            targets.extend(allocation.clusters.clone().zip(rest).map(|(cluster, old)| TargetCluster {
                old: *old,
                offset: cluster << self.layout.cluster_bits,
                is_zeroed: allocation.is_zeroed,
            }));
            allocations.push(allocation);
        }
        Ok(targets)
    }

    /// Writes the data together with the padding of its first and last cluster.
    async fn write_padded(
        &self,
        task: &Task,
        targets: &[TargetCluster],
        range: Range<u64>,
        data: Buffers<'_>,
    ) -> Result<()> {
        let cluster_bytes = self.layout.cluster_bytes();
        let aligned_range = format::align_outward(&range, cluster_bytes);
        let (head_range, tail_range) = (aligned_range.start..range.start, range.end..aligned_range.end);
        let (head_len, tail_len) = (range.start - aligned_range.start, aligned_range.end - range.end);
        let head = self.padding(task, &targets[0], head_range).await?;
        let tail = self.padding(task, &targets[targets.len() - 1], tail_range).await?;

        // Within one cluster, a single read that includes the overwritten part is cheaper than two.
        let is_one_read = targets.len() == 1 && head == Padding::OldData && tail == Padding::OldData;
        let old_len = |padding, len| if padding == Padding::OldData { len } else { 0 };
        let tail_offset = if is_one_read { cluster_bytes - tail_len } else { old_len(head, head_len) };
        let copied_len = tail_offset + old_len(tail, tail_len);
        let _memory = self.copy_buffers.reserve(task, copied_len).await?;
        let mut copy = (copied_len > 0).then(|| new_buffer(copied_len)).transpose()?;
        let copy = copy.as_mut().map(|buffer| buffer.bytes_mut()).unwrap_or_default();
        let (head_buffer, tail_buffer) = copy.split_at_mut(if is_one_read { copied_len } else { tail_offset } as usize);
        self.read_locked(
            task,
            [(aligned_range.start, Buffers::from_slice(head_buffer)), (range.end, Buffers::from_slice(tail_buffer))],
        )
        .await?;

        let (old_head, old_tail) = copy.split_at_mut(tail_offset as usize);
        let mut content = match head {
            Padding::Nothing => Buffers::default(),
            Padding::Zeros => self.zeros(head_len)?,
            Padding::OldData => Buffers::from_slice(&mut old_head[..head_len as usize]),
        };
        let mut bytes_to_skip = head_len - content.len();
        content.append(data);
        match tail {
            Padding::Nothing => {}
            Padding::Zeros => content.append(self.zeros(tail_len)?),
            Padding::OldData => content.append(Buffers::from_slice(old_tail)),
        }
        let runs = targets.chunk_by(|a, b| a.offset + cluster_bytes == b.offset);
        task.run(runs.map(|run| {
            let skip = std::mem::take(&mut bytes_to_skip);
            let buffers = content.take_front(run.len() as u64 * cluster_bytes - skip);
            Operation::Write { offset: run[0].offset + skip, buffers }
        }))
        .await
    }

    async fn padding(&self, task: &Task, target: &TargetCluster, range: Range<u64>) -> Result<Padding> {
        Ok(if range.is_empty() || matches!(target.old, Entry::Data { is_owned: true, .. }) {
            Padding::Nothing
        } else if !self.is_mapped_to_zeros(task, range).await? {
            Padding::OldData
        } else if target.is_zeroed {
            Padding::Nothing
        } else {
            Padding::Zeros
        })
    }

    fn finish_allocation(&self, allocation: Allocation, write_result: Result<()>) {
        match write_result {
            Ok(()) => self.changes.borrow_mut().allocate(allocation.clusters),
            Err(errno) => self.allocator.cancel_allocation(allocation, errno),
        }
    }

    /// The caller has called [`ensure_table_owned`](Self::own_table) and holds a range lock.
    pub(crate) async fn top_slice(&self, task: &Task, offset: u64) -> Result<Slice> {
        self.l2_slice(task, 0, self.layout, offset).await?.ok_or(Errno::IO)
    }

    /// Creates the L2 table for a guest offset, or copies one that an internal snapshot shares. The table is written
    /// now, so that a commit never needs space.
    pub(crate) async fn ensure_table_owned(&self, task: &Task, offset: u64) -> Result<()> {
        let entry = self.l1_entry(offset);
        let span = format::align_outward(&(offset..offset + 1), self.layout.table_span());
        self.locks.wait_for(task, &span, || format::is_table_owned(entry.get())).await?;
        if format::is_table_owned(entry.get()) {
            return Ok(());
        }
        // Registered without a suspension, so no other task creates the table meanwhile.
        let _lock = self.locks.exclusive(task, span).await?;
        let shared_table = format::table_offset(entry.get());
        let allocation = self.allocator.allocate(task, 1).await?;
        let (cluster, cluster_bits) = (allocation.clusters.start, self.layout.cluster_bits);
        let write_result = self.write_table(task, cluster << cluster_bits, shared_table).await;
        self.finish_allocation(allocation, write_result);
        write_result?;
        self.allocator.add_metadata(cluster);
        entry.set(format::owned_entry(cluster << cluster_bits));
        self.changes
            .borrow_mut()
            .replace_table(self.layout.table_index(offset), shared_table.map(|table| table >> cluster_bits));
        Ok(())
    }

    async fn write_table(&self, task: &Task, offset: u64, source: Option<u64>) -> Result<()> {
        let len = self.layout.cluster_bytes();
        match source {
            None => task.run([Operation::Write { offset, buffers: self.zeros(len)? }]).await,
            Some(source) => {
                let _memory = self.copy_buffers.reserve(task, len).await?;
                let mut table = new_buffer(len)?;
                task.run([Operation::Read {
                    layer: 0,
                    offset: source,
                    buffers: Buffers::from_slice(table.bytes_mut()),
                }])
                .await?;
                task.run([Operation::Write { offset, buffers: Buffers::from_slice(table.bytes_mut()) }]).await
            }
        }
    }
}
