//! The view of a repository that `rustic_core` gets: a store, the cache, and files that exist only in memory.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use rustic_core::{BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};

use crate::error::{Error, Result, catch_damage};
use crate::parallel::lock;
use crate::store::cache::Cache;
use crate::store::{self, Store, checksum, file_name};

/// Quorate's tree packs have at most about 4 MiB.
const RECENT_TREE_PACKS: usize = 8;

pub(crate) struct Backend {
    store: Arc<dyn Store>,
    cache: Option<Cache>,
    /// The types of file that are listed from memory and written to memory.
    memory_kinds: Vec<FileType>,
    memory_files: Mutex<Vec<(FileType, Id, Bytes)>>,
    fixed_listings: Vec<(FileType, Vec<(Id, u32)>)>,
    /// Most recently used first. `None` stands for a damaged pack.
    recent_tree_packs: Mutex<VecDeque<(Id, Option<Bytes>)>>,
    /// The packs whose copy in the cache has matched its id.
    verified_packs: Mutex<HashSet<Id>>,
    read_error: OnceLock<Error>,
    write_error: OnceLock<Error>,
    written_packs: Mutex<Vec<Id>>,
}

impl Backend {
    pub(crate) fn new(store: Arc<dyn Store>, cache: Option<Cache>) -> Self {
        let (memory_files, recent_tree_packs, verified_packs, read_error, write_error, written_packs) =
            Default::default();
        Self {
            store,
            cache,
            memory_kinds: Vec::new(),
            memory_files,
            fixed_listings: Vec::new(),
            recent_tree_packs,
            verified_packs,
            read_error,
            write_error,
            written_packs,
        }
    }

    /// Hides the store's files of one type, and keeps new ones in memory.
    pub(crate) fn in_memory(mut self, kind: FileType) -> Self {
        self.memory_kinds.push(kind);
        self
    }

    /// Hides the store's files of one type, and adds a file in memory.
    pub(crate) fn with_file(self, kind: FileType, id: Id, data: Bytes) -> Self {
        self.with_content(kind, id, data).in_memory(kind)
    }

    /// Returns `data` for reads of one file. Listings, writes and removals still go to the store.
    pub(crate) fn with_content(self, kind: FileType, id: Id, data: Bytes) -> Self {
        lock(&self.memory_files).push((kind, id, data));
        self
    }

    /// Lists only the given files of one type.
    pub(crate) fn with_listing(mut self, kind: FileType, listing: Vec<(Id, u32)>) -> Self {
        self.fixed_listings.push((kind, listing));
        self
    }

    pub(crate) fn memory_file(&self, kind: FileType, id: &Id) -> Option<Bytes> {
        lock(&self.memory_files)
            .iter()
            .find(|(file_kind, file_id, _)| *file_kind == kind && file_id == id)
            .map(|(.., data)| data.clone())
    }

    /// The first read of a range that failed for a reason other than damage.
    pub(crate) fn read_error(&self) -> Option<Error> {
        self.read_error.get().cloned()
    }

    /// The first failed write. The library's packer often replaces that error with one about a closed channel.
    pub(crate) fn write_error(&self) -> Option<Error> {
        self.write_error.get().cloned()
    }

    /// The packs that the library has written, or tried to write.
    pub(crate) fn written_packs(&self) -> Vec<Id> {
        lock(&self.written_packs).clone()
    }

    pub(crate) fn list_files(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        if let Some((_, listing)) = self.fixed_listings.iter().find(|(listed_kind, _)| *listed_kind == kind) {
            return Ok(listing.clone());
        }
        if self.memory_kinds.contains(&kind) {
            let memory = lock(&self.memory_files);
            return Ok(memory
                .iter()
                .filter(|(file_kind, ..)| *file_kind == kind)
                .map(|(_, id, data)| (*id, data.len() as u32))
                .collect());
        }
        // The library lists the config only to see that none exists, which `Repository::create` has checked.
        if kind == FileType::Config {
            return Ok(Vec::new());
        }
        let listing = self.store.list(kind)?;
        if let Some(cache) = &self.cache {
            cache.evict_unlisted(kind.dirname(), listing.iter().map(|(id, _)| *id));
        }
        Ok(listing)
    }

