//! Encryption with a repository's master key, for the index files and pack headers that this crate writes itself.
//!
//! `rustic_core` does not export its cipher. However, restic encrypts files, headers and uncompressed blobs in the same
//! way. So the data is archived as a single blob into a repository in memory that has the same key, and the blob is cut
//! out of its pack.

use std::io::Cursor;
use std::sync::Arc;

use backup_protocol::FailureKind;
use bytes::Bytes;
use rustic_core::repofile::{Chunker, ConfigFile, Metadata, Node, NodeType, SnapshotFile};
use rustic_core::{
    ALL_FILE_TYPES, BackupOptions, Credentials, DataId, FileType, KeyOptions, ReadBackend, ReadSource, ReadSourceEntry,
    RusticResult,
};

use super::{Backend, attach};
use crate::error::{Error, Result};
use crate::repository::Repository;
use crate::store::checksum;

pub(crate) fn encrypt(repository: &Repository, data: Vec<u8>) -> Result<Bytes> {
    let backend = Backend::new(repository.store.clone(), None).in_memory(FileType::Config);
    let backend = Arc::new(ALL_FILE_TYPES.into_iter().fold(backend, Backend::in_memory));
    let scratch = attach(backend.clone())?;
    archive_as_blob(scratch, &backend, &repository.credentials, data.into())
        .map_err(|error| Error::from_library(&error, FailureKind::Other).context("encryption failed"))
}

fn archive_as_blob(
    scratch: rustic_core::Repository<()>,
    backend: &Backend,
    master_key: &Credentials,
    data: Bytes,
) -> RusticResult<Bytes> {
    let config = ConfigFile {
        version: 2,
        chunker: Some(Chunker::FixedSize),
        chunk_size: Some(data.len()),
        compression: Some(0),
        ..ConfigFile::default()
    };
    let id = DataId::from(checksum(&data));
    let scratch = scratch.init_with_config(master_key, &KeyOptions::default(), config)?.to_indexed()?;
    scratch.archive(&BackupOptions::default(), &SingleFile(data), SnapshotFile::default(), &["/".into()])?;
    let entry = scratch.to_indexed()?.get_index_entry(&id)?;
    backend.read_partial(FileType::Pack, &entry.pack, false, entry.location.offset, entry.location.length)
}

struct SingleFile(Bytes);

impl ReadSource for SingleFile {
    type Open = Cursor<Bytes>;
    type Iter = std::iter::Once<RusticResult<ReadSourceEntry<Self::Open>>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let metadata = Metadata { size: self.0.len() as u64, ..Metadata::default() };
        let node = Node::new_node("file".as_ref(), NodeType::File, metadata);
        std::iter::once(Ok(ReadSourceEntry { path: "/file".into(), node, open: Some(Cursor::new(self.0.clone())) }))
    }
}
