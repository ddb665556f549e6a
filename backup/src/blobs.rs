//! Reading blobs, verified against their ids.

use std::sync::OnceLock;

use bytes::Bytes;
use rustic_core::repofile::{BlobType, IndexPack};
use rustic_core::{DataId, Id, TreeId};

use crate::error::{Error, Result};
use crate::layout::CHUNK_BYTES;
use crate::library::Indexed;
use crate::repository::Repository;
use crate::store::checksum;
use crate::{index, repair};

/// The largest tree of a backup is the directory of a disk, which takes about 200 bytes per GiB.
const MAX_TREE_BYTES: u64 = 32 << 20;
/// Encryption adds 32 bytes to a blob.
const ENCRYPTION_OVERHEAD_BYTES: u32 = 32;

pub(crate) type BlobKey = (BlobType, Id);

pub(crate) struct BlobReader<'a> {
    repository: &'a Repository,
    live: Indexed,
    /// The packs that are not live: marked by a prune, listed in a damaged index file, or damaged in part. Finding them
    /// is slow, so it is done only when a blob cannot be read otherwise.
    fallback: OnceLock<Result<Indexed>>,
}

/// Where the index has a blob.
pub(crate) struct BlobEntry {
    pub pack: Id,
    stored_bytes: u64,
    pub size_bytes: u64,
}

impl<'a> BlobReader<'a> {
    pub fn open(repository: &'a Repository) -> Result<Self> {
        Ok(Self::new(repository, index::load(repository)?.0))
    }

    pub fn new(repository: &'a Repository, live: Indexed) -> Self {
        Self { repository, live, fallback: OnceLock::new() }
    }

    pub fn into_index(self) -> Indexed {
        self.live
    }

    /// Looks a blob up in the live packs.
    pub fn locate(&self, blob: BlobKey) -> Option<BlobEntry> {
        locate(&self.live, blob)
    }

    pub fn read(&self, blob: BlobKey) -> Result<Bytes> {
        read_bounded(&self.live, blob).or_else(|error| {
            if !error.is_damage() {
                return Err(error);
            }
            let fallback = self.fallback.get_or_init(|| self.load_fallback()).as_ref().map_err(Clone::clone)?;
            if locate(fallback, blob).is_some() { read_bounded(fallback, blob) } else { Err(error) }
        })
    }

    fn load_fallback(&self) -> Result<Indexed> {
        // A prune may have marked a pack that was live when this reader was opened, or the reverse.
        let is_known = |pack: &IndexPack| {
            pack.blobs.iter().all(|blob| self.locate((blob.tpe, *blob.id)).is_some_and(|entry| entry.pack == *pack.id))
        };
        let mut packs = Vec::new();
        let spare = repair::find_spare_packs(self.repository, |pack| {
            if !is_known(&pack) {
                packs.push(pack);
            }
        })?;
        packs.extend(spare.marked.into_iter().chain(spare.unindexed).filter(|pack| !is_known(pack)));
        index::load_packs(self.repository, self.repository.backend(), &packs)
    }
}

fn locate(index: &Indexed, (kind, id): BlobKey) -> Option<BlobEntry> {
    let entry = match kind {
        BlobType::Tree => index.get_index_entry(&TreeId::from(id)),
        BlobType::Data => index.get_index_entry(&DataId::from(id)),
    };
    let entry = entry.ok()?;
    let stored_bytes = entry.location.length.saturating_sub(ENCRYPTION_OVERHEAD_BYTES);
    let size_bytes = entry.location.uncompressed_length.map_or(stored_bytes, Into::into);
    Some(BlobEntry { pack: *entry.pack, stored_bytes: stored_bytes.into(), size_bytes: size_bytes.into() })
}

fn read_bounded(index: &Indexed, blob: BlobKey) -> Result<Bytes> {
    let entry = locate(index, blob).ok_or_else(|| Error::damaged(format!("blob {} is missing", blob.1)))?;
    let limit = if blob.0 == BlobType::Tree { MAX_TREE_BYTES } else { CHUNK_BYTES };
    // Compression expands random data slightly.
    if entry.size_bytes > limit || entry.stored_bytes > 2 * limit {
        return Err(Error::damaged(format!("blob {} is larger than {limit} bytes", blob.1)));
    }
    read_verified(index, blob).map_err(|error| error.context(format_args!("blob {} in pack {}", blob.1, entry.pack)))
}

pub(crate) fn read_verified(index: &Indexed, (kind, id): BlobKey) -> Result<Bytes> {
    let data = index
        .cat_blob(kind, &id.to_hex())
        .map_err(|error| Error::find_in(&error).unwrap_or_else(|| Error::damaged("decryption failed")))?;
    if checksum(&data) == id { Ok(data) } else { Err(Error::damaged("wrong checksum")) }
}
