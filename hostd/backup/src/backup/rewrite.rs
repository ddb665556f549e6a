//! Storing the chunks of one backup as a new backup, in any repository. It is an ordinary backup whose disks read from
//! those chunks, so the same checks precede its commit.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use backup_protocol::{BackupOrder, DiskInput, FailureKind, Manifest, ManifestDisk, Stored};

use crate::blobs::BlobReader;
use crate::error::{Error, Result};
use crate::repository::Repository;
use crate::tree::{BackupTree, Chunk};
use crate::{DiskSource, Environment, catalog};

/// The chunks with data of each disk, by its id. Everything else is zeros.
pub(crate) type DiskChunks = HashMap<String, Arc<[Chunk]>>;

pub(crate) fn data_chunks(reader: &BlobReader, tree: &BackupTree) -> Result<DiskChunks> {
    tree.disks.iter().map(|disk| Ok((disk.disk.id.clone(), disk.data_chunks(reader)?.into()))).collect()
}

/// Reads only the parts that differ from `parent`, a backup in `target`. The inner error is one of `reader`.
pub(crate) fn run(
    target: &Repository,
    parent: Option<&str>,
    manifest: Manifest,
    (reader, chunks): (&Arc<BlobReader>, &DiskChunks),
    environment: Arc<dyn Environment>,
) -> Result<Result<Stored>> {
    let parent_chunks = match parent.map(|parent| read_parent(target, parent)) {
        Some(Err(error)) if error.is_damage() || error.is_newer_format || error.kind == FailureKind::NotFound => None,
        result => result.transpose()?,
    };
    let read_error = Arc::new(OnceLock::new());
    let open_source = |disk: &ManifestDisk, _: &DiskInput| -> io::Result<Box<dyn DiskSource>> {
        let chunks = chunks.get(&disk.id).ok_or(io::ErrorKind::NotFound)?.clone();
        let base = parent_chunks.as_ref().and_then(|parent| parent.get(&disk.id));
        Ok(Box::new(ChunkSource {
            data: chunks.iter().map(chunk_range).collect(),
            changed: base.map(|base| changed_ranges(base, &chunks)),
            chunks,
            reader: reader.clone(),
            read_error: read_error.clone(),
        }))
    };
    let sources = vec![DiskInput { chain: Vec::new(), changed_layers: None }; manifest.disks.len()];
    let order = BackupOrder { manifest, sources, parent: parent.map(str::to_owned), recheck: None };
    let result = super::store(target, &order, &open_source, environment);
    read_error.get().map_or_else(|| result.map(Ok), |error| Ok(Err(error.clone())))
}

fn read_parent(repository: &Repository, name: &str) -> Result<DiskChunks> {
    let (backup, reader) = (catalog::find(repository, name)?, BlobReader::open(repository)?);
    data_chunks(&reader, &BackupTree::read(&reader, backup.tree)?)
}

fn chunk_range(chunk: &Chunk) -> Range<u64> {
    chunk.offset..chunk.end()
}

/// The id of a chunk is the checksum of its content, and so is the same in every repository.
fn changed_ranges(old: &[Chunk], new: &[Chunk]) -> Vec<Range<u64>> {
    let is_missing_from = |chunks: &[Chunk], chunk: &Chunk| {
        !chunks.binary_search_by_key(&chunk.offset, |it| it.offset).is_ok_and(|position| chunks[position] == *chunk)
    };
    let changed =
        old.iter().filter(|it| is_missing_from(new, it)).chain(new.iter().filter(|it| is_missing_from(old, it)));
    let mut ranges: Vec<_> = changed.map(chunk_range).collect();
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by_key(|range| range.start);
    ranges
}

struct ChunkSource {
    reader: Arc<BlobReader>,
    chunks: Arc<[Chunk]>,
    data: Vec<Range<u64>>,
    changed: Option<Vec<Range<u64>>>,
    read_error: Arc<OnceLock<Error>>,
}

impl DiskSource for ChunkSource {
    fn data_ranges(&self) -> &[Range<u64>] {
        &self.data
    }

    fn changed(&self) -> Option<&[Range<u64>]> {
        self.changed.as_deref()
    }

    /// A backup reads whole parts, so no chunk crosses the end of the buffer.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let (first, end) = (self.chunks.partition_point(|chunk| chunk.offset < offset), offset + buffer.len() as u64);
        buffer.fill(0);
        for chunk in self.chunks[first..].iter().take_while(|chunk| chunk.offset < end) {
            let target = &mut buffer[(chunk.offset - offset) as usize..][..chunk.size_bytes as usize];
            let result = self.reader.read_chunk(chunk, target);
            result.map_err(|error| io::Error::other(self.read_error.get_or_init(|| error).clone()))?;
        }
        Ok(())
    }
}
