//! Checking packs, taking damaged ones out of the index, and bringing needed ones back into it.
//!
//! A repair never removes a pack. If a diagnosis was wrong, the next verification finds the pack intact and indexes it
//! again. Prune removes unindexed packs later, and does not run while a snapshot lacks a blob.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{BlobType, IndexBlob, IndexPack};
use rustic_core::{FileType, Id};

use crate::blobs::{BlobKey, read_verified};
use crate::error::{Error, Result, catch_damage};
use crate::index;
use crate::repository::Repository;
use crate::store::{self, checksum, file_name};

const COMPRESSED_BLOB_TYPE_SHIFT: u8 = 1;

const HEADER_ENTRY_BYTES: u64 = 37;
const COMPRESSED_HEADER_ENTRY_BYTES: u64 = 41;
/// The nonce, the tag and the length field of the header.
const HEADER_OVERHEAD_BYTES: u64 = 36;

/// The existing packs that are not live.
pub(crate) struct RecoverablePacks {
    /// Marked by a prune. `time` is the time of the mark.
    pub marked_for_deletion: Vec<IndexPack>,
    /// The entries of these packs come from their headers. A verification may have found them damaged.
    pub unindexed: Vec<IndexPack>,
}

pub(crate) fn find_recoverable_packs(
    repository: &Repository,
    mut visit_live: impl FnMut(IndexPack),
) -> Result<RecoverablePacks> {
    let mut live_packs = HashSet::new();
    let mut marked_by_id = HashMap::new();
    index::scan(repository, |_, file| {
        file.packs.into_iter().filter(|pack| live_packs.insert(*pack.id)).for_each(&mut visit_live);
        // Prune marks a pack that it finds in no index without listing its blobs.
        marked_by_id.extend(
            file.packs_to_delete.into_iter().filter(|pack| !pack.blobs.is_empty()).map(|pack| (*pack.id, pack)),
        );
        Ok(())
    })?;
    let (mut marked_for_deletion, mut unindexed) = (Vec::new(), Vec::new());
    for (id, size) in repository.store.list(FileType::Pack)?.into_iter().filter(|(id, _)| !live_packs.contains(id)) {
        match marked_by_id.remove(&id) {
            Some(pack) => marked_for_deletion.push(pack),
            None => unindexed.push((id, size)),
        }
    }
    Ok(RecoverablePacks { marked_for_deletion, unindexed: index::read_pack_headers(repository, unindexed)? })
}

impl RecoverablePacks {
    /// Keeps only the packs that have one of the blobs.
    pub(crate) fn retain_containing(&mut self, blobs: &HashSet<BlobKey>) {
        for packs in [&mut self.marked_for_deletion, &mut self.unindexed] {
            packs.retain(|pack| pack.blobs.iter().any(|blob| blobs.contains(&blob_key(blob))));
        }
    }

    /// Makes the packs live. Of a damaged pack, only the intact blobs that are in `needed` are copied to a new pack.
    pub(crate) fn recover(self, repository: &Repository, needed_blobs: &HashSet<BlobKey>) -> Result<()> {
        let mut packs = self.marked_for_deletion;
        for pack in self.unindexed {
            match inspect(repository, &pack)? {
                None => packs.push(pack),
                Some(damage) => packs.extend(damage.salvage(repository, |blob| needed_blobs.contains(&blob))?),
            }
        }
        index::add_packs(repository, &packs)
    }
}

pub(crate) fn blob_key(blob: &IndexBlob) -> BlobKey {
    (blob.tpe, *blob.id)
}

/// The size of a pack according to its index entry. The library's `pack_size` can overflow.
pub(crate) fn expected_size(pack: &IndexPack) -> u64 {
    let header_entry_bytes = |blob: &IndexBlob| {
        if blob.location.uncompressed_length.is_some() { COMPRESSED_HEADER_ENTRY_BYTES } else { HEADER_ENTRY_BYTES }
    };
    let blobs = pack.blobs.iter().map(|blob| u64::from(blob.location.length) + header_entry_bytes(blob));
    // The header's encryption adds 32 bytes, and its length field 4.
    blobs.sum::<u64>() + HEADER_OVERHEAD_BYTES
}

pub(crate) struct PackDamage {
    pub problem: String,
    pub lost_blobs: Vec<BlobKey>,
    /// The blobs that are still readable, encrypted.
    intact_blobs: Vec<(IndexBlob, Bytes)>,
}

/// Reads a pack, and checks its checksum and each blob. Returns `None` if the pack is intact.
pub(crate) fn inspect(repository: &Repository, pack: &IndexPack) -> Result<Option<PackDamage>> {
    let (data, read_error) = match catch_damage(repository.store.read(FileType::Pack, &pack.id))? {
        Ok(data) => (data, None),
        Err(error) if error.is_eio => (read_each_blob(repository, pack)?, Some(error)),
        Err(error) => {
            let lost_blobs = pack.blobs.iter().map(blob_key).collect();
            return Ok(Some(PackDamage { problem: error.to_string(), lost_blobs, intact_blobs: Vec::new() }));
        }
    };
    // The repository's index could resolve a blob to a copy in another pack, so this view has only the one pack.
    let backend = repository.without_cache().backend().with_file(FileType::Pack, *pack.id, data.clone());
    let view = index::load_packs(repository, backend, std::slice::from_ref(pack))?;
    let (mut intact_blobs, mut lost_blobs) = (Vec::new(), Vec::new());
    for blob in &pack.blobs {
        let stored = store::slice(&data, FileType::Pack, &pack.id, blob.location.offset, blob.location.length);
        match read_verified(&view, blob_key(blob)).and(stored) {
            Ok(stored) => intact_blobs.push((*blob, stored)),
            Err(_) => lost_blobs.push(blob_key(blob)),
        }
    }
    if lost_blobs.is_empty() && data.len() as u64 == expected_size(pack) && checksum(&data) == *pack.id {
        return Ok(None);
    }
    let name = file_name(FileType::Pack, &pack.id);
    let cause = read_error.map(|error| format!(": {error}")).unwrap_or_default();
    let problem =
        format!("{name} is damaged: {} of its {} blobs are unreadable{cause}", lost_blobs.len(), pack.blobs.len());
    Ok(Some(PackDamage { problem, lost_blobs, intact_blobs }))
}

