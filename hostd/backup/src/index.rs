//! Reading and writing index files, which map blobs to packs.
//!
//! A pack is *live* if an index file lists it under `packs`. Prune moves a pack to `packs_to_delete`, which *marks* it.
//! A pack that is listed in both ways is live.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{IndexFile, IndexPack};
use rustic_core::{FileType, Id, RepairIndexOptions};

use crate::error::{Error, Result, catch_damage};
use crate::library::{Backend, IndexedRepository};
use crate::repository::Repository;
use crate::store::{checksum, file_name};

const HEADER_LENGTH_FIELD_BYTES: u32 = 4;

/// How often loading starts over because a prune replaced index files.
const MAX_ATTEMPTS: usize = 5;
/// restic's limit, which keeps an index file below about 8 MiB.
const MAX_BLOBS_PER_FILE: usize = 50_000;

#[derive(Default)]
pub(crate) struct IndexScan {
    pub readable: Vec<Id>,
    pub unreadable: Vec<(Id, Error)>,
}

/// Visits each readable index file. If a prune replaces files meanwhile, the new ones are visited too.
pub(crate) fn scan(repository: &Repository, mut visit: impl FnMut(Id, IndexFile) -> Result<()>) -> Result<IndexScan> {
    let view = repository.open_with_backend(repository.backend())?;
    let mut scan = IndexScan::default();
    let mut visited = HashSet::new();
    for _ in 0..MAX_ATTEMPTS {
        let mut is_complete = true;
        for id in repository.list(FileType::Index)?.into_iter().filter(|id| visited.insert(*id)) {
            match catch_damage(view.get_file::<IndexFile>(&id.into()).map_err(Error::from))? {
                Ok(mut file) => {
                    // The rustic program has a second kind of mark. Such a pack is not live either.
                    file.packs_to_delete.append(&mut file.packs_to_recover);
                    visit(id, file)?;
                    scan.readable.push(id);
                }
                Err(error) if error.is_missing_file => is_complete = false,
                Err(error) => scan.unreadable.push((id, error)),
            }
        }
        if is_complete {
            return Ok(scan);
        }
    }
    Err(unstable_index_error())
}

fn unstable_index_error() -> Error {
    Error::other("the index keeps changing while it is read").next_step("retry when the prune has finished")
}

/// Loads the live packs of all readable index files. A snapshot that the library writes stays in the backend's memory.
pub(crate) fn load(repository: &Repository) -> Result<(IndexedRepository, Arc<Backend>)> {
    let mut files = repository.list(FileType::Index)?;
    for _ in 0..MAX_ATTEMPTS {
        let listing = files.into_iter().map(|id| (id, 0)).collect();
        let backend =
            Arc::new(repository.backend().with_listing(FileType::Index, listing).in_memory(FileType::Snapshot));
        match catch_damage(repository.open_with_backend(backend.clone())?.to_indexed().map_err(Error::from))? {
            Ok(indexed) => return Ok((indexed, backend)),
            Err(_) => files = scan(repository, |_, _| Ok(()))?.readable,
        }
    }
    Err(unstable_index_error())
}

/// A view whose index has exactly the given packs. Nothing is written to the repository.
pub(crate) fn load_packs(repository: &Repository, backend: Backend, packs: &[IndexPack]) -> Result<IndexedRepository> {
    let mut backend = backend.in_memory(FileType::Index);
    for file in split_into_files(packs) {
        let (id, data) = encode(repository, &file)?;
        backend = backend.with_file(FileType::Index, id, data);
    }
    Ok(repository.open_with_backend(backend)?.to_indexed()?)
}

/// Builds index entries from the headers of packs. Leaves out the packs whose header is damaged.
pub(crate) fn read_pack_headers(repository: &Repository, mut packs: Vec<(Id, u32)>) -> Result<Vec<IndexPack>> {
    // The library subtracts the size of the header's length field without a check.
    packs.retain(|(_, size)| *size > HEADER_LENGTH_FIELD_BYTES);
    let backend = Arc::new(repository.backend().with_listing(FileType::Pack, packs).in_memory(FileType::Index));
    let view = repository.open_with_backend(backend.clone())?;
    view.repair_index(&RepairIndexOptions::default(), false)?;
    // The library skips a pack after any error, so an outage would look like damage.
    if let Some(error) = backend.read_error() {
        return Err(error);
    }
    let mut entries = Vec::new();
    for file in view.stream_files::<IndexFile>()? {
        entries.extend(file?.1.packs);
    }
    Ok(entries)
}

/// An index entry without blobs, time and size.
pub(crate) fn empty_pack_entry(id: Id) -> IndexPack {
    let mut pack = IndexPack::default();
    pack.id = id.into();
    pack
}

/// Makes packs live.
pub(crate) fn add_packs(repository: &Repository, packs: &[IndexPack]) -> Result<()> {
    split_into_files(packs).try_for_each(|file| write(repository, &file))
}

/// Marks the packs that no index file lists, such as those of a backup that has failed.
pub(crate) fn mark_unindexed(repository: &Repository) -> Result<()> {
    let mut sizes: HashMap<Id, u32> = repository.store.list(FileType::Pack)?.into_iter().collect();
    scan(repository, |_, file| {
        file.packs.iter().chain(&file.packs_to_delete).for_each(|pack| _ = sizes.remove(&*pack.id));
        Ok(())
    })?;
    let time = Some(Timestamp::now());
    let mark = |(id, size): (Id, u32)| {
        let mut pack = empty_pack_entry(id);
        (pack.time, pack.size) = (time, Some(size));
        pack
    };
    write(repository, &IndexFile { packs_to_delete: sizes.into_iter().map(mark).collect(), ..IndexFile::default() })
}

/// Removes packs from all index files, so that the next backup stores their blobs again. The pack files remain.
pub(crate) fn remove_packs(repository: &Repository, packs: &HashSet<Id>) -> Result<()> {
    let scan = scan(repository, |id, mut file| {
        let original_count = file.packs.len() + file.packs_to_delete.len();
        file.packs.retain(|pack| !packs.contains(&*pack.id));
        file.packs_to_delete.retain(|pack| !packs.contains(&*pack.id));
        match file.packs.len() + file.packs_to_delete.len() {
            remaining if remaining == original_count => return Ok(()),
            0 => {}
            _ => write(repository, &file).map_err(|error| {
                error.context(format_args!("failed to replace {}", file_name(FileType::Index, &id)))
            })?,
        }
        repository.store.remove(FileType::Index, &id)
    });
    scan.map(drop)
}

fn split_into_files(packs: &[IndexPack]) -> impl Iterator<Item = IndexFile> {
    let mut packs = packs.iter();
    std::iter::from_fn(move || {
        let mut file = IndexFile::default();
        let mut blob_count = 0;
        while blob_count < MAX_BLOBS_PER_FILE
            && let Some(pack) = packs.next()
        {
            blob_count += pack.blobs.len();
            file.packs.push(pack.clone());
        }
        (!file.packs.is_empty()).then_some(file)
    })
}

pub(crate) fn encode(repository: &Repository, file: &IndexFile) -> Result<(Id, Bytes)> {
    let json = serde_json::to_vec(file).map_err(|error| Error::other(format!("failed to encode an index: {error}")))?;
    let data = repository.cipher.encrypt(&[&json])?;
    Ok((checksum(&data), data))
}

fn write(repository: &Repository, file: &IndexFile) -> Result<()> {
    let (id, data) = encode(repository, file)?;
    repository.store.write(FileType::Index, &id, vec![data])
}
