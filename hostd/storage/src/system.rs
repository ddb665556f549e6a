//! The kernel's block devices and the tools that manage them, below a root directory that tests replace.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Result;
use crate::program::Program;

#[cfg(test)]
pub(crate) mod fake;

const SECTOR_BYTES: u64 = 512;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct System {
    root: PathBuf,
}

/// Sorted. A missing directory has no entries.
pub(crate) fn sorted_entries(dir: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<_> = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    entries.sort();
    entries
}

/// A missing attribute is empty: devices disappear at any time.
pub(crate) fn read_attribute(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

pub(crate) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl System {
    pub(crate) fn host() -> System {
        System { root: "/".into() }
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    pub(crate) fn command(&self, program: Program) -> Command {
        let mut command = program.command();
        if *self != System::host() {
            command.env("PATH", self.path("bin"));
        }
        command
    }

    pub(crate) fn run(&self, program: Program, arguments: &[&str]) -> Result<String> {
        program.execute(self.command(program).args(arguments))
    }

    pub(crate) fn device(&self, name: &str) -> BlockDevice {
        BlockDevice { system: self.clone(), name: name.to_owned() }
    }

    pub(crate) fn devices_in(&self, dir: &Path) -> Vec<BlockDevice> {
        sorted_entries(dir).iter().map(|entry| self.device(&file_name(entry))).collect()
    }

    pub(crate) fn devices(&self) -> Vec<BlockDevice> {
        self.devices_in(&self.path("sys/class/block"))
    }

    /// The device behind a node or a link.
    pub(crate) fn device_at(&self, path: &Path) -> Option<BlockDevice> {
        let node = path.canonicalize().ok()?;
        let device_by_name = self.device(&file_name(&node));
        if device_by_name.node() == node && device_by_name.sysfs_path("").exists() {
            return Some(device_by_name);
        }
        // Without udev, /dev/mapper contains device nodes instead of symlinks.
        let number = node.metadata().ok()?.rdev();
        let link = self.path(&format!("sys/dev/block/{}:{}", rustix::fs::major(number), rustix::fs::minor(number)));
        Some(self.device(&file_name(&fs::read_link(link).ok()?)))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BlockDevice {
    system: System,
    /// The kernel name, such as `sdb` or `dm-3`.
    pub(crate) name: String,
}

impl BlockDevice {
    pub(crate) fn node(&self) -> PathBuf {
        self.system.path("dev").join(&self.name)
    }

    pub(crate) fn sysfs_path(&self, path: &str) -> PathBuf {
        self.system.path("sys/class/block").join(&self.name).join(path)
    }

    pub(crate) fn attribute(&self, path: &str) -> String {
        read_attribute(&self.sysfs_path(path))
    }

    /// The name that `lsblk` prints.
    pub(crate) fn display_name(&self) -> String {
        Some(self.attribute("dm/name")).filter(|name| !name.is_empty()).unwrap_or_else(|| self.name.clone())
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.attribute("size").parse().unwrap_or(0) * SECTOR_BYTES
    }

    /// The device-mapper devices that are built on this one.
    pub(crate) fn holders(&self) -> Vec<BlockDevice> {
        self.system.devices_in(&self.sysfs_path("holders"))
    }

    /// The devices in the table of a device-mapper device.
    pub(crate) fn slaves(&self) -> Vec<BlockDevice> {
        self.system.devices_in(&self.sysfs_path("slaves"))
    }
}
