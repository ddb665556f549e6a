//! Reading blobs, verified against their ids.

use std::sync::OnceLock;

use bytes::Bytes;
use rustic_core::repofile::{BlobType, IndexPack};
use rustic_core::{DataId, FileType, Id, TreeId};

use crate::error::{Error, Result};
use crate::layout::CHUNK_BYTES;
use crate::library::IndexedRepository;
use crate::repository::Repository;
use crate::store::checksum;
use crate::tree::Chunk;
use crate::{index, repair};

/// The largest tree of a backup is the directory of a disk, which takes about 200 bytes per GiB.
const MAX_TREE_BYTES: u64 = 32 << 20;
/// Encryption adds 32 bytes to a blob.
const ENCRYPTION_OVERHEAD_BYTES: u32 = 32;

pub(crate) type BlobKey = (BlobType, Id);

pub(crate) struct BlobReader {
    repository: Repository,
    live: IndexedRepository,
    /// The packs that are not live: marked by a prune, listed in a damaged index file, or damaged in part. Finding them
    /// is slow, so it is done only when a blob cannot be read otherwise.
    fallback: OnceLock<Result<IndexedRepository>>,
}

/// Where the index has a blob.
pub(crate) struct BlobEntry {
    pub pack: Id,
    offset: u32,
    is_compressed: bool,
    stored_bytes: u64,
    pub size_bytes: u64,
}

impl BlobReader {
    pub(crate) fn open(repository: &Repository) -> Result<Self> {
        Ok(Self::new(repository, index::load(repository)?.0))
    }

    pub(crate) fn new(repository: &Repository, live: IndexedRepository) -> Self {
        Self { repository: repository.clone(), live, fallback: OnceLock::new() }
    }

    pub(crate) fn into_index(self) -> IndexedRepository {
        self.live
    }

    /// Looks a blob up in the live packs.
    pub(crate) fn locate(&self, blob: BlobKey) -> Option<BlobEntry> {
        locate(&self.live, blob)
    }

    pub(crate) fn read(&self, blob: BlobKey) -> Result<Bytes> {
        self.with_fallback(blob, |index| read_bounded(index, blob, |_| read_verified(index, blob)))
    }

    /// `buffer` has the size of the chunk.
    pub(crate) fn read_chunk(&self, chunk: &Chunk, buffer: &mut [u8]) -> Result<()> {
        self.with_fallback((BlobType::Data, chunk.id), |index| self.read_chunk_from(index, chunk, buffer))
    }

    /// Like [`Self::read_chunk`], but without the slow search of the packs that are not live.
    pub(crate) fn read_live_chunk(&self, chunk: &Chunk, buffer: &mut [u8]) -> Result<()> {
        self.read_chunk_from(&self.live, chunk, buffer)
    }

    /// Whether the search of the packs that are not live has failed. This reader does not repeat it.
    pub(crate) fn has_failed_fallback(&self) -> bool {
        self.fallback.get().is_some_and(Result::is_err)
    }

    /// Bypasses the library, which copies each blob several times, and its backend, in which an outage is permanent.
    fn read_chunk_from(&self, index: &IndexedRepository, chunk: &Chunk, buffer: &mut [u8]) -> Result<()> {
        read_bounded(index, (BlobType::Data, chunk.id), |entry| {
            chunk.check_size(entry.size_bytes)?;
            let Repository { store, cipher, .. } = &self.repository;
            let length = entry.stored_bytes as u32 + ENCRYPTION_OVERHEAD_BYTES;
            let decrypted = cipher.decrypt(store.read_range(FileType::Pack, &entry.pack, entry.offset, length)?)?;
            if entry.is_compressed {
                let size = zstd::bulk::decompress_to_buffer(&decrypted, buffer)
                    .map_err(|error| Error::damaged(format!("decompression failed: {error}")))?;
                chunk.check_size(size as u64)?;
            } else {
                buffer.copy_from_slice(&decrypted);
            }
            if checksum(buffer) == chunk.id { Ok(()) } else { Err(Error::damaged("wrong checksum")) }
        })
    }

    fn with_fallback<T>(&self, blob: BlobKey, mut read: impl FnMut(&IndexedRepository) -> Result<T>) -> Result<T> {
        read(&self.live).or_else(|error| {
            if !error.is_damage() {
                return Err(error);
            }
            let fallback = self.fallback.get_or_init(|| self.load_fallback()).as_ref().map_err(Clone::clone)?;
            let result = if locate(fallback, blob).is_some() { read(fallback) } else { Err(error) };
            result.map_err(|error| error.in_pack(self.locate(blob).map(|entry| entry.pack)))
        })
    }

    fn load_fallback(&self) -> Result<IndexedRepository> {
        // A prune may have marked a pack that was live when this reader was opened, or the reverse.
        let is_in_live_index = |pack: &IndexPack| {
            pack.blobs.iter().all(|blob| self.locate((blob.tpe, *blob.id)).is_some_and(|entry| entry.pack == *pack.id))
        };
        let mut packs = Vec::new();
        let spare_packs = repair::find_recoverable_packs(&self.repository, |pack| {
            if !is_in_live_index(&pack) {
                packs.push(pack);
            }
        })?;
        packs.extend(
            spare_packs
                .marked_for_deletion
                .into_iter()
                .chain(spare_packs.unindexed)
                .filter(|pack| !is_in_live_index(pack)),
        );
        index::load_packs(&self.repository, self.repository.backend(), &packs)
    }
}

fn locate(index: &IndexedRepository, (kind, id): BlobKey) -> Option<BlobEntry> {
    let entry = match kind {
        BlobType::Tree => index.get_index_entry(&TreeId::from(id)),
        BlobType::Data => index.get_index_entry(&DataId::from(id)),
    };
    let entry = entry.ok()?;
    let stored_bytes = entry.location.length.saturating_sub(ENCRYPTION_OVERHEAD_BYTES);
    let size_bytes = entry.location.uncompressed_length.map_or(stored_bytes, Into::into);
    Some(BlobEntry {
        pack: *entry.pack,
        offset: entry.location.offset,
        is_compressed: entry.location.uncompressed_length.is_some(),
        stored_bytes: stored_bytes.into(),
        size_bytes: size_bytes.into(),
    })
}

fn read_bounded<T>(index: &IndexedRepository, blob: BlobKey, read: impl FnOnce(&BlobEntry) -> Result<T>) -> Result<T> {
    let (kind, id) = blob;
    let entry = locate(index, blob).ok_or_else(|| Error::damaged(format!("blob {id} is missing")))?;
    let limit = if kind == BlobType::Tree { MAX_TREE_BYTES } else { CHUNK_BYTES };
    // Compression expands random data slightly.
    if entry.size_bytes > limit || entry.stored_bytes > 2 * limit {
        return Err(Error::damaged(format!("blob {id} is larger than {limit} bytes")));
    }
    read(&entry).map_err(|error| error.context(format_args!("blob {id} in pack {}", entry.pack)))
}

pub(crate) fn read_verified(index: &IndexedRepository, (kind, id): BlobKey) -> Result<Bytes> {
    let data = index
        .cat_blob(kind, &id.to_hex())
        .map_err(|error| Error::find_in(&error).unwrap_or_else(|| Error::damaged("decryption failed")))?;
    if checksum(&data) == id { Ok(data) } else { Err(Error::damaged("wrong checksum")) }
}
