//! File operations that survive a power cut either whole or not at all.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{OperationContext, Result};

/// `None` if the file does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_operation(format!("read {}", path.display())),
    }
}

pub(crate) fn read_text(path: &Path) -> Result<Option<String>> {
    Ok(read(path)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    read(path)?
        .map(|bytes| serde_json::from_slice(&bytes))
        .transpose()
        .with_operation(format!("parse {}", path.display()))
}

/// Keeps the mode of an existing file, and writes through a symbolic link.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result {
    write_with_mode(path, bytes, None)
}

/// Like [`write()`], but a given mode replaces that of an existing file.
pub(crate) fn write_with_mode(path: &Path, bytes: &[u8], mode: Option<u32>) -> Result {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let temporary = remove_temporary(&path);
    let existing = fs::metadata(&path).ok().map(|existing| existing.permissions().mode() & 0o7777);
    let mode = mode.or(existing).unwrap_or(0o644);
    if existing == Some(mode) && read(&path)?.as_deref() == Some(bytes) {
        return Ok(());
    }
    let write = || -> io::Result<()> {
        create_parent(&path)?;
        let mode = Permissions::from_mode(mode);
        AtomicFile::new(&path, Fsync::FileAndDirectory)
            .temporary(TemporaryName::Exclusive(&temporary))
            .write_with(|file| file.set_permissions(mode).and_then(|()| file.write_all(bytes)))
    };
    write().with_operation(format!("write {}", path.display()))
}

/// Removes what an interrupted write of `path` has left, and returns its path. It starts with a dot, so that no network
/// manager reads it.
fn remove_temporary(path: &Path) -> PathBuf {
    let temporary = path.with_file_name(format!(".{}.new", path.file_name().unwrap_or_default().display()));
    let _ = fs::remove_file(&temporary);
    temporary
}

pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> Result {
    write(path, &serde_json::to_vec_pretty(value).with_operation(format!("encode {}", path.display()))?)
}

pub(crate) fn remove(path: &Path) -> Result {
    remove_temporary(path);
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result
            .and_then(|()| path.parent().map_or(Ok(()), sync_directory))
            .with_operation(format!("delete {}", path.display())),
    }
}

/// The entries of a directory, sorted. Empty if it does not exist.
pub(crate) fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()),
    };
    let mut paths = entries.with_operation(format!("list {}", directory.display()))?;
    paths.sort();
    Ok(paths)
}

pub(crate) fn create_parent(path: &Path) -> io::Result<&Path> {
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    if !directory.exists() {
        let grandparent = create_parent(directory)?;
        fs::create_dir_all(directory)?;
        // systemd-networkd does not run as root, and the caller's umask may be strict.
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
        sync_directory(grandparent)?;
    }
    Ok(directory)
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
