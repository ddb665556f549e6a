//! Random access to volumes from several threads, for backups and restores.

use std::collections::VecDeque;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use statemachine::state::DiskFormat;
use vmm_control::image::header::{self, HEADER_REGION_BYTES};

use crate::content::WINDOW_BYTES;
use crate::direct::{self, ALIGNMENT_BYTES, DirectFile};
use crate::error::reject;
use crate::qemu_img::{self, BlockNode, MappedRange};
use crate::volumes::Layer;
use crate::{PathContext, Result};

/// Ranges are widened to this size, which bounds their number however fragmented the disk is.
const RANGE_ALIGNMENT_BYTES: u64 = 1 << 20;
/// The bits of a qcow2 L1 entry that hold the offset of an L2 table.
const L1_OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
/// Readers move through the disk in order, so they need two maps only at the border between them.
const MAX_CACHED_WINDOWS: usize = 2;
const SECTOR_BYTES: u64 = 512;

/// The guest-visible data of a backing chain that has no writer.
pub struct ChainReader {
    node: BlockNode,
    size_bytes: u64,
    files: Vec<DirectFile>,
    cached_windows: Mutex<VecDeque<(u64, Arc<Vec<MappedRange>>)>>,
    /// The ranges that may hold data other than zeros.
    pub data_ranges: Vec<Range<u64>>,
    /// The ranges that may be allocated in the newer layers.
    pub changed_ranges: Vec<Range<u64>>,
}

impl ChainReader {
    /// Maps only what is read, and leaves `data` and `changed` empty.
    pub(crate) fn open_without_scan(chain: &[Layer], size_bytes: u64) -> Result<ChainReader> {
        Ok(ChainReader {
            node: BlockNode::chain(chain),
            size_bytes,
            files: chain.iter().map(|layer| DirectFile::open(&layer.path, false)).collect::<Result<_>>()?,
            cached_windows: Mutex::default(),
            data_ranges: Vec::new(),
            changed_ranges: Vec::new(),
        })
    }

    /// The top `newer` layers hold the changes since a snapshot.
    pub fn open(chain: &[Layer], size_bytes: u64, newer_layers: usize) -> Result<ChainReader> {
        let mut reader = ChainReader::open_without_scan(chain, size_bytes)?;
        let limits = chain.iter().zip(&reader.files).map(|(layer, file)| data_limit(layer, file));
        let limits = limits.collect::<Result<Vec<_>>>()?;
        for start in (0..size_bytes).step_by(WINDOW_BYTES as usize) {
            for extent in reader.window_map(start)?.iter() {
                let limit = limits.get(extent.depth).copied();
                if extent.data && extent.offset.zip(limit).is_some_and(|(at, limit)| at + extent.length > limit) {
                    let path = chain[extent.depth].path.display();
                    return reject(format!("{path} is truncated: it ends before the data at offset {}", extent.start));
                }
                if !extent.zero {
                    add_range(&mut reader.data_ranges, extent, size_bytes);
                }
                if extent.present && extent.depth < newer_layers {
                    add_range(&mut reader.changed_ranges, extent, size_bytes);
                }
            }
        }
        Ok(reader)
    }

