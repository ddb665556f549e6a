//! Key files, which hold the master key encrypted with the recovery key.

use std::sync::Arc;

use backup_protocol::Secret;
use bytes::Bytes;
use ring::rand::{SecureRandom, SystemRandom};
use rustic_core::repofile::{KeyFile, MasterKey};
use rustic_core::{FileType, Id};

use crate::cipher::Cipher;
use crate::error::{Error, Result};
use crate::library::Backend;
use crate::store::{Store, checksum, file_name};

/// scrypt's cost protects passwords that people choose. A recovery key has 160 random bits, and the library's default
/// would cost each worker 128 MiB and most of the time of a short request.
const SCRYPT_COST: u32 = 1 << 10;
/// restic accepts no other length.
const SALT_BYTES: usize = 64;
/// Key files are not authenticated, so their scrypt parameters need limits.
const MAX_SCRYPT_MEMORY_BYTES: u128 = 1 << 30;
const MAX_SCRYPT_PASSES: u32 = 64;

/// Generates and stores a master key.
pub(crate) fn create(store: &dyn Store, recovery_key: &Secret) -> Result<MasterKey> {
    let mut file = KeyFile {
        hostname: None,
        username: None,
        created: None,
        kdf: "scrypt".into(),
        n: SCRYPT_COST,
        r: 8,
        p: 1,
        data: Vec::new(),
        salt: vec![0; SALT_BYTES],
    };
    SystemRandom::new().fill(&mut file.salt).map_err(|_| Error::other("failed to generate a salt"))?;
    let (master, mut derived) = (MasterKey::new(), MasterKey::new());
    (derived.encrypt, derived.mac.k, derived.mac.r) = file.kdf_key(&recovery_key.0)?.to_keys();
    let unencodable = |error| Error::other(format!("failed to encode the key file: {error}"));
    file.data = Cipher::new(&derived)?.encrypt(&[&serde_json::to_vec(&master).map_err(unencodable)?])?.into();
    let json = serde_json::to_vec(&file).map_err(unencodable)?;
    store.write(FileType::Key, &checksum(&json), vec![json.into()])?;
    Ok(master)
}

pub(crate) fn read(store: &Arc<dyn Store>, id: &Id) -> Result<Bytes> {
    let data = Backend::new(store.clone(), None).read_file(FileType::Key, id)?;
    let is_usable = serde_json::from_slice::<KeyFile>(&data).is_ok_and(|key| {
        let memory_bytes = 128 * u128::from(key.n) * u128::from(key.r);
        (1..=MAX_SCRYPT_MEMORY_BYTES).contains(&memory_bytes) && (1..=MAX_SCRYPT_PASSES).contains(&key.p)
    });
    if is_usable { Ok(data) } else { Err(Error::damaged(format!("{} is invalid", file_name(FileType::Key, id)))) }
}
