//! Adapts operations to the O_DIRECT alignment of their file, so that the rest of the driver can ignore it.
//!
//! An unaligned transfer goes through a bounce buffer. A write of part of a sector reads the rest first, and excludes
//! all other writes to that sector meanwhile. Reads need no lock, because the rest is rewritten unchanged.

use rustix::io::Result;

use super::buffers::Buffers;
use super::disk::new_buffer;
use super::format;
use super::kernel::Operation;
use super::locks::{MemoryBudget, RangeLocks};
use super::runtime::Task;
use crate::devices::block::config::SECTOR_BYTES;

pub(super) struct SectorAligner {
    /// By layer; 1 without O_DIRECT.
    pub alignments: Vec<u64>,
    /// On ranges of the top file. A task that holds one waits only for I/O.
    write_locks: RangeLocks,
    bounce_buffers: MemoryBudget,
    max_bounce_bytes: u64,
}

impl SectorAligner {
    pub(crate) fn new(alignments: Vec<u64>, buffer_bytes: u64) -> Self {
        let max_bounce_bytes = (buffer_bytes / 8).next_multiple_of(format::PAGE_BYTES);
        Self {
            alignments,
            write_locks: RangeLocks::default(),
            bounce_buffers: MemoryBudget::new(buffer_bytes),
            max_bounce_bytes,
        }
    }

    pub(crate) async fn run(&self, task: &Task, operations: Vec<Operation<'_>>) -> Result<()> {
        let top_alignment = self.alignments[0];
        let (mut aligned, mut write_ranges, mut unaligned_reads, mut unaligned_writes) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for operation in operations {
            match operation {
                Operation::Read { layer, offset, buffers } if !buffers.is_aligned(offset, self.alignments[layer]) => {
                    unaligned_reads.push((layer, offset, buffers));
                }
                Operation::Write { offset, buffers } if !buffers.is_aligned(offset, top_alignment) => {
                    unaligned_writes.push((offset, buffers))
                }
                // No guest writes part of a 512-byte sector.
                Operation::Write { offset, ref buffers } if top_alignment > SECTOR_BYTES => {
                    write_ranges.push(offset..offset + buffers.len());
                    aligned.push(operation);
                }
                Operation::Preallocate { offset, len } => {
                    let aligned_range = format::align_outward(&(offset..offset + len), top_alignment);
                    aligned.push(Operation::Preallocate {
                        offset: aligned_range.start,
                        len: aligned_range.end - aligned_range.start,
                    });
                }
                Operation::Punch { offset, len } => {
                    let (start, end) =
                        (offset.next_multiple_of(top_alignment), (offset + len) / top_alignment * top_alignment);
                    aligned.extend((start < end).then(|| Operation::Punch { offset: start, len: end - start }));
                }
                _ => aligned.push(operation),
            }
        }
        let locks = self.write_locks.lock_all_shared(task, write_ranges).await?;
        task.run_aligned(aligned).await?;
        drop(locks);
        // Boxed, so that these rare paths do not enlarge the future of every request.
        for (layer, offset, buffers) in unaligned_reads {
            Box::pin(self.read_unaligned(task, layer, offset, buffers)).await?;
        }
        for (offset, buffers) in unaligned_writes {
            Box::pin(self.write_unaligned(task, offset, buffers)).await?;
        }
        Ok(())
    }

    async fn read_unaligned(&self, task: &Task, layer: usize, offset: u64, mut target: Buffers<'_>) -> Result<()> {
        for part in format::split(offset..offset + target.len(), self.max_bounce_bytes) {
            let aligned_range = format::align_outward(&part, self.alignments[layer]);
            let _memory = self.bounce_buffers.reserve(task, aligned_range.end - aligned_range.start).await?;
            let mut bounce = new_buffer(aligned_range.end - aligned_range.start)?;
            let buffers = Buffers::from_slice(bounce.bytes_mut());
            task.run_aligned([Operation::Read { layer, offset: aligned_range.start, buffers }]).await?;
            target
                .take_front(part.end - part.start)
                .fill_from(&bounce.bytes()[(part.start - aligned_range.start) as usize..]);
        }
        Ok(())
    }

    async fn write_unaligned(&self, task: &Task, offset: u64, mut source: Buffers<'_>) -> Result<()> {
        let sector_bytes = self.alignments[0];
        for part in format::split(offset..offset + source.len(), self.max_bounce_bytes) {
            let aligned_range = format::align_outward(&part, sector_bytes);
            let _memory = self.bounce_buffers.reserve(task, aligned_range.end - aligned_range.start).await?;
            let mut bounce = new_buffer(aligned_range.end - aligned_range.start)?;
            let _lock = self.write_locks.exclusive(task, aligned_range.clone()).await?;
            let starts = aligned_range.clone().step_by(sector_bytes as usize);
            let sectors = starts.zip(bounce.bytes_mut().chunks_mut(sector_bytes as usize));
            let partial_sectors = sectors.filter(|(start, _)| *start < part.start || start + sector_bytes > part.end);
            let reads = partial_sectors.map(|(offset, sector)| Operation::Read {
                layer: 0,
                offset,
                buffers: Buffers::from_slice(sector),
            });
            task.run_aligned(reads).await?;
            let data = source.take_front(part.end - part.start);
            data.copy_to(&mut bounce.bytes_mut()[(part.start - aligned_range.start) as usize..]);
            let buffers = Buffers::from_slice(bounce.bytes_mut());
            task.run_aligned([Operation::Write { offset: aligned_range.start, buffers }]).await?;
        }
        Ok(())
    }
}
