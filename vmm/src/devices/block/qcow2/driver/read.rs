//! Reads through a chain, directly into the caller's buffers unless the data is compressed.

use flate2::{Decompress, FlushDecompress, Status};
use rustix::io::Result;

use super::buffers::Buffers;
use super::disk::{Disk, new_buffer};
use super::format::{self, Entry, PAGE_BYTES};
use super::kernel::Operation;
use super::runtime::Task;

/// Bounds the memory for a large request on a fragmented image.
const MAX_READS_PER_BATCH: usize = 256;
/// Compressed bytes between two suspensions. A stream of empty blocks is slow, and must not delay a drain.
const INFLATE_STEP_BYTES: usize = 16 << 10;

impl Disk {
    pub(crate) async fn read(&self, task: &Task, offset: u64, buffers: Buffers<'_>) -> Result<()> {
        let _lock = self.locks.shared(task, offset..offset + buffers.len()).await?;
        self.read_locked(task, [(offset, buffers)]).await
    }

    /// Reads several ranges concurrently. The caller holds a lock on them.
    pub(crate) async fn read_locked<'a>(
        &self,
        task: &Task,
        ranges: impl IntoIterator<Item = (u64, Buffers<'a>)>,
    ) -> Result<()> {
        let mut unresolved: Vec<_> = ranges.into_iter().map(|(offset, buffers)| (0, offset, buffers)).collect();
        let mut reads = Vec::new();
        while let Some((layer, start, mut rest)) = unresolved.pop() {
            if rest.is_empty() {
                continue;
            }
            let (entry, len) = self.extent(task, layer, start..start + rest.len()).await?;
            let buffers = rest.take_front(len);
            unresolved.push((layer, start + len, rest));
            match entry {
                Entry::Unallocated => unresolved.push((layer + 1, start, buffers)),
                Entry::Zero { .. } => buffers.fill_with_zeros(),
                Entry::Data { offset, .. } => reads.push(Operation::Read { layer, offset, buffers }),
                Entry::Compressed { offset, len } => self.inflate(task, layer, (offset, len), start, buffers).await?,
            }
            if reads.len() == MAX_READS_PER_BATCH {
                task.run(std::mem::take(&mut reads)).await?;
            }
        }
        task.run(reads).await
    }

    /// Reads from `start` within one compressed cluster, whose data has this offset and length in the file.
    async fn inflate(
        &self,
        task: &Task,
        layer: usize,
        (offset, len): (u64, u64),
        start: u64,
        buffers: Buffers<'_>,
    ) -> Result<()> {
        let cluster_bytes = self.layers[layer].layout.unwrap_or(self.layout).cluster_bytes();
        let pages = format::align_outward(&(offset..offset + len), PAGE_BYTES);
        let _memory = self.inflate_buffers.reserve(task, pages.end - pages.start + cluster_bytes).await?;
        let mut compressed = new_buffer(pages.end - pages.start)?;
        task.run([Operation::Read {
            layer,
            offset: pages.start,
            buffers: Buffers::from_slice(compressed.bytes_mut()),
        }])
        .await?;
        let input = &compressed.bytes()[(offset - pages.start) as usize..][..len as usize];
        let mut cluster = vec![0; cluster_bytes as usize];
        let mut stream = Decompress::new(false);
        for chunk in input.chunks(INFLATE_STEP_BYTES) {
            task.yield_now().await?;
            let status = stream.decompress(chunk, &mut cluster[stream.total_out() as usize..], FlushDecompress::None);
            // The length is only known in sectors, so other data may follow the stream.
            if !matches!(status, Ok(Status::Ok)) || stream.total_out() == cluster_bytes {
                break;
            }
        }
        if stream.total_out() != cluster_bytes {
            return Err(self.report_corruption(layer, start, "its compressed data is invalid"));
        }
        buffers.fill_from(&cluster[(start % cluster_bytes) as usize..]);
        Ok(())
    }
}
