//! A log file is a list of batches as the log has them. A state is a [`Header`] and then one record for each entry, in
//! parts of a bounded size.

use std::path::Path;

use serde::{Deserialize, Serialize};
use statemachine::batch::Head;
use statemachine::codec::{self, MAX_PAYLOAD, RecordKind};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::digest::Digest;
use statemachine::{Fold, Stamp, State};

use super::catalog::{BackupFileName, FileKind};
use super::{Result, SiteBackupError, file_error, invalid_backup};

const PART_BYTES: usize = 64 << 20;

/// Encoded by position, so it never changes.
#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    feature_level: u32,
    head: Head,
    stamp: Stamp,
    digest: Digest,
    /// The keys that decrypt the secrets in the log, as lines for a CA key file. The CA's own key is in no backup.
    pub sealing_keys: String,
    /// The site's name for the repository.
    pub repository: String,
}

impl Header {
    pub(crate) fn from_fold(fold: &Fold, sealing_keys: String, repository: String) -> Header {
        let (feature_level, digest) = (fold.state.feature_level(), fold.state.digest());
        Header { feature_level, head: fold.head, stamp: fold.stamp, digest, sealing_keys, repository }
    }
}

/// Returns `name` as the name of the first part.
pub(super) fn write_state(
    directory: &Path,
    name: BackupFileName,
    header: &Header,
    state: &State,
) -> Result<BackupFileName> {
    let mut records = state.entries().map(|entry| codec::encode_record(RecordKind::StateEntry, &entry)).peekable();
    let (mut bytes, mut part_paths) = (codec::encode_record(RecordKind::StateHead, header), Vec::new());
    while let Some(record) = records.next() {
        bytes.extend(record);
        if bytes.len() >= PART_BYTES || records.peek().is_none() {
            let path = directory.join(format!("part-{}", part_paths.len()));
            std::fs::write(&path, std::mem::take(&mut bytes)).map_err(file_error(&path))?;
            part_paths.push(path);
        }
    }
    let name = BackupFileName {
        kind: FileKind::State { part: 0, parts: part_paths.len().try_into().map_err(invalid_backup)? },
        ..name
    };
    for (path, part) in part_paths.iter().zip(name.parts()) {
        std::fs::rename(path, directory.join(part.to_string())).map_err(file_error(path))?;
    }
    Ok(name)
}

pub(super) fn read(directory: &Path, name: BackupFileName) -> Result<Vec<u8>> {
    let path = directory.join(name.to_string());
    std::fs::read(&path).map_err(file_error(&path))
}

pub(super) fn read_state(directory: &Path, name: BackupFileName) -> Result<(Header, Fold)> {
    let (mut header, mut state) = (None::<Header>, State::default());
    for part in name.parts() {
        let bytes = read(directory, part)?;
        let mut unread = &bytes[..];
        while !unread.is_empty() {
            let kind = if header.is_some() { RecordKind::StateEntry } else { RecordKind::StateHead };
            let (payload, record_bytes) = codec::unframe_prefix(kind, unread, MAX_PAYLOAD).map_err(invalid_backup)?;
            match &header {
                None => header = Some(codec::decode(payload).map_err(invalid_backup)?),
                Some(header) if header.feature_level > FEATURE_LEVEL => return Err(SiteBackupError::TooNew),
                Some(_) => state.restore(codec::decode(payload).map_err(invalid_backup)?),
            }
            unread = &unread[record_bytes..];
        }
    }
    let header = header.filter(|it| it.digest == state.digest());
    let header =
        header.ok_or_else(|| invalid_backup(format!("the state at seq {} has a wrong digest", name.last_seq)))?;
    let fold = Fold { state, head: header.head, stamp: header.stamp };
    Ok((header, fold))
}
