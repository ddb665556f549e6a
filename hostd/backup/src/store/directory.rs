//! A repository in a directory, which may be a mounted share.

use std::fs::{self, DirBuilder, DirEntry, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use backup_protocol::FailureKind;
use bytes::Bytes;
use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use rustic_core::{ALL_FILE_TYPES, FileType, Id};
use tempfile::NamedTempFile;

use super::rate::RateLimit;
use super::{Directory, MAX_FILE_BYTES, NamedStore, Store, file_name, not_empty_error, truncated_error};
use crate::error::{Error, Result};

/// restic ignores files whose name is not an id.
const TEMPORARY_PREFIX: &str = ".quorate-tmp-";
/// File systems and NAS appliances create these in an empty share.
const SYSTEM_ENTRIES: [&str; 7] = ["lost+found", ".snapshot", ".zfs", "#recycle", "#snapshot", "@eaDir", "@Recycle"];
/// `ErrorKind` has no variant for this error number.
const EIO: i32 = 5;

pub(crate) struct DirectoryStore {
    root: PathBuf,
    /// The path or the NFS export, for messages.
    location: String,
    rate: RateLimit,
}

impl DirectoryStore {
    pub(crate) fn new(root: &Path, location: String, rate: RateLimit) -> Self {
        Self { root: root.to_owned(), location, rate }
    }

    fn has_config(&self) -> Result<bool> {
        self.root.join("config").try_exists().map_err(|error| io_error("access", "config", &error))
    }

    fn require_config(&self) -> Result<()> {
        if self.has_config()? { Ok(()) } else { Err(Error::no_repository()) }
    }

    /// Opens a file and returns its size.
    fn open(&self, name: &str) -> Result<(File, u64)> {
        match File::open(self.root.join(name)).and_then(|file| Ok((file.metadata()?.len(), file))) {
            Ok((size, file)) => Ok((file, size)),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.require_config()?;
                Err(Error::missing_file(name))
            }
            Err(error) => Err(io_error("open", name, &error)),
        }
    }

    /// The entries of the directories that hold one type of file. Copying a repository may drop empty directories.
    fn visit_entries(&self, directory: &str, mut visit: impl FnMut(DirEntry) -> io::Result<()>) -> Result<()> {
        let mut scan = || {
            for entry in read_dir_if_exists(&self.root.join(directory))? {
                let entry = entry?;
                if directory == FileType::Pack.dirname() && entry.file_type()?.is_dir() {
                    read_dir_if_exists(&entry.path())?.try_for_each(|entry| ignore_missing(visit(entry?)))?;
                } else {
                    ignore_missing(visit(entry))?;
                }
            }
            Ok(())
        };
        scan().map_err(|error| io_error("list", directory, &error))?;
        self.require_config()
    }

    /// Creates the directories between the root and a file, but never the root.
    fn create_parents(&self, name: &str) -> Result<()> {
        self.require_config()?;
        let mut path = self.root.clone();
        for component in parent(Path::new(name)) {
            path.push(component);
            create_directory(&path).map_err(|error| io_error("create the directory of", name, &error))?;
        }
        Ok(())
    }

    /// `is_lazy_directory` means that the file's directory is created on first use.
    fn write_file(&self, name: &str, content: &[Bytes], syncs_parent_directory: bool) -> Result<()> {
        let path = self.root.join(name);
        let directory = parent(&path);
        if !directory.exists() {
            self.create_parents(name)?;
        }
        self.rate.wait(content.iter().map(Bytes::len).sum());
        let write = || {
            AtomicFile::new(&path, Fsync::File)
                .temporary(TemporaryName::Random(TEMPORARY_PREFIX))
                .write_with(|file| content.iter().try_for_each(|bytes| file.write_all(bytes)))?;
            sync_directory(directory)?;
            // Another process may have created the directory without having synced its parent yet.
            if syncs_parent_directory { sync_directory(parent(directory)) } else { Ok(()) }
        };
        write().map_err(|error| io_error("write", name, &error))
    }

    fn remove_file(&self, name: &str) -> Result<()> {
        let path = self.root.join(name);
        // Without the sync, a crash could bring back a snapshot or an index whose packs were removed after it.
        match fs::remove_file(&path).and_then(|()| sync_directory(parent(&path))) {
            Err(error) if error.kind() == ErrorKind::NotFound => self.require_config(),
            result => result.map_err(|error| io_error("remove", name, &error)),
        }
    }

    /// An NFS client caches that a name does not exist, until opening its directory revalidates the cache.
    fn refresh_nfs_cache(&self, directory: Directory) -> Result<()> {
        let open = |path: &Path| ignore_missing(File::open(path).map(drop));
        let result = open(&self.root).and_then(|()| open(&self.root.join(directory.name())));
        result.map_err(|error| io_error("open", directory.name(), &error))
    }
}

impl Store for DirectoryStore {
    fn location(&self) -> String {
        self.location.clone()
    }

    fn named_files(&self) -> &dyn NamedStore {
        self
    }

    fn probe_repository_exists(&self) -> Result<bool> {
        if self.has_config()? {
            return Ok(true);
        }
        let list_error = |error| io_error("list", "the directory", &error);
        for entry in read_dir_if_exists(&self.root).map_err(list_error)? {
            let name = entry.map_err(list_error)?.file_name();
            let name = name.to_string_lossy();
            if !SYSTEM_ENTRIES.contains(&&*name) && !name.starts_with(TEMPORARY_PREFIX) {
                return Err(not_empty_error(&name));
            }
        }
        let directory = if self.root.exists() { &self.root } else { parent(&self.root) };
        write_probe(directory).map_err(|error| io_error("write to", &self.location, &error))?;
        Ok(false)
    }

