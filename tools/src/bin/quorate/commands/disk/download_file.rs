//! The raw file that `disk download` writes, and its incremental update.
//!
//! ```text
//! FILE                the disk
//! FILE.quorate        what FILE holds, or the update that is being applied to it
//! FILE.quorate-part   downloaded data at its offsets, until all of it has arrived
//! ```
//!
//! An update is a redo log: FILE changes only when the whole update is on local storage, and an interrupted update is
//! finished by the next run.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use common::atomic_file::{AtomicFile, Fsync, directory_of};
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use statemachine::storage::{DiskId, ImageFormat};

use crate::image;
use crate::image::format::{Container, VHD_FOOTER_BYTES};

const CHUNK_BYTES: u64 = 1 << 20;

/// One state of a disk.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DiskVersion {
    pub disk: DiskId,
    pub disk_name: String,
    pub snapshot: Option<String>,
    /// Differs between two snapshots of the same name.
    pub etag: String,
    pub bytes: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct IncrementalUpdate {
    #[serde(rename = "to")]
    pub new_version: DiskVersion,
    pub zeros: Vec<Range<u64>>,
    /// The ranges that are in the part file.
    pub data: Vec<Range<u64>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
enum Manifest {
    Complete {
        #[serde(rename = "holds")]
        version: DiskVersion,
        modified: SystemTime,
    },
    Updating {
        update: IncrementalUpdate,
        inode: u64,
    },
    /// Not a base for updates. It only keeps an upload from trusting a signature that the guest has written.
    Raw {
        bytes: u64,
    },
}

impl DiskVersion {
    pub(crate) fn has_same_content(&self, other: &DiskVersion) -> bool {
        (self.disk, &self.etag) == (other.disk, &other.etag)
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn manifest_path(path: &Path) -> PathBuf {
    with_suffix(path, ".quorate")
}

/// Whether the manifest of `path` describes it as a downloaded disk of this size.
pub(crate) fn is_download(path: &Path, bytes: u64) -> bool {
    let manifest = fs::read(manifest_path(path)).ok().and_then(|json| serde_json::from_slice::<Manifest>(&json).ok());
    match manifest {
        Some(Manifest::Complete { version, .. }) => version.bytes == bytes,
        Some(Manifest::Raw { bytes: downloaded }) => downloaded == bytes,
        Some(Manifest::Updating { .. }) | None => false,
    }
}

fn has_format_signature(file: &File, bytes: u64) -> io::Result<bool> {
    let (mut header, mut footer) =
        (vec![0; bytes.min(CHUNK_BYTES) as usize], vec![0; bytes.min(VHD_FOOTER_BYTES) as usize]);
    file.read_exact_at(&mut header, 0)?;
    file.read_exact_at(&mut footer, bytes.saturating_sub(VHD_FOOTER_BYTES))?;
    Ok(image::format::detect(&header, &footer) != Ok(Container::Image(ImageFormat::Raw)))
}

fn lock(file: File) -> io::Result<File> {
    match file.try_lock() {
        Err(fs::TryLockError::WouldBlock) => Err(io::Error::other("another download is writing it")),
        // Some network file systems have no locks.
        Ok(()) | Err(fs::TryLockError::Error(_)) => Ok(file),
    }
}

fn write_manifest(path: &Path, manifest: &Manifest) -> io::Result<()> {
    AtomicFile::new(&manifest_path(path), Fsync::FileAndDirectory).write(&serde_json::to_vec(manifest)?)
}

fn remove_manifest(path: &Path) -> io::Result<()> {
    match fs::remove_file(manifest_path(path)) {
        Err(why) if why.kind() != io::ErrorKind::NotFound => Err(why),
        _ => File::open(directory_of(path))?.sync_all(),
    }
}

fn chunks(range: &Range<u64>) -> impl Iterator<Item = (u64, usize)> + use<> {
    let end = range.end;
    range.clone().step_by(CHUNK_BYTES as usize).map(move |offset| (offset, CHUNK_BYTES.min(end - offset) as usize))
}

/// Receives the downloaded data. It is deleted when dropped, unless a backup has taken it over.
pub(crate) struct PartFile {
    pub file: File,
    path: Option<PathBuf>,
}

impl PartFile {
    fn path_for(backup: &Path) -> PathBuf {
        with_suffix(backup, ".quorate-part")
    }

    pub(crate) fn create(backup: &Path, bytes: u64) -> io::Result<PartFile> {
        let path = PartFile::path_for(backup);
        let mut options = File::options();
        // A link in a shared directory must not make root overwrite another file.
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = lock(options.custom_flags(rustix::fs::OFlags::NOFOLLOW.bits() as i32).open(&path)?)?;
        let part = PartFile { file, path: Some(path) };
        part.file.set_len(0).and_then(|()| part.file.set_len(bytes)).map(|()| part)
    }

    /// Makes a full download the backup.
    pub(crate) fn persist(mut self, path: &Path, version: DiskVersion) -> io::Result<()> {
        self.file.sync_all()?;
        check_absent(path)?;
        fs::rename(PartFile::path_for(path), path)?;
        self.path = None;
        if version.snapshot.is_some() {
            return write_manifest(path, &Manifest::Complete { version, modified: self.file.metadata()?.modified()? });
        }
        let bytes = self.file.metadata()?.len();
        if has_format_signature(&self.file, bytes)? {
            return write_manifest(path, &Manifest::Raw { bytes });
        }
        // Only a snapshot can be the base of an update.
        remove_manifest(path)
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        self.path.iter().for_each(|path| drop(fs::remove_file(path)));
    }
}

pub(crate) fn check_absent(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(_) => {
            Err(io::Error::new(io::ErrorKind::AlreadyExists, "it exists; name a new file, or update it with --since"))
        }
        Err(_) => Ok(()),
    }
}

/// An existing backup, locked against other downloads.
pub(crate) struct BackupFile {
    file: File,
    path: PathBuf,
}

impl BackupFile {
    /// Finishes an interrupted update.
    pub(crate) fn open(path: &Path) -> io::Result<BackupFile> {
        let backup =
            BackupFile { file: lock(File::options().read(true).write(true).open(path)?)?, path: path.to_owned() };
        let Some(Manifest::Updating { update, inode }) = backup.manifest() else { return Ok(backup) };
        match File::open(PartFile::path_for(path)) {
            Ok(part) if inode == backup.file.metadata()?.ino() => backup.replay_update(&part, update)?,
            // A later run would take its own, incomplete part file for this update.
            _ => remove_manifest(path)?,
        }
        Ok(backup)
    }

    fn manifest(&self) -> Option<Manifest> {
        serde_json::from_slice(&fs::read(manifest_path(&self.path)).ok()?).ok()
    }

    /// `None` if the file has no manifest, or was modified after that was written.
    pub(crate) fn stored_version(&self) -> Option<DiskVersion> {
        let (Manifest::Complete { version, modified }, metadata) = (self.manifest()?, self.file.metadata().ok()?)
        else {
            return None;
        };
        (metadata.len() == version.bytes && metadata.modified().ok()? == modified).then_some(version)
    }

    pub(crate) fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    pub(crate) fn matches_at(&self, offset: u64, expected: &[u8]) -> io::Result<bool> {
        let mut actual = vec![0; expected.len()];
        self.file.read_exact_at(&mut actual, offset).map(|()| actual == expected)
    }

    pub(crate) fn has_zeros(&self, range: Range<u64>) -> io::Result<bool> {
        let (zeros, mut offset) = (vec![0; CHUNK_BYTES as usize], range.start);
        loop {
            offset = match seek(&self.file, SeekFrom::Data(offset)) {
                Err(Errno::NXIO) => return Ok(true),
                next_data => next_data.unwrap_or(offset),
            };
            let Some((_, len)) = chunks(&(offset..range.end)).next() else { return Ok(true) };
            if !self.matches_at(offset, &zeros[..len])? {
                return Ok(false);
            }
            offset += len as u64;
        }
    }

    pub(crate) fn apply(&self, mut part: PartFile, update: IncrementalUpdate) -> io::Result<()> {
        part.file.sync_all()?;
        // A full file system should fail the run before the first byte changes.
        for range in &update.data {
            match fallocate(&self.file, FallocateFlags::KEEP_SIZE, range.start, range.end - range.start) {
                Err(error @ (Errno::NOSPC | Errno::DQUOT)) => return Err(error.into()),
                Err(_unsupported) => break,
                Ok(()) => {}
            }
        }
        write_manifest(&self.path, &Manifest::Updating { update: update.clone(), inode: self.file.metadata()?.ino() })?;
        part.path = None;
        self.replay_update(&part.file, update)
    }

    fn replay_update(
        &self,
        part: &File,
        IncrementalUpdate { new_version, zeros, data }: IncrementalUpdate,
    ) -> io::Result<()> {
        let write = || {
            self.file.set_len(new_version.bytes)?;
            zeros.iter().try_for_each(|range| self.zero_range(range))?;
            let mut buffer = vec![0; CHUNK_BYTES as usize];
            for (offset, len) in data.iter().flat_map(chunks) {
                part.read_exact_at(&mut buffer[..len], offset)?;
                self.file.write_all_at(&buffer[..len], offset)?;
            }
            self.file.sync_all()?;
            write_manifest(
                &self.path,
                &Manifest::Complete { version: new_version, modified: self.file.metadata()?.modified()? },
            )
        };
        write().map_err(|why| {
            let part = PartFile::path_for(&self.path);
            io::Error::other(format!("{why}; it is half updated: keep {}, and run the command again", part.display()))
        })?;
        fs::remove_file(PartFile::path_for(&self.path))
    }

    fn zero_range(&self, range: &Range<u64>) -> io::Result<()> {
        let punch_hole_flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        fallocate(&self.file, punch_hole_flags, range.start, range.end - range.start)
            .or_else(|_| chunks(range).try_for_each(|(offset, len)| self.file.write_all_at(&vec![0; len], offset)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interrupt_update(path: &Path) {
        let (disk_name, etag) = ("db".to_owned(), "new".to_owned());
        let new_version = DiskVersion { disk: DiskId::default(), disk_name, snapshot: None, etag, bytes: 10 };
        let update = IncrementalUpdate { new_version, zeros: vec![2..3, 4..6], data: vec![0..2, 8..10] };
        write_manifest(path, &Manifest::Updating { update, inode: path.metadata().unwrap().ino() }).unwrap();
    }

    #[test]
    fn an_update_that_was_interrupted_while_it_was_applied_is_finished_by_the_next_run() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db.raw");
        // The crash came after the first of two ranges.
        fs::write(&path, b"NNoooooo").unwrap();
        fs::write(PartFile::path_for(&path), b"NN------NN").unwrap();
        interrupt_update(&path);

        assert_eq!(BackupFile::open(&path).unwrap().stored_version().unwrap().etag, "new");
        assert_eq!(fs::read(&path).unwrap(), b"NN\0o\0\0ooNN");
        assert!(!PartFile::path_for(&path).exists());
    }

    #[test]
    fn an_update_whose_part_file_was_deleted_is_never_applied_from_a_later_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db.raw");
        fs::write(&path, b"oooooooo").unwrap();
        interrupt_update(&path);
        drop(BackupFile::open(&path).unwrap());
        // The next download is killed before any data arrives.
        fs::write(PartFile::path_for(&path), [0; 10]).unwrap();

        assert!(BackupFile::open(&path).unwrap().stored_version().is_none());
        assert_eq!(fs::read(&path).unwrap(), b"oooooooo");
    }
}
