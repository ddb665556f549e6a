//! Key files, which hold the master key encrypted with the recovery key.
//!
//! The file of a new recovery key names the files that it replaces. Those are removed only by a request that has the new
//! key, which shows that it has been saved.

use std::sync::Arc;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use backup_protocol::Secret;
use bytes::Bytes;
use rustic_core::repofile::{KeyFile, MasterKey};
use rustic_core::{FileType, Id};

use crate::cipher::Cipher;
use crate::error::{Error, Result, catch_damage};
use crate::library::Backend;
use crate::repository::Repository;
use crate::store::{Store, checksum, file_name};

const SCRYPT_BLOCK_SIZE: u32 = 8;
const SCRYPT_BLOCK_UNIT_BYTES: u128 = 128;

/// scrypt's cost protects passwords that people choose. A recovery key has 160 random bits, and the library's default
/// would cost each worker 128 MiB and most of the time of a short request.
const SCRYPT_COST: u32 = 1 << 10;
/// restic accepts no other length.
const SALT_BYTES: usize = 64;
/// Key files are not authenticated, so their scrypt parameters need limits.
const MAX_SCRYPT_MEMORY_BYTES: u128 = 1 << 30;
const MAX_SCRYPT_PASSES: u32 = 64;
/// Precedes the ids of the replaced files in the user name, which is free text for restic.
const REPLACES_PREFIX: &str = "replaces ";

/// Generates and stores a master key.
pub(crate) fn create(store: &dyn Store, recovery_key: &Secret) -> Result<MasterKey> {
    let master = MasterKey::new();
    write(store, &master, recovery_key, None).map(|()| master)
}

pub(crate) fn add(repository: &Repository, current_key: &Secret, new_key: &Secret) -> Result<()> {
    if new_key.0.is_empty() {
        return Err(Error::invalid("the key is empty"));
    }
    let (matching_ids, replaced_ids) = find_matching_and_replaced(repository, current_key)?;
    let ids: Vec<_> = matching_ids.iter().chain(&replaced_ids).map(|id| id.to_hex().to_string()).collect();
    write(&*repository.store, &repository.master_key, new_key, Some(format!("{REPLACES_PREFIX}{}", ids.join(" "))))
}

pub(crate) fn retire_replaced(repository: &Repository, current_key: &Secret) -> Result<()> {
    find_matching_and_replaced(repository, current_key)?
        .1
        .iter()
        .try_for_each(|id| repository.store.remove(FileType::Key, id))
}

/// Returns the files that a key opens, and the other existing files that those replace.
fn find_matching_and_replaced(repository: &Repository, recovery_key: &Secret) -> Result<(Vec<Id>, Vec<Id>)> {
    let (key_ids, mut matching_ids, mut replaced_ids) = (repository.list(FileType::Key)?, Vec::new(), Vec::new());
    for id in &key_ids {
        let data = catch_damage(read(&repository.store, id))?.ok();
        let file = data.and_then(|data| serde_json::from_slice::<KeyFile>(&data).ok());
        if let Some(file) = file.filter(|file| file.key_from_password(&recovery_key.0).is_ok()) {
            let ids = file.username.as_deref().and_then(|text| text.strip_prefix(REPLACES_PREFIX)).unwrap_or_default();
            replaced_ids.extend(ids.split(' ').filter_map(|id| id.parse::<Id>().ok()));
            matching_ids.push(*id);
        }
    }
    replaced_ids.retain(|id| key_ids.contains(id) && !matching_ids.contains(id));
    Ok((matching_ids, replaced_ids))
}

fn write(store: &dyn Store, master: &MasterKey, recovery_key: &Secret, username: Option<String>) -> Result<()> {
    let mut file = KeyFile {
        hostname: None,
        username,
        created: None,
        kdf: "scrypt".into(),
        n: SCRYPT_COST,
        r: SCRYPT_BLOCK_SIZE,
        p: 1,
        data: Vec::new(),
        salt: vec![0; SALT_BYTES],
    };
    SystemRandom::new().fill(&mut file.salt).map_err(|_| Error::other("failed to generate a salt"))?;
    let mut derived_key = MasterKey::new();
    (derived_key.encrypt, derived_key.mac.k, derived_key.mac.r) = file.kdf_key(&recovery_key.0)?.to_keys();
    let encode_error = |error| Error::other(format!("failed to encode the key file: {error}"));
    file.data = Cipher::new(&derived_key)?.encrypt(&[&serde_json::to_vec(master).map_err(encode_error)?])?.into();
    let json = serde_json::to_vec(&file).map_err(encode_error)?;
    store.write(FileType::Key, &checksum(&json), vec![json.into()])
}

pub(crate) fn read(store: &Arc<dyn Store>, id: &Id) -> Result<Bytes> {
    let data = Backend::new(store.clone(), None).read_file(FileType::Key, id)?;
    let is_usable = serde_json::from_slice::<KeyFile>(&data).is_ok_and(|key| {
        let memory_bytes = SCRYPT_BLOCK_UNIT_BYTES * u128::from(key.n) * u128::from(key.r);
        (1..=MAX_SCRYPT_MEMORY_BYTES).contains(&memory_bytes) && (1..=MAX_SCRYPT_PASSES).contains(&key.p)
    });
    if is_usable { Ok(data) } else { Err(Error::damaged(format!("{} is invalid", file_name(FileType::Key, id)))) }
}
