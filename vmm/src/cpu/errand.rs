//! Work items for parked vCPU threads, like QEMU's `run_on_cpu`. KVM expects a vCPU's state to be read by the thread
//! that runs it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use kvm_bindings::CpuId;
use kvm_ioctls::VcpuFd;

use crate::sync::locked;

/// A closure that a vCPU thread runs once, with its vCPU and the CPUID it was created with. KVM has completed the
/// guest's last access by then.
pub type Errand = Box<dyn FnOnce(&VcpuFd, &CpuId) + Send>;

/// At most one pending work item per vCPU. After queueing, wake the threads with `RunGate::send_on_errands`.
#[derive(Default)]
pub struct Errands {
    waiting: Mutex<BTreeMap<u16, Errand>>,
}

impl Errands {
    /// Queues a work item, replacing any that is still pending.
    pub fn put(&self, vcpu: u16, errand: Errand) {
        locked(&self.waiting).insert(vcpu, errand);
    }

    pub fn take(&self, vcpu: u16) -> Option<Errand> {
        locked(&self.waiting).remove(&vcpu)
    }
}
