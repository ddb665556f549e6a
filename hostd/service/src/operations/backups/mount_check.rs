//! Finds out whether a repository's directory is below a mountpoint whose file system is missing.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) struct DirectoryMount {
    /// Without symbolic links.
    pub directory: PathBuf,
    pub is_on_root: bool,
    /// A mountpoint of the directory that /etc/fstab lists, and that is not mounted.
    pub missing_mount: Option<PathBuf>,
}

impl DirectoryMount {
    /// Blocks.
    pub(super) fn inspect(path: &Path) -> DirectoryMount {
        let read = |table: &str| String::from_utf8_lossy(&std::fs::read(table).unwrap_or_default()).into_owned();
        // The resolution triggers an automount, so it precedes the read of the mount table.
        let directory = resolve(path);
        DirectoryMount::from_mount_tables(path, directory, &read("/etc/fstab"), &read("/proc/self/mounts"))
    }

    fn from_mount_tables(path: &Path, directory: PathBuf, fstab: &str, mounts: &str) -> DirectoryMount {
        let mounted: Vec<PathBuf> = mountpoints(mounts).collect();
        let is_ancestor = |point: &Path| path.starts_with(point) || directory.starts_with(point);
        let missing_mount = mountpoints(fstab).find(|point| is_ancestor(point) && !mounted.contains(&resolve(point)));
        let is_on_root = !mounted.iter().any(|point| directory.starts_with(point));
        DirectoryMount { directory, is_on_root, missing_mount }
    }
}

fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// The mountpoints other than `/` in a table with the format of fstab(5).
fn mountpoints(table: &str) -> impl Iterator<Item = PathBuf> {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = entries.filter_map(|line| line.split_whitespace().nth(1));
    let points = points.map(|point| PathBuf::from(point.replace("\\040", " ")));
    points.filter(|point| point.is_absolute() && point.parent().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_mountpoint_that_is_not_mounted_is_found() {
        let fstab = "# nas:/old /absent/old nfs\n/dev/sda1 / ext4\n/dev/sda2 none swap\n\
                     nas:/a\t/absent/my\\040share/ nfs defaults\nnas:/b /absent/mounted nfs defaults\n";
        let mounts = "/dev/sda1 / ext4 rw 0 0\nnas:/b /absent/mounted nfs4 rw 0 0\n";
        let check = |path: &str| {
            let found = DirectoryMount::from_mount_tables(Path::new(path), PathBuf::from(path), fstab, mounts);
            (found.is_on_root, found.missing_mount)
        };
        assert_eq!(check("/absent/my share/vault"), (true, Some(PathBuf::from("/absent/my share"))));
        assert_eq!(check("/absent/mounted/vault"), (false, None));
        assert_eq!(check("/absent/mounted-not"), (true, None));
        assert_eq!(check("/absent/old"), (true, None));
    }
}
