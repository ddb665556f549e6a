//! Writes cpio `newc` archives for an initramfs. Unlike cpio(1), it needs no staging tree, makes root own every file
//! and omits timestamps, so equal inputs give equal bytes and images can be cached by content.

use std::collections::BTreeSet;

const DIRECTORY: u32 = 0o040_000;
const REGULAR: u32 = 0o100_000;
const SYMLINK: u32 = 0o120_000;
const CHARACTER_DEVICE: u32 = 0o020_000;

/// An archive being written. Parent directories are added automatically.
#[derive(Default)]
pub(crate) struct Archive {
    bytes: Vec<u8>,
    entry_count: u32,
    directories: BTreeSet<String>,
}

impl Archive {
    pub(crate) fn directory(&mut self, path: &str) {
        let path = path.trim_matches('/');
        if path.is_empty() || self.directories.contains(path) {
            return;
        }
        self.add_parents(path);
        self.directories.insert(path.to_owned());
        self.write_entry(path, DIRECTORY | 0o755, (0, 0), &[]);
    }

    /// A regular file; `mode` holds the permission bits.
    pub(crate) fn file(&mut self, path: &str, mode: u32, data: &[u8]) {
        let path = path.trim_matches('/');
        self.add_parents(path);
        self.write_entry(path, REGULAR | mode, (0, 0), data);
    }

    pub(crate) fn symlink(&mut self, path: &str, target: &str) {
        let path = path.trim_matches('/');
        self.add_parents(path);
        self.write_entry(path, SYMLINK | 0o777, (0, 0), target.as_bytes());
    }

    pub(crate) fn character_device(&mut self, path: &str, major: u32, minor: u32) {
        let path = path.trim_matches('/');
        self.add_parents(path);
        self.write_entry(path, CHARACTER_DEVICE | 0o600, (major, minor), &[]);
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.write_entry("TRAILER!!!", 0, (0, 0), &[]);
        // Segments may be concatenated; each starts on a 512-byte boundary.
        self.pad(512);
        self.bytes
    }

    fn add_parents(&mut self, path: &str) {
        if let Some((parent, _)) = path.rsplit_once('/') {
            self.directory(parent);
        }
    }

    fn write_entry(&mut self, path: &str, mode: u32, (major, minor): (u32, u32), data: &[u8]) {
        self.entry_count += 1;
        let links = if mode & DIRECTORY == DIRECTORY { 2 } else { 1 };
        let size = u32::try_from(data.len()).expect("a file of an image is below 4 GiB");
        let name_length = path.len() as u32 + 1;
        let header = format!(
            "070701{:08x}{mode:08x}{:08x}{:08x}{links:08x}{:08x}{size:08x}{:08x}{:08x}{:08x}{:08x}{name_length:08x}{:08x}",
            self.entry_count, 0, 0, 0, 0, 0, major, minor, 0
        );
        self.bytes.extend_from_slice(header.as_bytes());
        self.bytes.extend_from_slice(path.as_bytes());
        self.bytes.push(0);
        self.pad(4);
        self.bytes.extend_from_slice(data);
        self.pad(4);
    }

    fn pad(&mut self, alignment: usize) {
        self.bytes.resize(self.bytes.len().next_multiple_of(alignment), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(archive: &[u8]) -> Vec<String> {
        let field = |at: usize, n: usize| {
            let from = at + 6 + n * 8;
            usize::from_str_radix(std::str::from_utf8(&archive[from..from + 8]).unwrap(), 16).unwrap()
        };
        let (mut at, mut names) = (0, Vec::new());
        while archive[at..].starts_with(b"070701") {
            let (size, length) = (field(at, 6), field(at, 11));
            names.push(String::from_utf8(archive[at + 110..at + 110 + length - 1].to_vec()).unwrap());
            at = (at + 110 + length).next_multiple_of(4) + size.next_multiple_of(4);
        }
        names
    }

    #[test]
    fn a_file_brings_its_directories_once() {
        let mut archive = Archive::default();
        archive.file("/usr/bin/a", 0o755, b"xyz");
        archive.file("usr/bin/b", 0o755, b"");
        archive.symlink("/bin/sh", "busybox");
        let bytes = archive.finish();
        assert_eq!(bytes.len() % 512, 0);
        assert_eq!(names(&bytes), ["usr", "usr/bin", "usr/bin/a", "usr/bin/b", "bin", "bin/sh", "TRAILER!!!"]);
    }
}
