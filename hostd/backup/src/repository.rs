//! Creating and opening a repository.

use std::path::Path;
use std::sync::Arc;

use backup_protocol::{FailureKind, Secret};
use bytes::Bytes;
use rustic_core::repofile::{Chunker, MasterKey};
use rustic_core::{ConfigOptions, Credentials, FileType, Id, KeyOptions};

use crate::cipher::Cipher;
use crate::error::{Error, Result, catch_damage};
use crate::key;
use crate::layout::CHUNK_BYTES;
use crate::library::{self, Backend, OpenedRepository};
use crate::store::cache::Cache;
use crate::store::{Store, checksum};

/// An unlocked repository. Holding the master key lets an operation open further views without running scrypt again.
#[derive(Clone)]
pub(crate) struct Repository {
    pub store: Arc<dyn Store>,
    pub master_key: MasterKey,
    pub cipher: Cipher,
    pub cache: Option<Cache>,
    config: Bytes,
}

impl Repository {
    pub(crate) fn create(store: Arc<dyn Store>, key: &Secret) -> Result<()> {
        if key.0.is_empty() {
            return Err(Error::invalid("the key is empty"));
        }
        if store.probe_repository_exists()? {
            return Err(Error::other("the location already has a repository").next_step("add it with its recovery key"));
        }
        let mut options = ConfigOptions::default();
        options.set_chunker = Some(Chunker::FixedSize);
        options.set_chunk_size = CHUNK_BYTES.to_string().parse().ok();
        // Packs grow with the repository, and a backup holds several of them in memory.
        options.set_datapack_size = "16 MiB".parse().ok();
        options.set_datapack_size_limit = "64 MiB".parse().ok();
        options.set_treepack_size_limit = "4 MiB".parse().ok();
        store.create()?;
        let master_key = key::create(&*store, key)?;
        library::attach(Arc::new(Backend::new(store, None)))?
            .init(&Credentials::Masterkey(master_key), &KeyOptions::default(), &options)
            .map_err(|error| Error::from_library(&error, FailureKind::Other))?;
        Ok(())
    }

    pub(crate) fn open(store: Arc<dyn Store>, key: &Secret, cache: Option<&Path>) -> Result<Self> {
        const RESTORE_FILE_ADVICE: &str = "restore the file from a copy of the repository";
        let config = store.read(FileType::Config, &Id::default())?;
        let mut backend = Backend::new(store.clone(), None)
            .with_file(FileType::Config, Id::default(), config.clone())
            .in_memory(FileType::Key);
        let keys = store.list(FileType::Key)?;
        let mut key_damage = keys.is_empty().then(|| Error::damaged("the repository has no key file"));
        for (id, _) in keys {
            match catch_damage(key::read(&store, &id))? {
                Ok(data) => backend = backend.with_file(FileType::Key, id, data),
                Err(error) => key_damage = Some(error),
            }
        }
        let opened =
            library::attach(Arc::new(backend))?.open(&Credentials::password(&key.0)).map_err(|error| {
                match (error.is_incorrect_password(), key_damage) {
                    (true, None) => Error::new(FailureKind::WrongKey, "the key does not open the repository"),
                    (true, Some(damage)) => damage.next_step(RESTORE_FILE_ADVICE),
                    (false, _) => {
                        Error::from(error).context("the config file is unreadable").next_step(RESTORE_FILE_ADVICE)
                    }
                }
            })?;
        // Copies of a repository have the same id, but different files.
        let cache_id = checksum(&[store.location().as_bytes(), &config].concat());
        let cache = cache.map(|directory| Cache::new(directory, &cache_id));
        let cipher = Cipher::new(&opened.key())?;
        Ok(Self { store, master_key: opened.key(), cipher, cache, config })
    }

    pub(crate) fn without_cache(&self) -> Self {
        Self { cache: None, ..self.clone() }
    }

    /// For judging the repository's own files: each is read from the store, but a tree pack once and not tree by tree.
    pub(crate) fn with_fresh_cache(&self) -> Self {
        Self { cache: self.cache.as_ref().map(Cache::fresh), ..self.clone() }
    }

    /// A view of all the repository's files, which the caller may narrow before passing it to
    /// [`Self::open_with_backend`].
    pub(crate) fn backend(&self) -> Backend {
        let backend = Backend::new(self.store.clone(), self.cache.clone());
        backend.with_file(FileType::Config, Id::default(), self.config.clone())
    }

    pub(crate) fn open_with_backend(&self, backend: impl Into<Arc<Backend>>) -> Result<OpenedRepository> {
        Ok(library::attach(backend.into())?.open(&Credentials::Masterkey(self.master_key.clone()))?)
    }

    /// The sorted ids of all files of a type.
    pub(crate) fn list(&self, kind: FileType) -> Result<Vec<Id>> {
        let mut ids: Vec<Id> = self.backend().list_files(kind)?.into_iter().map(|(id, _)| id).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// Whether a file's content differs from its id. A file that is merely in an unknown format is not corrupt.
    pub(crate) fn is_corrupt(&self, kind: FileType, id: &Id) -> Result<bool> {
        let result = catch_damage(self.without_cache().backend().read_file(kind, id))?;
        Ok(result.is_err_and(|error| !error.is_missing_file))
    }
}
