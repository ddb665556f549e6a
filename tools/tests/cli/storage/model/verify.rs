//! Reads everything that the model knows, and compares it.

use std::collections::BTreeSet;
use std::process::Command;

use super::{DISKS, Owner, World};
use crate::site::until;

#[track_caller]
pub(super) fn assert_same(what: &str, actual: &[u8], expected: &[u8]) {
    assert_eq!(actual.len(), expected.len(), "the size of {what}");
    if actual != expected {
        let at = actual.iter().zip(expected).position(|(actual, expected)| actual != expected).unwrap();
        panic!("{what} has {} at byte {at}, and the model has {}", actual[at], expected[at]);
    }
}

impl World {
    fn take_file(&self, name: &str) -> Vec<u8> {
        let path = self.dir.path(name);
        (std::fs::read(&path).unwrap(), std::fs::remove_file(&path).unwrap()).0
    }

    fn convert(&self, disk: &str) -> Result<Vec<u8>, String> {
        let paths = || self.sites[0].try_to(&format!("disk paths {disk}"));
        let before = paths()?;
        // No content in this test begins with the header of an image format, so qemu-img may detect the format.
        let mut convert = Command::new("qemu-img");
        convert.args(["convert", "-U", "-O", "raw", before.lines().next().unwrap()]).arg(self.dir.path("converted"));
        let output = convert.output().unwrap();
        match (paths()? == before, output.status.success()) {
            (false, _) => Err("a background merge has changed its layers".to_owned()),
            (true, false) => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
            (true, true) => Ok(self.take_file("converted")),
        }
    }

    /// Reads a disk that no guest writes with qemu-img, which follows the backing files in the image headers.
    pub(super) fn read_disk(&self, disk: &str) -> Vec<u8> {
        let mut errors = Vec::new();
        loop {
            match self.convert(disk) {
                Ok(content) => return content,
                Err(error) => errors.push(error),
            }
            assert!(errors.len() < 10, "disk {disk} is unreadable: {errors:?}");
        }
    }

    /// The API has no paths for a snapshot. qemu-img reads it after a restore or a clone.
    pub(super) fn read_snapshot(&self, disk: &str, snapshot: &str) -> Vec<u8> {
        self.sites[0].content(&format!("{disk} --snapshot {snapshot}"))
    }

    pub(super) fn has_disk(&self, disk: &str) -> bool {
        self.sites[0].names("disk").iter().any(|name| name == disk)
    }

    pub(super) fn has_snapshot(&self, snapshot: &str) -> bool {
        self.sites[0].snapshots("db").iter().any(|name| name == snapshot)
    }

    pub(super) fn verify(&self) {
        let site = &self.sites[0];
        assert_eq!(site.names("disk"), Vec::from_iter(self.disks.keys().cloned()), "the disks");
        assert_eq!(BTreeSet::from_iter(&site.snapshots("db")), self.snapshots.keys().collect(), "the snapshots");
        let (vms, templates) = (site.names("vm"), site.names("template"));
        for owner in self.owners.values() {
            match owner {
                Owner::Itself => {}
                Owner::Vm(name) => assert!(vms.contains(name), "vm {name} is gone"),
                Owner::Template(name) => assert!(templates.contains(name), "template {name} is gone"),
            }
        }
        // What the guest writes is compared at its next snapshot, copy or stop.
        for (disk, expected) in self.disks.iter().filter(|(disk, _)| !self.is_running || *disk != DISKS[0]) {
            assert_same(&format!("disk {disk}"), &self.read_disk(disk), expected);
        }
        for (name, snapshot) in &self.snapshots {
            for (disk, expected) in DISKS.iter().zip(&snapshot.content) {
                assert_same(&format!("disk {disk} of snapshot {name}"), &self.read_snapshot(disk, name), expected);
            }
        }
    }

    /// Deletes everything. No cancelled or failed job may have left a volume behind.
    pub(super) fn verify_no_leak(mut self) {
        while !self.owners.is_empty() {
            self.delete_something();
        }
        self.run("vm delete db");
        for disk in self.sites[0].names("disk") {
            self.run(&format!("disk delete {disk}"));
        }
        until("all volumes are deleted", || self.dir.volumes().is_empty());
    }
}
