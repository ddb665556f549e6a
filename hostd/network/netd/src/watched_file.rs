//! The parsed content of a file, reloaded on access if the file has changed.

use std::cell::RefCell;
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::rc::Rc;

use anyhow::Result;

type Parser<T> = fn(&[u8]) -> Result<T>;

pub(crate) struct WatchedFile<T> {
    path: PathBuf,
    parse: Parser<T>,
    state: RefCell<LoadedFile<T>>,
}

struct LoadedFile<T> {
    value: Rc<T>,
    /// The file that was last read, valid or not. It stays open so that a replacement cannot reuse its inode number:
    /// timestamps are too coarse to distinguish two quick replacements.
    last_read: Option<(FileVersion, File)>,
    /// The version whose error was logged, so that requests cannot repeat the message.
    last_logged: Option<FileVersion>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    inode: (u64, u64),
    modified: (i64, i64),
    size_bytes: u64,
}

impl FileVersion {
    fn from_metadata(file: &Metadata) -> Self {
        Self { inode: (file.dev(), file.ino()), modified: (file.mtime(), file.mtime_nsec()), size_bytes: file.size() }
    }
}

impl<T> WatchedFile<T> {
    /// Loads a file that must exist and be valid.
    pub(crate) fn open(path: PathBuf, parse: Parser<T>) -> Result<Self> {
        let (version, file, bytes) = read(&path)?;
        let watched = Self::with_default(path, parse, parse(&bytes)?);
        watched.state.borrow_mut().last_read = Some((version, file));
        Ok(watched)
    }

    /// Uses `default` until the file has been loaded.
    pub(crate) fn with_default(path: PathBuf, parse: Parser<T>, default: T) -> Self {
        Self {
            path,
            parse,
            state: RefCell::new(LoadedFile { value: Rc::new(default), last_read: None, last_logged: None }),
        }
    }

    /// Returns the current content, or the last valid content if the file is missing, unreadable or invalid.
    pub(crate) fn current(&self) -> Rc<T> {
        let mut state = self.state.borrow_mut();
        if let Ok(version) = self.path.metadata().map(|metadata| FileVersion::from_metadata(&metadata))
            && state.last_read.as_ref().is_none_or(|(last_version, _)| *last_version != version)
            && let Err(error) = self.reload(&mut state)
            && state.last_logged.replace(version) != Some(version)
        {
            let path = self.path.display();
            crate::log(format_args!("cannot load {path}: {error:#}; using the previous settings until it is fixed"));
        }
        state.value.clone()
    }

    /// An I/O error may be temporary and is retried at the next access. Invalid content is parsed only once.
    fn reload(&self, state: &mut LoadedFile<T>) -> Result<()> {
        let (version, file, bytes) = read(&self.path)?;
        state.last_read = Some((version, file));
        state.value = Rc::new((self.parse)(&bytes)?);
        Ok(())
    }
}

fn read(path: &std::path::Path) -> io::Result<(FileVersion, File, Vec<u8>)> {
    let mut file = File::open(path)?;
    let version = FileVersion::from_metadata(&file.metadata()?);
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok((version, file, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacements_are_loaded_and_the_last_valid_content_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let (path, temporary) = (directory.path().join("number"), directory.path().join("new"));
        let replace = |text: &str| {
            std::fs::write(&temporary, text).unwrap();
            File::open(&temporary).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
            std::fs::rename(&temporary, &path).unwrap();
        };
        replace("1");
        let watched = WatchedFile::<u8>::open(path.clone(), |bytes| Ok(serde_json::from_slice(bytes)?)).unwrap();
        assert!(Rc::ptr_eq(&watched.current(), &watched.current()), "an unchanged file is not parsed again");
        replace("2");
        replace("3");
        assert_eq!(*watched.current(), 3, "same size and mtime, and an inode number that could have been reused");
        replace("x");
        assert_eq!(*watched.current(), 3);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(*watched.current(), 3);
        replace("4");
        assert_eq!(*watched.current(), 4);
    }
}
