//! The guest of `db`. Its writes follow from one counter, so the model takes that counter from a copy of the disk and
//! still knows every byte.

use rand::RngExt;

use super::super::guests::last;
use super::{DISKS, MIB, World};
use crate::site::until;

const BOOT_COUNTER: usize = 512;
const SLOTS: usize = 64;

/// The offsets of the 4-byte numbers that the guest writes, in ascending order.
pub(super) fn counters() -> impl Iterator<Item = usize> {
    std::iter::once(BOOT_COUNTER).chain((0..SLOTS).map(|slot| MIB + (slot << 16)))
}

impl World {
    /// Advances the model of the guest's disk to the moment at which `copy` was made.
    pub(super) fn follow_guest(&mut self, copy: &[u8]) {
        let model = self.disks.get_mut(DISKS[0]).unwrap();
        assert!(last(copy) >= last(model), "the guest's disk went back from {} to {}", last(model), last(copy));
        for at in counters() {
            model[at..at + 4].copy_from_slice(&copy[at..at + 4]);
        }
    }

    pub(super) fn start_guest(&mut self) {
        if !self.is_running {
            self.run("vm start db --wait");
            self.is_running = true;
            self.wait_for_guest();
        }
    }

    /// The guest halts at its first wrong read, so progress over all slots means that it has read what it wrote.
    fn wait_for_guest(&mut self) {
        let mut first = None;
        until("the guest keeps writing", || {
            self.run("snapshot create db progress");
            let now = self.read_snapshot(DISKS[0], "progress");
            self.run("snapshot delete db progress");
            self.follow_guest(&now);
            last(&now) > *first.get_or_insert(last(&now)) + SLOTS as u32
        });
    }

    pub(super) fn stop_guest(&mut self) {
        if self.is_running {
            self.wait_for_guest();
            self.run("vm stop db --power-off --wait");
            self.is_running = false;
            self.follow_guest(&self.read_disk(DISKS[0]));
        }
    }

    /// For steps that work with the VM up or down.
    pub(super) fn maybe_start_guest(&mut self) {
        if self.is_privileged() && self.random.random() {
            self.start_guest();
        }
    }
}