/// The content of a pack with zeros in place of unreadable blobs, so that a bad sector loses only the blob in it.
fn read_each_blob(repository: &Repository, pack: &IndexPack) -> Result<Bytes> {
    let mut data = vec![0; expected_size(pack).min(store::MAX_FILE_BYTES) as usize];
    for blob in &pack.blobs {
        let (offset, length) = (blob.location.offset, blob.location.length);
        if let Some(target) = data.get_mut(offset as usize..offset as usize + length as usize)
            && let Ok(stored) = catch_damage(repository.store.read_range(FileType::Pack, &pack.id, offset, length))?
        {
            target.copy_from_slice(&stored);
        }
    }
    Ok(data.into())
}

/// Returns the index entries of those packs in `ids` that are missing, or shorter than the index specifies.
pub(crate) fn find_incomplete_packs(repository: &Repository, ids: &HashSet<Id>) -> Result<Vec<IndexPack>> {
    let sizes: HashMap<Id, u32> = repository.store.list(FileType::Pack)?.into_iter().collect();
    let is_complete =
        |pack: &IndexPack| sizes.get(&*pack.id).is_some_and(|size| u64::from(*size) >= expected_size(pack));
    // A pack that has left the index meanwhile gets an entry without blobs.
    let unlisted_ids = ids.iter().filter(|id| !sizes.contains_key(id));
    let mut suspects: HashMap<Id, IndexPack> = unlisted_ids.map(|id| (*id, index::empty_pack_entry(*id))).collect();
    index::scan(repository, |_, file| {
        let packs = file.packs.into_iter().chain(file.packs_to_delete).filter(|pack| !pack.blobs.is_empty());
        suspects
            .extend(packs.filter(|pack| ids.contains(&*pack.id) && !is_complete(pack)).map(|pack| (*pack.id, pack)));
        Ok(())
    })?;
    let mut incomplete = Vec::new();
    for pack in suspects.into_values() {
        // A listing may lag behind, for example in an NFS client's cache.
        let last_byte = u32::try_from(expected_size(&pack) - 1).unwrap_or(u32::MAX);
        if catch_damage(repository.store.read_range(FileType::Pack, &pack.id, last_byte, 1))?.is_err() {
            incomplete.push(pack);
        }
    }
    Ok(incomplete)
}

impl PackDamage {
    /// Copies intact blobs to a new pack, and returns its index entry. Without the copy, one flipped bit would take all
    /// blobs of a pack out of the index.
    pub(crate) fn salvage(
        &self,
        repository: &Repository,
        is_needed: impl Fn(BlobKey) -> bool,
    ) -> Result<Option<IndexPack>> {
        let (mut blobs, mut content, mut header) = (Vec::new(), Vec::new(), Vec::new());
        for (mut blob, stored) in self.intact_blobs.iter().filter(|(blob, _)| is_needed(blob_key(blob))).cloned() {
            blob.location.offset = u32::try_from(content.len()).map_err(|_| Error::damaged(&self.problem))?;
            content.extend_from_slice(&stored);
            header.extend(header_entry(&blob));
            blobs.push(blob);
        }
        if blobs.is_empty() {
            return Ok(None);
        }
        let header = repository.cipher.encrypt(&[&header])?;
        content.extend_from_slice(&header);
        content.extend_from_slice(&(header.len() as u32).to_le_bytes());
        let id = checksum(&content);
        repository.store.write(FileType::Pack, &id, vec![content.into()])?;
        let mut pack = index::empty_pack_entry(id);
        (pack.blobs, pack.time) = (blobs, Some(Timestamp::now()));
        Ok(Some(pack))
    }
}

/// A blob's entry in a pack header (restic's design document, "Pack Format").
fn header_entry(blob: &IndexBlob) -> Vec<u8> {
    let is_compressed = blob.location.uncompressed_length.is_some();
    let mut entry = vec![u8::from(blob.tpe == BlobType::Tree) | u8::from(is_compressed) << COMPRESSED_BLOB_TYPE_SHIFT];
    entry.extend(blob.location.length.to_le_bytes());
    entry.extend(blob.location.uncompressed_length.into_iter().flat_map(|length| length.get().to_le_bytes()));
    entry.extend(id_bytes(&blob.id));
    entry
}

/// `Id` exposes its bytes only as hexadecimal digits.
fn id_bytes(id: &Id) -> [u8; 32] {
    let hex = id.to_hex();
    std::array::from_fn(|index| u8::from_str_radix(&hex[2 * index..2 * index + 2], 16).unwrap_or_default())
}
