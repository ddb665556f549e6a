//! Opens the files of a disk on behalf of a sandboxed process. May block on storage indefinitely.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use crate::lock::{self, LockMode};
use crate::{DiskConfig, DiskFormat};

/// The purpose of opening the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Read-only and unlocked, to inspect a disk that another process writes.
    Inspect,
    /// As configured for the disk. The files stay locked for this guest until the last close ([`lock`]).
    Locked,
}

/// Opens the disk's top file, then its backing chain, nearest first.
pub fn open_files(disk: &DiskConfig, access: Access) -> io::Result<Vec<OwnedFd>> {
    let write = access == Access::Locked && !disk.read_only;
    let open = |path: &Path, write: bool, lock_mode: LockMode| {
        let opened = match access {
            Access::Inspect => File::open(path),
            Access::Locked => lock::open(path, write, lock_mode),
        };
        opened.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    };
    let lock_mode = match (disk.shareable, write) {
        (true, write) => LockMode::Share { write },
        (false, true) => LockMode::Write,
        (false, false) => LockMode::Read,
    };
    let mut files = vec![open(&disk.path, write, lock_mode)?];
    for image in &disk.backing {
        files.push(open(&image.path, false, LockMode::Read)?);
    }
    Ok(files.into_iter().map(OwnedFd::from).collect())
}

/// Actual and block-aligned size of a file that ends in a partial block, which the guest would not see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PartialBlock {
    file_bytes: u64,
    aligned_bytes: u64,
}

/// Pads a raw file to a whole block before a guest first sees the disk. A running guest keeps the size that it knows.
/// If the file is not writable, the error includes the command that pads it.
pub fn pad_last_block(disk: &DiskConfig, files: &[OwnedFd]) -> io::Result<()> {
    let Some(PartialBlock { file_bytes, aligned_bytes }) = partial_block(disk, files)? else {
        return Ok(());
    };
    let writable_file = files.first().filter(|_| !disk.read_only);
    let padded = match writable_file {
        Some(file) => file.try_clone().and_then(|file| File::from(file).set_len(aligned_bytes)),
        None => Err(io::ErrorKind::PermissionDenied.into()),
    };
    padded.map_err(|error: io::Error| {
        let path = shell_quote(&disk.path);
        let why = format!(
            "{path} is {file_bytes} bytes long, which is not a multiple of the block size; run `truncate -s {aligned_bytes} \
             {path}` to pad it with zeros"
        );
        io::Error::new(error.kind(), why)
    })
}

fn partial_block(disk: &DiskConfig, files: &[OwnedFd]) -> io::Result<Option<PartialBlock>> {
    let Some(file) = files.first().filter(|_| disk.format == DiskFormat::Raw) else {
        return Ok(None);
    };
    let metadata = File::from(file.try_clone()?).metadata()?;
    let aligned_bytes = metadata.len().next_multiple_of(u64::from(disk.block_size.bytes(512)));
    let is_unaligned = metadata.is_file() && metadata.len() > 0 && aligned_bytes != metadata.len();
    Ok(is_unaligned.then_some(PartialBlock { file_bytes: metadata.len(), aligned_bytes }))
}

/// Quotes a path for a shell.
pub fn shell_quote(path: &Path) -> String {
    let text = path.display().to_string();
    let is_shell_safe = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%,=".contains(c);
    if !text.is_empty() && text.chars().all(is_shell_safe) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(bytes: usize) -> (tempfile::TempDir, DiskConfig) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("one disk.raw");
        std::fs::write(&path, vec![7; bytes]).unwrap();
        (dir, DiskConfig { id: "root".to_owned(), path, ..DiskConfig::default() })
    }

    #[test]
    fn partial_last_block_is_padded() {
        let (_dir, disk) = disk(1000);
        let files = open_files(&disk, Access::Locked).unwrap();
        pad_last_block(&disk, &files).unwrap();
        let found = std::fs::read(&disk.path).unwrap();
        assert_eq!(found, [vec![7; 1000], vec![0; 24]].concat());
        pad_last_block(&disk, &files).unwrap();
        assert_eq!(std::fs::metadata(&disk.path).unwrap().len(), 1024);
    }

    #[test]
    fn read_only_file_is_unchanged_and_error_has_command() {
        let (_dir, disk) = disk(1000);
        let disk = DiskConfig { read_only: true, ..disk };
        let files = open_files(&disk, Access::Locked).unwrap();
        let error = pad_last_block(&disk, &files).unwrap_err().to_string();
        assert!(error.contains(&format!("truncate -s 1024 '{}'", disk.path.display())), "{error}");
        assert_eq!(std::fs::metadata(&disk.path).unwrap().len(), 1000);
    }

    #[test]
    fn paths_are_shell_quoted() {
        for (path, word) in [("/srv/a-1.raw", "/srv/a-1.raw"), ("/srv/a b", "'/srv/a b'"), ("/a'b$", r"'/a'\''b$'")] {
            assert_eq!(shell_quote(Path::new(path)), word);
        }
    }
}
