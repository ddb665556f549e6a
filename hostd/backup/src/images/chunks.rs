//! A cache of verified chunks, on top of an index that is reloaded when a prune has moved blobs.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, UnitWeighter};
use rustic_core::{FileType, Id};

use crate::blobs::BlobReader;
use crate::error::{Error, Result, catch_damage};
use crate::parallel::lock;
use crate::repository::Repository;
use crate::suspects;
use crate::tree::Chunk;

const MAX_CACHED_CHUNKS: usize = 128;
/// The rest of the cache holds new chunks. By default that is too little for several sequential readers.
const HOT_FRACTION: f64 = 0.5;

pub(super) struct ChunkReader {
    repository: Repository,
    /// The key includes the size, because a damaged tree may use one blob for chunks of different sizes.
    cache: Cache<(Id, u64), Bytes>,
    blob_reader: Mutex<Arc<BlobReader>>,
    /// The index files just before `blob_reader` was opened. The lock is held during a reload.
    index_files: Mutex<Vec<Id>>,
}

impl ChunkReader {
    pub(crate) fn open(repository: &Repository) -> Result<Self> {
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(MAX_CACHED_CHUNKS)
            .weight_capacity(MAX_CACHED_CHUNKS as u64)
            .hot_allocation(HOT_FRACTION)
            .build()
            .map_err(|error| Error::other(format!("failed to create the chunk cache: {error}")))?;
        let cache = Cache::with_options(options, UnitWeighter, Default::default(), DefaultLifecycle::default());
        let index_files = Mutex::new(repository.list(FileType::Index)?);
        let blob_reader = Mutex::new(Arc::new(BlobReader::open(repository)?));
        Ok(Self { repository: repository.clone(), cache, blob_reader, index_files })
    }

    pub(crate) fn blob_reader(&self) -> Arc<BlobReader> {
        lock(&self.blob_reader).clone()
    }

    pub(crate) fn cached(&self, chunk: &Chunk) -> Option<Bytes> {
        self.cache.get(&(chunk.id, chunk.size_bytes))
    }

    /// Concurrent reads of one chunk fetch it once.
    pub(crate) fn read(&self, chunk: &Chunk) -> Result<Bytes> {
        self.cache.get_or_insert_with(&(chunk.id, chunk.size_bytes), || {
            let mut data = vec![0; chunk.size_bytes as usize];
            if catch_damage(self.blob_reader().read_live_chunk(chunk, &mut data))?.is_err() {
                self.reload_if_stale()?;
                let result = self.blob_reader().read_chunk(chunk, &mut data);
                result.inspect_err(|error| suspects::record(&self.repository, error))?;
            }
            Ok(data.into())
        })
    }

    fn reload_if_stale(&self) -> Result<()> {
        let mut loaded_index_files = lock(&self.index_files);
        let current_index_files = self.repository.list(FileType::Index)?;
        if current_index_files != *loaded_index_files || self.blob_reader().has_failed_fallback() {
            let reader = Arc::new(BlobReader::open(&self.repository)?);
            *lock(&self.blob_reader) = reader;
            *loaded_index_files = current_index_files;
        }
        Ok(())
    }
}
