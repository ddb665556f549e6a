//! Builds the driver's state for a validated chain.

use std::cell::Cell;
use std::collections::HashSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use super::allocator::Allocator;
use super::disk::{Disk, Layer};
use super::format::Layout;
use super::kernel::{KernelIo, ThreadPoolIo, UringIo};
use super::refcounts::Refcounts;
use super::runtime::Runtime;
use super::sectors::SectorAligner;
use super::{LIMITS, Limits, Qcow2};
use crate::devices::block::backend::Backend;
use crate::devices::block::pool::{MAX_THREADS, ThreadPool};
use crate::devices::block::qcow2::ImageError;
use crate::devices::block::qcow2::chain::{CheckedChain, Metadata};
use crate::devices::block::qcow2::counts::WriteAt;
use crate::devices::block::qcow2::header::Header;
use crate::devices::block::qcow2::storage::ImageFile;
use crate::devices::block::qcow2::tables::ReadAt;
use crate::devices::block::uring::Ring;

/// The header field of features that a writer must clear if it does not maintain them, such as persistent bitmaps.
const AUTOCLEAR_OFFSET: u64 = 88;

fn layout(header: &Header) -> Layout {
    Layout { cluster_bits: header.cluster_bits, has_zero_flag: header.version > 2 }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::devices::block) enum IoEngine {
    /// Falls back to `Threads` on a host without io_uring.
    Uring,
    Threads,
    /// Blocks the calling thread, so it is not for a disk thread.
    Inline,
}

pub(in crate::devices::block) fn open(chain: CheckedChain, engine: IoEngine) -> Result<Box<dyn Backend>, ImageError> {
    let files = chain.layers.iter().map(|layer| Arc::clone(&layer.file)).collect();
    let path = chain.layers[0].path.clone();
    let threads = match engine {
        IoEngine::Uring => match Ring::new() {
            Ok(ring) => return Ok(Box::new(open_on(chain, UringIo { ring, files }, LIMITS)?)),
            Err(error) => {
                let path = path.display();
                tracing::warn!(%path, %error, "io_uring is not available; falling back to worker threads");
                return open(chain, IoEngine::Threads);
            }
        },
        IoEngine::Threads => MAX_THREADS,
        IoEngine::Inline => 0,
    };
    let pool = ThreadPool::new(threads).map_err(|source| ImageError::Open { path, source })?;
    Ok(Box::new(open_on(chain, ThreadPoolIo { pool, files }, LIMITS)?))
}

pub(super) fn open_on<K: KernelIo>(chain: CheckedChain, kernel: K, limits: Limits) -> Result<Qcow2<K>, ImageError> {
    let (top, Metadata { header, tables }) = (&chain.layers[0], chain.top());
    if !chain.is_read_only {
        prepare_for_writes(&top.file, header).map_err(|source| ImageError::Open { path: top.path.clone(), source })?;
    }
    let cluster_bits = header.cluster_bits;
    let cluster_range = |offset: u64, bytes: u64| offset >> cluster_bits..(offset + bytes).div_ceil(1 << cluster_bits);
    // A missing refcount block is listed as cluster 0, which is the header's.
    let metadata_clusters: HashSet<u64> = (0..1)
        .chain(cluster_range(header.l1_offset, header.l1_entries * 8))
        .chain(cluster_range(header.reftable_offset, header.reftable_clusters << cluster_bits))
        .chain(tables.l2_tables.iter().chain(&tables.refblocks).copied())
        .collect();
    let refblock_offsets = tables.refblocks.iter().map(|cluster| cluster << cluster_bits).collect();
    let (top_layout, l1_offset) = (layout(header), header.l1_offset);
    let refcounts = Refcounts::new(top_layout, header.refcount_order, header.reftable_offset, refblock_offsets);
    let allocator = Allocator::new(top_layout, refcounts, metadata_clusters, &chain, limits);
    // Also without a backing file in the header, which `qemu-img rebase -u` can add later.
    let has_closed_backing = chain.is_top_only;
    let (is_read_only, is_direct) = (chain.is_read_only, top.file.is_direct());
    let alignments = chain.layers.iter().map(|layer| layer.file.alignment().unwrap_or(1) as u64).collect();
    let runtime = Runtime::new(kernel, SectorAligner::new(alignments, limits.buffer_bytes));
    let layers = chain.layers.into_iter().map(|layer| match layer.metadata {
        Some(Metadata { header, tables }) => {
            let l1 = tables.l1.into_iter().map(Cell::new).collect();
            Layer { path: layer.path, bytes: header.size, layout: Some(layout(&header)), l1 }
        }
        None => Layer { path: layer.path, bytes: layer.file_bytes, layout: None, l1: Vec::new() },
    });
    let disk = Rc::new(Disk::new(layers.collect(), has_closed_backing, top_layout, l1_offset, allocator, limits));
    Ok(Qcow2 { runtime, disk, is_read_only, is_direct })
}

fn prepare_for_writes(file: &ImageFile, header: &Header) -> io::Result<()> {
    if header.version > 2 && file.read_at(AUTOCLEAR_OFFSET, 8)? != [0; 8] {
        file.write_at(AUTOCLEAR_OFFSET, &[0; 8])?;
    }
    // The order of a commit assumes that the tables are durable as they were read. A killed writer may have left some in
    // the page cache.
    file.sync()
}