    fn create(&self) -> Result<()> {
        create_directory(&self.root).map_err(|error| io_error("create", "the directory", &error))?;
        for name in ALL_FILE_TYPES.map(FileType::dirname).into_iter().chain(["locks"]) {
            create_directory(&self.root.join(name)).map_err(|error| io_error("create", name, &error))?;
        }
        Ok(())
    }

    fn list(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        let mut files = Vec::new();
        self.visit_entries(kind.dirname(), |entry| {
            if let Some(id) = entry.file_name().to_str().and_then(|name| name.parse().ok()) {
                files.push((id, u32::try_from(entry.metadata()?.len()).unwrap_or(u32::MAX)));
            }
            Ok(())
        })?;
        Ok(files)
    }

    fn read(&self, kind: FileType, id: &Id) -> Result<Bytes> {
        let name = file_name(kind, id);
        let (file, size) = self.open(&name)?;
        self.rate.wait(size.min(MAX_FILE_BYTES) as usize);
        read_exact(file, &name, 0, size)
    }

    fn read_range(&self, kind: FileType, id: &Id, offset: u32, length: u32) -> Result<Bytes> {
        let name = file_name(kind, id);
        let (file, size) = self.open(&name)?;
        if u64::from(offset) + u64::from(length) > size {
            return Err(truncated_error(kind, id));
        }
        self.rate.wait(length as usize);
        read_exact(file, &name, offset.into(), length.into())
    }

    fn write(&self, kind: FileType, id: &Id, content: Vec<Bytes>) -> Result<()> {
        self.write_file(&file_name(kind, id), &content, kind == FileType::Pack)
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        self.remove_file(&file_name(kind, id))
    }

    fn remove_temporary_files(&self, min_age: Duration) -> Result<()> {
        ALL_FILE_TYPES.map(FileType::dirname).into_iter().chain(Directory::ALL.map(Directory::name)).try_for_each(
            |directory| {
                self.visit_entries(directory, |entry| {
                    let is_stale = entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX)
                        && entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age >= min_age);
                    if is_stale { fs::remove_file(entry.path()) } else { Ok(()) }
                })
            },
        )
    }
}

impl NamedStore for DirectoryStore {
    fn list_names(&self, directory: Directory) -> Result<Vec<String>> {
        self.refresh_nfs_cache(directory)?;
        let mut names = Vec::new();
        self.visit_entries(directory.name(), |entry| {
            if !entry.file_type()?.is_dir() {
                names.extend(entry.file_name().into_string());
            }
            Ok(())
        })?;
        Ok(names)
    }

    fn read_named(&self, directory: Directory, name: &str) -> Result<Bytes> {
        self.refresh_nfs_cache(directory)?;
        let name = directory.file_name(name);
        let (file, size) = self.open(&name)?;
        read_exact(file, &name, 0, size)
    }

    fn write_named(&self, directory: Directory, name: &str, content: Bytes) -> Result<()> {
        self.write_file(&directory.file_name(name), &[content], true)
    }

    fn remove_named(&self, directory: Directory, name: &str) -> Result<()> {
        self.remove_file(&directory.file_name(name))
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn read_dir_if_exists(path: &Path) -> io::Result<impl Iterator<Item = io::Result<DirEntry>> + use<>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        result => Some(result?),
    };
    Ok(entries.into_iter().flatten())
}

/// Another process may remove a file while it is being listed.
fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn read_exact(mut file: File, name: &str, offset: u64, length: u64) -> Result<Bytes> {
    if length > MAX_FILE_BYTES {
        return Err(Error::damaged(format!("{name} is larger than {MAX_FILE_BYTES} bytes")));
    }
    // `read_to_end` fills the spare capacity without zeroing it first.
    let mut data = Vec::with_capacity(length as usize);
    file.seek(SeekFrom::Start(offset))
        .and_then(|_| file.take(length).read_to_end(&mut data))
        .and_then(|count| if count as u64 == length { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) })
        .map_err(|error| io_error("read", name, &error))?;
    Ok(data.into())
}

/// Writes and syncs a file with mode 0600, which is removed when the result is dropped.
fn write_probe(directory: &Path) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::with_prefix_in(TEMPORARY_PREFIX, directory)?;
    file.as_file_mut().write_all(b"probe")?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn create_directory(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result.and_then(|()| sync_directory(parent(path))),
    }
}

fn sync_directory(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // CIFS and some FUSE file systems cannot sync a directory. Their server commits a rename by itself.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result,
    }
}

/// EIO is not treated as damage, because a soft NFS mount also returns it after a timeout. Only a verification
/// distinguishes the two cases, in `store::eio`.
pub(crate) fn io_error(action: &str, name: &str, error: &io::Error) -> Error {
    let cause = format!("failed to {action} {name}: {error}");
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Error::new(FailureKind::Full, cause),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Error::unreachable(cause)
            .next_step("check the directory's permissions and the mount options; on NFS, map root to its owner"),
        _ if error.raw_os_error() == Some(EIO) => Error::eio(cause),
        _ => Error::unreachable(cause),
    }
}
