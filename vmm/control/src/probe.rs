//! The JSON output of `vmm probe-host` and `vmm probe-disk`, which `quorate host check` evaluates.

use serde::{Deserialize, Serialize};

/// The kernel features that the VMM uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostProbe {
    pub kvm: KvmProbe,
    /// Whether KVM has system management mode, which Secure Boot requires.
    pub has_smm: bool,
    /// Why disks cannot use io_uring, if they cannot.
    pub io_uring_error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KvmProbe {
    /// /dev/kvm cannot be opened, or lacks a capability that every guest needs.
    Unusable { error: String },
    /// KVM works without VT-x or AMD-V, as kvm_pvm does.
    Software,
    /// `failures` has an entry for each test guest of `vmm check` that failed.
    Hardware { extension: String, failures: Vec<String> },
}

/// The capabilities of the storage under a raw disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskProbe {
    /// The alignment that O_DIRECT requires, or `None` if O_DIRECT is unusable.
    pub direct_alignment_bytes: Option<usize>,
    /// Whether the storage reclaims discarded space.
    pub can_discard: bool,
}
