//! The uid and gid of a guest's VMM. Each VM has a dedicated pair, so code that escapes from one guest has no access to
//! the files and processes of another.
//!
//! The id is derived from the VM's id, so nothing has to be allocated, stored or freed. It is above all ranges that
//! systemd's documentation of users and groups assigns. Two VMs on a host collide with a probability of 1 in 134
//! million, and then lose one layer of isolation.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use statemachine::ids::VmId;

const FIRST_UID: u32 = 0x7000_0000;
const UID_HASH_BITS: u32 = 27;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GuestUser(u32);

impl GuestUser {
    /// `None` if hostd is not root and so cannot switch users.
    pub fn for_vm(vm: VmId) -> Option<GuestUser> {
        rustix::process::geteuid().is_root().then(|| GuestUser::from_vm_id(vm))
    }

    fn from_vm_id(vm: VmId) -> GuestUser {
        let hash = blake3::hash(vm.0.as_bytes());
        let [a, b, c, d, ..] = *hash.as_bytes();
        GuestUser(FIRST_UID + (u32::from_le_bytes([a, b, c, d]) >> (u32::BITS - UID_HASH_BITS)))
    }

    pub fn id(self) -> u32 {
        self.0
    }

    /// Makes this user the owner of a directory, but not of its contents.
    pub fn chown(self, dir: &Path) -> io::Result<()> {
        if fs::symlink_metadata(dir)?.uid() == self.0 {
            return Ok(());
        }
        std::os::unix::fs::lchown(dir, Some(self.0), Some(self.0))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use uuid::Uuid;

    use super::*;

    #[test]
    fn each_vm_has_a_distinct_uid_in_an_unassigned_range() {
        let ids = (0..1000).map(|n| GuestUser::from_vm_id(VmId(Uuid::from_u128(n))).id());
        let ids: BTreeSet<u32> = ids.collect();
        assert_eq!(ids.len(), 1000);
        assert!(ids.iter().all(|id| (0x7000_0000..0x7800_0000).contains(id)));
        let one = VmId(Uuid::from_u128(1));
        assert_eq!(GuestUser::from_vm_id(one), GuestUser::from_vm_id(one));
    }
}