    /// Reads a file and verifies it against its id, which the library does not do.
    pub(crate) fn read_file(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        if let Some(data) = self.memory_file(kind, id).or_else(|| self.cache.as_ref()?.get(kind.dirname(), id)) {
            if !self.memory_kinds.contains(&kind) {
                self.store.record_cache_read();
                lock(&self.verified_packs).extend((kind == FileType::Pack).then_some(*id));
            }
            return Ok(data);
        }
        let data = self.store.read(kind, id)?;
        if checksum(&data) != *id {
            return Err(Error::damaged(format!("{} has a wrong checksum", file_name(kind, id))));
        }
        if let Some(cache) = &self.cache {
            cache.insert(kind.dirname(), id, &data);
        }
        Ok(data)
    }

    /// Keeps recent packs in memory, because loading and hashing a whole pack for each tree is slow.
    fn read_tree_pack(&self, id: &Id) -> Result<Option<Bytes>> {
        let recent_pack =
            lock(&self.recent_tree_packs).iter().find(|(pack_id, _)| pack_id == id).map(|(_, data)| data.clone());
        let data = match recent_pack {
            Some(data) => {
                self.store.record_cache_read();
                data
            }
            None => catch_damage(self.read_file(FileType::Pack, id))?.ok(),
        };
        let mut packs = lock(&self.recent_tree_packs);
        packs.retain(|(pack_id, _)| pack_id != id);
        packs.push_front((*id, data.clone()));
        packs.truncate(RECENT_TREE_PACKS);
        Ok(data)
    }

    /// A prune scatters the trees of successive backups over more packs than stay in memory.
    fn read_cached_tree(&self, pack: &Id, offset: u32, length: u32) -> Option<Bytes> {
        let cache = self.cache.as_ref().filter(|_| lock(&self.verified_packs).contains(pack))?;
        cache.get_range(FileType::Pack.dirname(), pack, offset, length).inspect(|_| self.store.record_cache_read())
    }

    fn read_range(&self, kind: FileType, id: &Id, is_tree: bool, offset: u32, length: u32) -> Result<Bytes> {
        if is_tree && let Some(tree) = self.read_cached_tree(id, offset, length) {
            return Ok(tree);
        }
        let file = match self.memory_file(kind, id) {
            // A damaged pack cannot be cached, but the requested blob may still be intact.
            None if is_tree && self.cache.is_some() => self.read_tree_pack(id)?,
            file => file,
        };
        match file {
            Some(file) => store::slice(&file, kind, id, offset, length),
            None => self.store.read_range(kind, id, offset, length),
        }
    }
}

/// [`Error::from_library`] unwraps the result again.
fn to_rustic_error(error: Error) -> Box<RusticError> {
    RusticError::with_source(ErrorKind::Backend, "storage error", error)
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.store.location()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        self.list_files(kind).map_err(to_rustic_error)
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.read_file(kind, id).map_err(to_rustic_error)
    }

    fn read_partial(&self, kind: FileType, id: &Id, cacheable: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        // The library continues after some errors, and each further read would wait for the store's timeout again.
        if let Some(error) = self.read_error() {
            return Err(to_rustic_error(error));
        }
        self.read_range(kind, id, cacheable, offset, length).map_err(|error| {
            if !error.is_damage() {
                self.read_error.get_or_init(|| error.clone());
            }
            to_rustic_error(error)
        })
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        file_name(kind, id)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, kind: FileType, id: &Id, _cacheable: bool, content: BytesList) -> RusticResult<()> {
        if self.memory_kinds.contains(&kind) {
            lock(&self.memory_files).push((kind, *id, content.slice().concat().into()));
            return Ok(());
        }
        // Queued packs would each wait for the store's timeout again.
        if let Some(error) = self.write_error() {
            return Err(to_rustic_error(error));
        }
        lock(&self.written_packs).extend((kind == FileType::Pack).then_some(*id));
        self.store
            .write(kind, id, content.into_vec())
            .map_err(|error| to_rustic_error(self.write_error.get_or_init(|| error).clone()))
    }

    fn remove(&self, kind: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        if self.memory_kinds.contains(&kind) {
            lock(&self.memory_files).retain(|(file_kind, file_id, _)| (*file_kind, *file_id) != (kind, *id));
            return Ok(());
        }
        self.store.remove(kind, id).map_err(to_rustic_error)
    }
}
