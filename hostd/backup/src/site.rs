//! The files that hold the logs of sites. They are in no index or snapshot, so restic and prune ignore them.
//!
//! `site/NAME` is the encryption of a version byte, the name, a line feed, and the content compressed with zstd. Its
//! key is derived from the master key, so that a blob, whose content a guest chooses, is never a valid site file.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use backup_protocol::FailureKind;
use bytes::Bytes;
use common::atomic_file::{AtomicFile, Fsync};

use crate::Environment;
use crate::error::{Error, Result, catch_damage};
use crate::repository::Repository;
use crate::store::{Directory, MAX_FILE_BYTES};

const ENCODING_OVERHEAD_BYTES: u64 = 12 << 20;

const KEY_PURPOSE: &str = "quorate site files";
const FORMAT_VERSION: u8 = 1;
const MAX_NAME_BYTES: usize = 200;
/// Compression may expand the content, and the store must still be able to read the file.
const MAX_CONTENT_BYTES: u64 = MAX_FILE_BYTES - ENCODING_OVERHEAD_BYTES;

pub(crate) fn list(repository: &Repository) -> Result<Vec<String>> {
    let mut names = repository.store.named_files().list_names(Directory::Site)?;
    names.retain(|name| is_valid_name(name));
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

pub(crate) fn write(
    repository: &Repository,
    directory: &Path,
    names: &[String],
    names_to_delete: &[String],
    environment: &dyn Environment,
) -> Result<()> {
    validate_names(names)?;
    validate_names(names_to_delete)?;
    for name in names {
        let path = directory.join(name);
        let compressed = compress(&path).map_err(|error| local_error("read", &path, &error))?;
        write_compressed(repository, name, compressed)?;
        environment.progress(0, 0);
    }
    for name in names_to_delete {
        remove(repository, name)?;
        environment.progress(0, 0);
    }
    Ok(())
}

/// For a file whose name is its whole content.
pub(crate) fn write_empty(repository: &Repository, name: &str) -> Result<()> {
    let compressed = zstd::encode_all(io::empty(), zstd::DEFAULT_COMPRESSION_LEVEL);
    write_compressed(repository, name, compressed.map_err(|error| Error::other(error.to_string()))?)
}

/// Copies the empty files whose names begin with `prefix`, except for those that the source's key has not written.
pub(crate) fn copy_empty(
    target: &Repository,
    source: &Repository,
    source_names: &[String],
    prefix: &str,
) -> Result<()> {
    let target_names = list(target)?;
    for name in source_names.iter().filter(|name| name.starts_with(prefix) && target_names.binary_search(name).is_err())
    {
        if catch_damage(read_compressed(source, name))?.is_ok() {
            write_empty(target, name)?;
        }
    }
    Ok(())
}

pub(crate) fn remove(repository: &Repository, name: &str) -> Result<()> {
    repository.store.named_files().remove_named(Directory::Site, name)
}

fn write_compressed(repository: &Repository, name: &str, compressed: Vec<u8>) -> Result<()> {
    let cipher = repository.cipher.derive(KEY_PURPOSE);
    let message = cipher.encrypt(&[&[FORMAT_VERSION], name.as_bytes(), b"\n", &compressed])?;
    drop(compressed);
    repository.store.named_files().write_named(Directory::Site, name, message)
}

/// Returns the names of the files that are missing or damaged.
pub(crate) fn read(
    repository: &Repository,
    directory: &Path,
    names: &[String],
    environment: &dyn Environment,
) -> Result<Vec<String>> {
    validate_names(names)?;
    let mut unreadable = Vec::new();
    for name in names {
        let path = directory.join(name);
        match catch_damage(read_compressed(repository, name))? {
            Ok(data) => decompress(&data, &path).map_err(|error| local_error("write", &path, &error))?,
            Err(_) => match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(local_error("remove", &path, &error)),
                _ => unreadable.push(name.clone()),
            },
        }
        environment.progress(0, 0);
    }
    Ok(unreadable)
}

fn read_compressed(repository: &Repository, name: &str) -> Result<Bytes> {
    let data = repository
        .cipher
        .derive(KEY_PURPOSE)
        .decrypt(repository.store.named_files().read_named(Directory::Site, name)?)?;
    if let Some(version) = data.first().filter(|version| **version > FORMAT_VERSION) {
        return Err(Error::newer_format(format!("site file {name} has the unknown format version {version}")));
    }
    let header = [&[FORMAT_VERSION], name.as_bytes(), b"\n"].concat();
    if data.starts_with(&header) { Ok(data.slice(header.len()..)) } else { Err(Error::damaged("the file was renamed")) }
}

fn compress(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = File::open(path)?.take(MAX_CONTENT_BYTES + 1);
    let compressed = zstd::encode_all(&mut content, zstd::DEFAULT_COMPRESSION_LEVEL)?;
    if content.limit() == 0 { Err(too_large_error()) } else { Ok(compressed) }
}

fn decompress(compressed: &[u8], path: &Path) -> io::Result<()> {
    let mut content = zstd::Decoder::with_buffer(compressed)?.take(MAX_CONTENT_BYTES + 1);
    AtomicFile::new(path, Fsync::Nothing).write_with(|file| {
        if io::copy(&mut content, file)? > MAX_CONTENT_BYTES { Err(too_large_error()) } else { Ok(()) }
    })
}

fn too_large_error() -> io::Error {
    io::Error::other(format!("a site file must not exceed {MAX_CONTENT_BYTES} bytes"))
}

fn local_error(action: &str, path: &Path, error: &io::Error) -> Error {
    Error::new(FailureKind::Disk, format!("failed to {action} {}: {error}", path.display()))
        .next_step("check this directory and its free space, and retry")
}

fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&name.len())
        && !name.starts_with('.')
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'))
}

fn validate_names(names: &[String]) -> Result<()> {
    let Some(name) = names.iter().find(|name| !is_valid_name(name)) else { return Ok(()) };
    Err(Error::invalid(format!(
        "the file name {name:?} must have 1 to {MAX_NAME_BYTES} lowercase ASCII letters, digits, hyphens, underscores \
         and dots, and must not begin with a dot"
    )))
}
