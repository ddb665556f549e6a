//! Space that is set aside for pruning a full repository: a prune writes a new index before it removes anything.

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use rustic_core::FileType;

use crate::error::{Error, Result};
use crate::layout::CHUNK_BYTES;
use crate::repository::Repository;
use crate::store::Directory;

const HEADROOM_NUMERATOR: u64 = 5;
const HEADROOM_DENOMINATOR: u64 = 4;

/// The files are in the site directory, whose listing omits names that begin with a dot.
const FILE_PREFIX: &str = ".reserve-";
const FILE_BYTES: u64 = 1 << 20;
/// A compressed index entry takes about 50 bytes.
const INDEX_BYTES_PER_CHUNK: u64 = 64;

/// Sets aside the size that the index will have after `new_bytes` more data, and a quarter more.
pub(crate) fn fill(repository: &Repository, new_bytes: u64) -> Result<()> {
    let index_bytes: u64 = repository.store.list(FileType::Index)?.iter().map(|(_, size)| u64::from(*size)).sum();
    let reserve_bytes =
        (index_bytes + new_bytes / CHUNK_BYTES * INDEX_BYTES_PER_CHUNK) / HEADROOM_DENOMINATOR * HEADROOM_NUMERATOR;
    let existing_names = list(repository)?;
    for name in (0..=reserve_bytes / FILE_BYTES)
        .map(|number| format!("{FILE_PREFIX}{number}"))
        .filter(|it| !existing_names.contains(it))
    {
        // Zeros would take no space on a file system that compresses.
        let mut content = vec![0; FILE_BYTES as usize];
        SystemRandom::new().fill(&mut content).map_err(|_| Error::other("failed to generate random data"))?;
        repository.store.named_files().write_named(Directory::Site, &name, content.into())?;
    }
    Ok(())
}

pub(crate) fn release(repository: &Repository) -> Result<()> {
    list(repository)?.iter().try_for_each(|name| repository.store.named_files().remove_named(Directory::Site, name))
}

fn list(repository: &Repository) -> Result<Vec<String>> {
    Ok(repository
        .store
        .named_files()
        .list_names(Directory::Site)?
        .into_iter()
        .filter(|name| name.starts_with(FILE_PREFIX))
        .collect())
}
