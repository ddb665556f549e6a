//! Decides whether this driver can serve a validated chain, and builds its state.

use std::cell::Cell;
use std::collections::HashSet;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use super::allocator::Allocator;
use super::disk::{Disk, Layer};
use super::format::Layout;
use super::kernel::{Kernel, RingKernel};
use super::refcounts::Refcounts;
use super::runtime::Runtime;
use super::{LIMITS, Limits, Qcow2};
use crate::devices::block::backend::Backend;
use crate::devices::block::qcow2::ImageError;
use crate::devices::block::qcow2::chain::{Checked, Metadata};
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

/// The reason why a chain needs [`Image`](crate::devices::block::qcow2::Image). `block_bytes` is the guest's unit of I/O.
pub(in crate::devices::block) fn why_unsupported(chain: &Checked, block_bytes: u64) -> Option<&'static str> {
    let alignment = chain.alignment().unwrap_or(1) as u64;
    let is_aligned = |Metadata { header, .. }: &Metadata| {
        header.cluster_bytes() >= alignment && header.size.is_multiple_of(alignment)
    };
    if block_bytes < alignment || !chain.layers.iter().flat_map(|layer| &layer.metadata).all(is_aligned) {
        return Some("the sectors of the storage are larger than the disk's blocks or clusters");
    }
    let Metadata { header, tables } = chain.top();
    let countable_bytes = (tables.refblocks.len() as u128) << (2 * header.cluster_bits + 3 - header.refcount_order);
    // New tables take at most 1/32 of the data's size, with 512-byte clusters and 64-bit refcounts.
    let needed_bytes = u128::from(chain.layers[0].file_bytes) + u128::from(header.size) * 9 / 8;
    (!chain.is_read_only && countable_bytes < needed_bytes).then_some("the image may outgrow its refcount table")
}

pub(in crate::devices::block) fn open(chain: Checked, ring: Ring) -> Result<Box<dyn Backend>, ImageError> {
    let files = chain.layers.iter().map(|layer| Arc::clone(&layer.file)).collect();
    Ok(Box::new(open_on(chain, RingKernel { ring, files }, LIMITS)?))
}

pub(super) fn open_on<K: Kernel>(chain: Checked, kernel: K, limits: Limits) -> Result<Qcow2<K>, ImageError> {
    let (top, Metadata { header, tables }) = (&chain.layers[0], chain.top());
    if !chain.is_read_only {
        prepare_for_writes(&top.file, header).map_err(|source| ImageError::Open { path: top.path.clone(), source })?;
    }
    let bits = header.cluster_bits;
    let span = |offset: u64, bytes: u64| offset >> bits..(offset + bytes).div_ceil(1 << bits);
    // A missing refcount block is listed as cluster 0, which is the header's.
    let metadata: HashSet<u64> = (0..1)
        .chain(span(header.l1_offset, header.l1_entries * 8))
        .chain(span(header.reftable_offset, header.reftable_clusters << bits))
        .chain(tables.l2_tables.iter().chain(&tables.refblocks).copied())
        .collect();
    let blocks = tables.refblocks.iter().map(|cluster| cluster << bits).collect();
    let (top_layout, l1_offset) = (layout(header), header.l1_offset);
    let refcounts = Refcounts::new(top_layout, header.refcount_order, header.reftable_offset, blocks);
    let allocator = Allocator::new(top_layout, refcounts, metadata, top, limits);
    let (is_read_only, is_direct) = (chain.is_read_only, top.file.is_direct());
    let runtime = Runtime::new(kernel, chain.alignment().unwrap_or(1) as u64);
    let layers = chain.layers.into_iter().map(|layer| match layer.metadata {
        Some(Metadata { header, tables }) => {
            let l1 = tables.l1.into_iter().map(Cell::new).collect();
            Layer { path: layer.path, bytes: header.size, layout: Some(layout(&header)), l1 }
        }
        None => Layer { path: layer.path, bytes: layer.file_bytes, layout: None, l1: Vec::new() },
    });
    let disk = Rc::new(Disk::new(layers.collect(), top_layout, l1_offset, allocator, limits));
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
