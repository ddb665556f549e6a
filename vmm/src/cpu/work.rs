//! Work items for parked vCPU threads, like QEMU's `run_on_cpu`. KVM expects a vCPU's state to be read by the thread
//! that runs it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use kvm_bindings::CpuId;
use kvm_ioctls::VcpuFd;

use crate::sync::locked;

/// A closure that a vCPU thread runs once, with its vCPU and the CPUID it was created with. KVM has completed the
/// guest's last access by then.
pub type WorkItem = Box<dyn FnOnce(&VcpuFd, &CpuId) + Send>;

/// At most one pending work item per vCPU. After queueing, wake the threads with `RunGate::wake_for_work`.
#[derive(Default)]
pub struct WorkQueue {
    waiting: Mutex<BTreeMap<u16, WorkItem>>,
}

impl WorkQueue {
    /// Queues a work item, replacing any that is still pending.
    pub fn put(&self, vcpu: u16, work: WorkItem) {
        locked(&self.waiting).insert(vcpu, work);
    }

    pub fn take(&self, vcpu: u16) -> Option<WorkItem> {
        locked(&self.waiting).remove(&vcpu)
    }
}
