//! The files of a planned backup, as the library's archiver reads them.

use std::io::Cursor;
use std::iter::once;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use backup_protocol::{FailureKind, ManifestDisk};
use bytes::Bytes;
use jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{ErrorKind, ReadSource, ReadSourceEntry, ReadSourceOpen, RusticError, RusticResult};

use super::plan::{PartPlan, Plan};
use crate::error::{Error, Result, catch_panic};
use crate::layout::{self, PARTS_PER_GROUP};
use crate::library::Backend;
use crate::rustic_time::to_rustic;
use crate::{BUFFER_ALIGNMENT, DiskSource, Environment};

const GO_MODE_DIR: u32 = 1 << 31;

/// restic stores modes as Go's `os.FileMode`, whose top bit marks a directory.
const DIRECTORY_MODE: u32 = GO_MODE_DIR | 0o700;
const FILE_MODE: u32 = 0o600;

#[derive(Clone)]
pub(super) struct Source(Arc<SourceState>);

struct SourceState {
    plan: Arc<Plan>,
    backend: Arc<Backend>,
    environment: Arc<dyn Environment>,
    read_error: OnceLock<Error>,
    /// The size of the parts that must be read, and how much of that has been read.
    changed_bytes: u64,
    changed_bytes_read: AtomicU64,
    /// Includes unchanged parts that the archiver reads because their blobs are no longer in the index.
    read_bytes: AtomicU64,
}

pub(super) enum File {
    Text(Bytes),
    Part { source: Source, disk: usize, part: PartPlan },
}

type Entry = ReadSourceEntry<File>;

impl Source {
    pub(crate) fn new(plan: Arc<Plan>, backend: Arc<Backend>, environment: Arc<dyn Environment>) -> Self {
        let changed_sizes = plan.disks.iter().flat_map(|disk| {
            let changed = disk.parts.iter().filter(|part| part.parent_mtime.is_none());
            changed.map(|part| layout::part_size(part.number, disk.disk.size_bytes))
        });
        let changed_bytes = changed_sizes.sum();
        environment.progress(0, changed_bytes);
        let (read_error, changed_bytes_read, read_bytes) = Default::default();
        Self(Arc::new(SourceState {
            plan,
            backend,
            environment,
            read_error,
            changed_bytes,
            changed_bytes_read,
            read_bytes,
        }))
    }

    /// The first error in reading a disk or writing the repository, which the archiver may have ignored.
    pub(crate) fn error(&self) -> Option<Error> {
        self.0.read_error.get().cloned().or_else(|| self.0.backend.write_error())
    }

    /// Fails if the archiver took a changed part from the parent.
    pub(crate) fn check_all_read(&self) -> Result<()> {
        match self.0.changed_bytes_read.load(Ordering::Relaxed) {
            read_bytes if read_bytes == self.0.changed_bytes => Ok(()),
            read_bytes => {
                Err(Error::other(format!("only {read_bytes} of {} changed bytes were read", self.0.changed_bytes)))
            }
        }
    }

    pub(crate) fn changed_bytes(&self) -> u64 {
        self.0.changed_bytes
    }

    pub(crate) fn read_bytes(&self) -> u64 {
        self.0.read_bytes.load(Ordering::Relaxed)
    }

    fn read_part(&self, disk: usize, part: PartPlan) -> Result<Bytes> {
        let state = &*self.0;
        let plan = &state.plan.disks[disk];
        let data = read_part(&plan.disk, &*plan.source, part.number)?;
        let size = data.len() as u64;
        state.read_bytes.fetch_add(size, Ordering::Relaxed);
        let changed_bytes = if part.parent_mtime.is_none() { size } else { 0 };
        let done_bytes = state.changed_bytes_read.fetch_add(changed_bytes, Ordering::Relaxed) + changed_bytes;
        state.environment.progress(done_bytes, state.changed_bytes);
        Ok(data)
    }