    /// The map of the window that contains `offset`. It covers the window without a gap.
    fn window_map(&self, offset: u64) -> Result<Arc<Vec<MappedRange>>> {
        let start = offset - offset % WINDOW_BYTES;
        let mut windows = self.cached_windows.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, map)) = windows.iter().find(|(at, _)| *at == start) {
            return Ok(map.clone());
        }
        let length = WINDOW_BYTES.min(self.size_bytes - start);
        let map = Arc::new(qemu_img::map(&self.node, start, length, &|_| Ok(()))?);
        let end = map.iter().try_fold(start, |at, extent| (extent.start == at).then_some(at + extent.length));
        if end.is_none_or(|end| end < start + length) {
            return reject(format!("the image is shorter than the {} bytes of its disk", self.size_bytes));
        }
        windows.truncate(MAX_CACHED_WINDOWS - 1);
        windows.push_front((start, map.clone()));
        Ok(map)
    }

    pub fn read_at(&self, mut offset: u64, mut buffer: &mut [u8]) -> Result {
        if offset.saturating_add(buffer.len() as u64) > self.size_bytes {
            return reject(format!("a read at {offset} ends after the {} bytes of the disk", self.size_bytes));
        }
        while !buffer.is_empty() {
            let map = self.window_map(offset)?;
            let extent = map[map.partition_point(|extent| extent.start + extent.length <= offset)];
            if !extent.zero && extent.offset.is_none() {
                return self.read_compressed(offset, buffer);
            }
            let skipped = offset - extent.start;
            let (piece, rest) = buffer.split_at_mut((extent.length - skipped).min(buffer.len() as u64) as usize);
            match self.files.get(extent.depth).zip(extent.offset) {
                Some((file, at)) if !extent.zero => file.read_into(at + skipped, piece)?,
                _ if extent.zero => piece.fill(0),
                _ => return reject(format!("the data at offset {offset} is in no layer of the disk")),
            }
            (offset, buffer) = (offset + piece.len() as u64, rest);
        }
        Ok(())
    }

    /// Compressed clusters have no file offset. Each read runs its own qemu-img, because the threads read far apart.
    fn read_compressed(&self, offset: u64, buffer: &mut [u8]) -> Result {
        let start = offset - offset % SECTOR_BYTES;
        let file = qemu_img::extract(&self.node, start..(offset + buffer.len() as u64).next_multiple_of(SECTOR_BYTES))?;
        file.read_exact_at(buffer, offset - start).io_context("read", Path::new("a decompressed image"))
    }
}

/// The file offset after which a layer cannot have data. qemu-img reads the missing end of a file as zeros, so it
/// reports neither lost clusters nor lost L2 tables.
fn data_limit(layer: &Layer, file: &DirectFile) -> Result<u64> {
    let bytes = file.size_bytes()?;
    if layer.format == DiskFormat::Raw {
        return Ok(bytes.next_multiple_of(ALIGNMENT_BYTES as u64));
    }
    let header = header::parse(&layer.path, &file.read(0, HEADER_REGION_BYTES)?, bytes);
    let header = header.or_else(|why| reject(why.to_string()))?;
    let table = file.read(header.l1_offset, header.l1_entries as usize * 8)?;
    if table
        .as_chunks::<8>()
        .0
        .iter()
        .any(|entry| (u64::from_be_bytes(*entry) & L1_OFFSET_MASK) + header.cluster_bytes() > bytes)
    {
        return reject(format!("{} is truncated: one of its L2 tables is incomplete", layer.path.display()));
    }
    // A qcow2 file may end inside its last data cluster.
    Ok(bytes.next_multiple_of(header.cluster_bytes()))
}

fn add_range(ranges: &mut Vec<Range<u64>>, extent: &MappedRange, size_bytes: u64) {
    let start = extent.start - extent.start % RANGE_ALIGNMENT_BYTES;
    let end = (extent.start + extent.length).next_multiple_of(RANGE_ALIGNMENT_BYTES).min(size_bytes);
    match ranges.last_mut().filter(|last| start <= last.end) {
        Some(last) => last.end = end,
        None => ranges.push(start..end),
    }
}

/// Writes a raw volume without leaving its data in the page cache.
pub struct RawWriter {
    direct: DirectFile,
    /// For the end of a disk whose size is not a multiple of the block size.
    buffered: File,
    path: PathBuf,
}

impl RawWriter {
    pub fn open(path: &Path, size_bytes: u64) -> Result<RawWriter> {
        let direct = DirectFile::open(path, true)?;
        let available = direct.size_bytes()?;
        if available < size_bytes {
            return reject(format!("{} has {available} bytes, and the disk {size_bytes}", path.display()));
        }
        let buffered = File::options().write(true).open(path).io_context("open", path)?;
        Ok(RawWriter { direct, buffered, path: path.to_owned() })
    }

    /// `offset` must be a multiple of 4096.
    pub fn write_at(&self, offset: u64, data: &[u8]) -> Result {
        let (blocks, tail) = data.split_at(data.len() - data.len() % ALIGNMENT_BYTES);
        if direct::is_aligned(offset, blocks) {
            self.direct.write_aligned(offset, blocks)?;
        } else {
            let mut allocation = Vec::new();
            let aligned = direct::aligned_buffer(&mut allocation, blocks.len());
            aligned.copy_from_slice(blocks);
            self.direct.write_aligned(offset, aligned)?;
        }
        self.buffered.write_all_at(tail, offset + blocks.len() as u64).io_context("write", &self.path)
    }

    pub fn sync(&self) -> Result {
        self.buffered.sync_all().io_context("sync", &self.path)
    }
}
