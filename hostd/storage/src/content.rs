//! Reads the guest-visible data of a backing chain that has no writer.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::direct::DirectFile;
use crate::qemu_img::{self, BlockNode};
use crate::volumes::Layer;
use crate::{PathContext, Result};

/// Size of one `qemu-img map` call. Bounds the memory used by the map of a fragmented disk.
pub(crate) const WINDOW_BYTES: u64 = 16 << 30;
const CHUNK_BYTES: u64 = 2 << 20;
/// Size of the decompressed window in memory. One process per extent would cost more than the decompression.
const DECOMPRESS_WINDOW_BYTES: u64 = 32 << 20;
const SECTOR_BYTES: u64 = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    pub start: u64,
    pub length: u64,
    pub zero: bool,
    /// Allocated in one of the newer layers.
    pub dirty: bool,
}

fn for_each_mapped_range(
    chain: &[Layer],
    range: Range<u64>,
    mut consume: impl FnMut(qemu_img::MappedRange) -> Result,
) -> Result {
    let node = BlockNode::chain(chain);
    for start in range.clone().step_by(WINDOW_BYTES as usize) {
        qemu_img::map(&node, start, WINDOW_BYTES.min(range.end - start), &|_| Ok(()))?
            .into_iter()
            .try_for_each(&mut consume)?;
    }
    Ok(())
}

/// Returns the extents of the whole disk, in order. The top `newer` layers hold the changes since a snapshot.
pub fn extents(chain: &[Layer], size_bytes: u64, newer_layers: usize) -> Result<Vec<Extent>> {
    let mut extents: Vec<Extent> = Vec::new();
    for_each_mapped_range(chain, 0..size_bytes, |it| {
        let (zero, dirty) = (it.zero, it.present && it.depth < newer_layers);
        match extents.last_mut().filter(|last| (last.zero, last.dirty) == (zero, dirty)) {
            Some(last) => last.length += it.length,
            None => extents.push(Extent { start: it.start, length: it.length, zero, dirty }),
        }
        Ok(())
    })?;
    Ok(extents)
}

/// Passes the range to `take` in chunks, and stops at the first error.
pub fn read(chain: &[Layer], range: Range<u64>, consume: &mut dyn FnMut(Vec<u8>) -> Result) -> Result {
    read_sparse(chain, range, CHUNK_BYTES, &mut |range, fill| match fill {
        Some(fill) => {
            let mut piece = vec![0; (range.end - range.start) as usize];
            fill(&mut piece).and_then(|()| consume(piece))
        }
        None => (range.start..range.end)
            .step_by(CHUNK_BYTES as usize)
            .try_for_each(|position| consume(vec![0; CHUNK_BYTES.min(range.end - position) as usize])),
    })
}

/// Reads a range into a buffer of that size.
pub type FillBuffer<'a> = &'a mut dyn FnMut(&mut [u8]) -> Result;

/// Passes consecutive ranges to `take`, until that fails: zeros without a [`FillBuffer`], and data in chunks of at most
/// `chunk_bytes`, which is at most 16 MiB.
pub fn read_sparse(
    chain: &[Layer],
    range: Range<u64>,
    chunk_bytes: u64,
    consume: &mut dyn FnMut(Range<u64>, Option<FillBuffer<'_>>) -> Result,
) -> Result {
    let files = chain.iter().map(|layer| DirectFile::open(&layer.path, false)).collect::<Result<Vec<_>>>()?;
    let mut compressed = CompressedReader::new(chain, range.end);
    for_each_mapped_range(chain, range, |it| {
        if it.zero {
            return consume(it.start..it.start + it.length, None);
        }
        (0..it.length).step_by(chunk_bytes as usize).try_for_each(|position| {
            let mut fill = |buffer: &mut [u8]| match files.get(it.depth).zip(it.offset) {
                Some((file, offset)) => file.read_into(offset + position, buffer),
                None => compressed.read(it.start + position, buffer),
            };
            consume(it.start + position..it.start + it.length.min(position + chunk_bytes), Some(&mut fill))
        })
    })
}

/// Reads compressed clusters, which have no file offset. Adopted images and those imported from oVirt may contain them.
struct CompressedReader {
    node: BlockNode,
    /// The end of the whole range being read.
    end: u64,
    window: Option<(Range<u64>, File)>,
}

impl CompressedReader {
    fn new(chain: &[Layer], end: u64) -> CompressedReader {
        CompressedReader { node: BlockNode::chain(chain), end, window: None }
    }

    fn read(&mut self, position: u64, buffer: &mut [u8]) -> Result {
        let len = buffer.len();
        let (window, file) =
            match self.window.take().filter(|(it, _)| it.start <= position && position + len as u64 <= it.end) {
                Some(cached_window) => self.window.insert(cached_window),
                None => {
                    let start = position - position % SECTOR_BYTES;
                    let window = start..(start + DECOMPRESS_WINDOW_BYTES).min(self.end.next_multiple_of(SECTOR_BYTES));
                    self.window.insert((window.clone(), qemu_img::extract(&self.node, window)?))
                }
            };
        file.read_exact_at(buffer, position - window.start).io_context("read", Path::new("a decompressed image"))
    }
}