    fn disk_entries(self, disk: usize) -> impl Iterator<Item = Entry> + Send {
        let plan = self.0.plan.clone();
        let path = PathBuf::from_iter(["/", layout::DISKS, &plan.disks[disk].disk.id]);
        let directory = entry(path.clone(), plan.mtime, 0, None);
        let mut previous_group = None;
        let parts = (0..plan.disks[disk].parts.len()).flat_map(move |position| {
            let part = plan.disks[disk].parts[position];
            let group = part.number / PARTS_PER_GROUP;
            let group_path = path.join(layout::group_name(group));
            let file = entry(
                group_path.join(layout::part_name(part.number)),
                part.parent_mtime.unwrap_or(plan.mtime),
                layout::part_size(part.number, plan.disks[disk].disk.size_bytes),
                Some(File::Part { source: self.clone(), disk, part }),
            );
            let starts_group = previous_group.replace(group) != Some(group);
            starts_group.then(|| entry(group_path, plan.mtime, 0, None)).into_iter().chain([file])
        });
        once(directory).chain(parts)
    }
}

pub(super) fn read_part(disk: &ManifestDisk, source: &dyn DiskSource, number: u32) -> Result<Bytes> {
    let (offset, size) = (layout::part_offset(number), layout::part_size(number, disk.size_bytes) as usize);
    let mut allocation = vec![0; size + BUFFER_ALIGNMENT];
    let start = allocation.as_ptr().align_offset(BUFFER_ALIGNMENT);
    source.read_at(offset, &mut allocation[start..start + size]).map_err(|error| {
        Error::new(FailureKind::Disk, format!("failed to read disk {} at offset {offset}: {error}", disk.name))
    })?;
    Ok(Bytes::from(allocation).slice(start..start + size))
}

/// A file, or a directory if there is no content.
///
/// Directories always get the backup's new mtime. If a directory matched its parent, the archiver would not store its
/// tree even if the index lacks it.
fn entry(path: PathBuf, mtime: Timestamp, size: u64, content: Option<File>) -> Entry {
    let (kind, mode) = if content.is_some() { (NodeType::File, FILE_MODE) } else { (NodeType::Dir, DIRECTORY_MODE) };
    let metadata = Metadata { mode: Some(mode), mtime: Some(to_rustic(mtime)), size, ..Metadata::default() };
    let node = Node::new_node(path.file_name().unwrap_or_default(), kind, metadata);
    ReadSourceEntry { path, node, open: content }
}

impl ReadSource for Source {
    type Open = File;
    type Iter = Box<dyn Iterator<Item = RusticResult<Entry>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let plan = &self.0.plan;
        let root_path = |name| PathBuf::from_iter(["/", name]);
        let text =
            |name, text: &Bytes| entry(root_path(name), plan.mtime, text.len() as u64, Some(File::Text(text.clone())));
        let (source, error_source) = (self.clone(), self.clone());
        let entries = [text(layout::README, &plan.readme), entry(root_path(layout::DISKS), plan.mtime, 0, None)]
            .into_iter()
            .chain((0..plan.disks.len()).flat_map(move |disk| source.clone().disk_entries(disk)))
            .chain([text(layout::MANIFEST, &plan.manifest)]);
        // Ending early lets the archiver index the packs written so far, which the next attempt reuses.
        Box::new(entries.take_while(move |_| error_source.error().is_none()).map(Ok))
    }
}

impl ReadSourceOpen for File {
    type Reader = Cursor<Bytes>;

    fn open(self) -> RusticResult<Self::Reader> {
        match self {
            Self::Text(text) => Ok(Cursor::new(text)),
            Self::Part { source, disk, part } => {
                catch_panic(|| source.read_part(disk, part)).map(Cursor::new).map_err(|error| {
                    source.0.read_error.get_or_init(|| error);
                    RusticError::new(ErrorKind::InputOutput, "failed to read a part")
                })
            }
        }
    }
}
