//! Replaces a file atomically: writes a temporary file and renames it, so that no reader sees a partial file.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The name of the temporary file, which must be on the target's file system. A crash leaves that file behind.
#[derive(Debug, Clone, Copy)]
pub enum TemporaryName<'a> {
    /// This prefix and a random suffix, in the target's directory. Safe for concurrent writers.
    Random(&'a str),
    /// A path that must not exist, not even as a symlink.
    Exclusive(&'a Path),
    /// A path that is truncated if it exists, so that leftovers do not accumulate. It needs a single writer, and a
    /// directory that no other user can write.
    Reused(&'a Path),
}

/// What is synced before a write returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fsync {
    /// A power failure can leave a partial file. For caches and run directories.
    Nothing,
    /// A power failure leaves the old or the new content.
    File,
    /// A power failure leaves the new content.
    FileAndDirectory,
}

/// The options of one atomic write. A symlink at the target is replaced, not followed.
#[derive(Debug)]
#[must_use]
pub struct AtomicFile<'a> {
    path: &'a Path,
    fsync: Fsync,
    temporary: TemporaryName<'a>,
    mode: u32,
}

impl<'a> AtomicFile<'a> {
    /// By default the mode is 0600, and the temporary name is random and starts with `.tmp`.
    pub fn new(path: &'a Path, fsync: Fsync) -> Self {
        Self { path, fsync, temporary: TemporaryName::Random(".tmp"), mode: 0o600 }
    }

    pub fn temporary(self, temporary: TemporaryName<'a>) -> Self {
        Self { temporary, ..self }
    }

    /// The mode at creation, to which the umask applies.
    pub fn mode(self, mode: u32) -> Self {
        Self { mode, ..self }
    }

    pub fn write(self, content: &[u8]) -> io::Result<()> {
        self.write_with(|file| file.write_all(content))
    }

    /// `fill` writes the content, and may set the owner or an exact mode. A failure removes the temporary file and
    /// leaves the target unchanged, except that the directory is synced after the target has been replaced.
    pub fn write_with(self, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
        let directory = directory_of(self.path);
        let temporary = match self.temporary {
            TemporaryName::Random(prefix) => directory.join(format!("{prefix}{:016x}", RandomState::new().hash_one(0))),
            TemporaryName::Exclusive(path) | TemporaryName::Reused(path) => path.to_owned(),
        };
        let mut options = File::options();
        match self.temporary {
            TemporaryName::Reused(_) => options.create(true).truncate(true),
            TemporaryName::Random(_) | TemporaryName::Exclusive(_) => options.create_new(true),
        };
        let mut file = options.write(true).mode(self.mode).open(&temporary)?;
        fill(&mut file)
            .and_then(|()| if self.fsync == Fsync::Nothing { Ok(()) } else { file.sync_all() })
            .and_then(|()| fs::rename(&temporary, self.path))
            .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        if self.fsync == Fsync::FileAndDirectory { File::open(directory)?.sync_all() } else { Ok(()) }
    }
}

/// Unlike [`Path::parent`], returns `.` for a bare file name, because the empty path cannot be opened.
pub fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn the_content_is_private_and_appears_only_when_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let outer = AtomicFile::new(&path, Fsync::FileAndDirectory).write_with(|file| {
            assert_eq!(file.metadata()?.mode() & 0o777, 0o600);
            AtomicFile::new(&path, Fsync::Nothing).write(b"concurrent")?;
            file.write_all(b"last")?;
            assert_eq!(fs::read(&path)?, b"concurrent");
            Ok(())
        });
        outer.unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"last");
    }

    #[test]
    fn a_failed_write_leaves_only_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "old").unwrap();
        let result = AtomicFile::new(&path, Fsync::File).write_with(|_| Err(io::ErrorKind::StorageFull.into()));
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn only_a_reused_name_overwrites_a_leftover() {
        let directory = tempfile::tempdir().unwrap();
        let [path, leftover] = ["file", "file.new"].map(|name| directory.path().join(name));
        fs::write(&leftover, "leftover").unwrap();
        let file = || AtomicFile::new(&path, Fsync::File);
        file().temporary(TemporaryName::Exclusive(&leftover)).write(b"new").unwrap_err();
        assert_eq!(fs::read(&leftover).unwrap(), b"leftover");
        file().temporary(TemporaryName::Reused(&leftover)).write(b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert!(!leftover.exists());
    }

    #[test]
    fn a_symlink_at_the_target_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let [path, other] = ["file", "other"].map(|name| directory.path().join(name));
        symlink(&other, &path).unwrap();
        AtomicFile::new(&path, Fsync::Nothing).mode(0o400).write(b"new").unwrap();
        assert_eq!(path.symlink_metadata().unwrap().mode() & 0o777, 0o400);
        assert!(!other.exists());
    }
}
