//! The writes of an overwrite: directly to a raw volume, and through qemu-io to a qcow2 image.

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::path::Path;

use rustix::fs::{MemfdFlags, memfd_create};
use statemachine::storage::{Allocation, GIB, MIB, StoredVolume, VolumeId, extents};

use super::{JobExecutor, read_header};
use crate::direct::{self, DirectFile};
use crate::qemu_img::{self, BlockNode, RangeWrite};
use crate::staged::StagedWriter;
use crate::{PathContext, Result};

const METADATA_BYTES_PER_CLUSTER: u64 = 16;
const EDGE_CLUSTERS_PER_RANGE: u64 = 4;
const SPARE_CLUSTERS_PER_BATCH: u64 = 4;

/// What one qemu-io process writes at most. The data is in memory until then, with one descriptor for each range.
const BATCH_BYTES: u64 = 32 * MIB;
const BATCH_RANGES: usize = 256;
/// Spares most batches an extension.
const GROWTH_HEADROOM_BYTES: u64 = GIB;

/// Writes ranges of one volume. They are durable only after [`RangeWriter::finish`].
pub struct RangeWriter<'a> {
    executor: &'a JobExecutor<'a>,
    id: VolumeId,
    volume: StoredVolume,
    /// `None` for a qcow2 image.
    raw_writer: Option<StagedWriter>,
    batch: Vec<RangeWrite>,
    batch_bytes: u64,
}

impl JobExecutor<'_> {
    pub fn range_writer(&self, id: VolumeId) -> Result<RangeWriter<'_>> {
        let volume = self.volume(id)?;
        let open = || StagedWriter::open(&self.volumes.layer(id, &volume)?.path, volume.bytes);
        let raw_writer = match volume.allocation {
            Allocation::Thin => None,
            Allocation::Sparse => Some(open()?),
            Allocation::Preallocated => Some(open()?.without_holes()),
        };
        Ok(RangeWriter { executor: self, id, volume, raw_writer, batch: Vec::new(), batch_bytes: 0 })
    }
}

impl RangeWriter<'_> {
    pub fn write(&mut self, offset: u64, data: &[u8]) -> Result {
        let (bytes, name) = (data.len() as u64, Path::new("a memory file"));
        if let Some(raw) = &self.raw_writer {
            return self.before_raw_write(bytes).and_then(|()| raw.write(offset, data));
        }
        let mut file = memfd_create("overwrite", MemfdFlags::CLOEXEC).map(File::from).io_context("create", name)?;
        file.write_all(data).io_context("write", name)?;
        self.batch_bytes += bytes;
        self.queue(RangeWrite { range: offset..offset + bytes, data: Some(file) })
    }

    /// The range has at most 1 GiB.
    pub fn zero(&mut self, range: Range<u64>) -> Result {
        match &self.raw_writer {
            Some(raw) => raw.zero(range, &mut |bytes| self.before_raw_write(bytes)),
            None => self.queue(RangeWrite { range, data: None }),
        }
    }

    /// Must also follow an error: data that stayed in the page cache could overwrite a later write through another host.
    pub fn finish(mut self) -> Result {
        match &self.raw_writer {
            Some(raw) => raw.sync(),
            None => self.write_batch(),
        }
    }

    fn before_raw_write(&self, bytes: u64) -> Result {
        self.executor.progress_callback(0)(0.0)?;
        // LUNs and preallocated files have all their space before the first byte.
        match self.volume.extents.is_empty() && self.volume.allocation == Allocation::Sparse {
            true => self.executor.check_space(self.volume.domain, bytes),
            false => Ok(()),
        }
    }

    fn queue(&mut self, write: RangeWrite) -> Result {
        self.batch.push(write);
        if self.batch.len() < BATCH_RANGES && self.batch_bytes < BATCH_BYTES { Ok(()) } else { self.write_batch() }
    }

    fn write_batch(&mut self) -> Result {
        let (executor, batch) = (self.executor, std::mem::take(&mut self.batch));
        self.batch_bytes = 0;
        if batch.is_empty() {
            return Ok(());
        }
        self.ensure_space(&batch)?;
        let chain = executor.volumes.chain(&executor.permit.state(), self.id)?;
        qemu_img::write_ranges(&BlockNode::chain(&chain), &batch, &executor.progress_callback(0))?;
        direct::sync(&chain[0].path)
    }

    /// qemu-io cannot wait for extents, so the image gets the space for the worst case first.
    fn ensure_space(&self, batch: &[RangeWrite]) -> Result {
        let (executor, volume) = (self.executor, self.executor.volume(self.id)?);
        let path = executor.volumes.layer(self.id, &volume)?.path;
        let header = read_header(&path, &DirectFile::open(&path, false)?)?;
        let cluster_bytes = header.cluster_bytes();
        let worst_case = |write: &RangeWrite| {
            let bytes = write.range.end - write.range.start;
            // Version 2 has no zero clusters. Each end of a range can add a data cluster and an L2 table.
            let data = if write.data.is_some() || header.version < 3 { bytes } else { 0 };
            data + bytes / cluster_bytes * METADATA_BYTES_PER_CLUSTER + EDGE_CLUSTERS_PER_RANGE * cluster_bytes
        };
        let added_bytes = batch.iter().map(worst_case).sum::<u64>() + SPARE_CLUSTERS_PER_BATCH * cluster_bytes;
        if !executor.is_on_block_domain(&volume)? {
            return executor.check_space(volume.domain, added_bytes);
        }
        let needed = self.id.header_bytes() + executor.used_bytes(self.id)? + added_bytes;
        if extents::total_bytes(&volume.extents) >= needed {
            return Ok(());
        }
        let with_headroom = (needed + GROWTH_HEADROOM_BYTES).min(volume.bytes).max(needed);
        executor.permit.grow_volume(self.id, with_headroom).or_else(|_| executor.permit.grow_volume(self.id, needed))
    }
}
