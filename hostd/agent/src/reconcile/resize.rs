//! The size of a guest in the VMM: its configuration, and vCPU and memory hot plug (ADR 69).

use statemachine::ids::{Epoch, VmId};
use statemachine::state::VmSpec;
use vmm_control::{Call, Status};

use super::cgroup::Cgroup;
use super::hotplug::ControlConnection;
use super::launcher::{self, Launcher};
use super::run_dir::RunDir;

pub(super) fn vcpu_count(vcpus: u32) -> u16 {
    u16::try_from(vcpus).unwrap_or(u16::MAX)
}

pub(super) fn mib_to_bytes(mib: u64) -> u64 {
    mib.saturating_mul(1 << 20)
}

/// `None` if no vCPU can be added.
pub(super) fn max_vcpus(spec: &VmSpec) -> Option<u16> {
    Some(spec.effective_max_vcpus()).filter(|max| *max > spec.start_vcpus()).map(vcpu_count)
}

/// `None` if no memory can be added.
pub(super) fn max_memory_bytes(spec: &VmSpec) -> Option<u64> {
    Some(spec.effective_max_memory_mib()).filter(|max| *max > spec.start_memory_mib()).map(mib_to_bytes)
}

/// Grows the guest to the size of `spec`. Blocking.
pub(super) fn apply(launcher: &Launcher, vm: VmId, epoch: Epoch, spec: &VmSpec) -> Result<(), String> {
    let socket = RunDir::for_vm(&launcher.vms_dir, vm).control_socket();
    let mut vmm = ControlConnection::connect_to_socket(socket, vm, epoch).map_err(|error| error.to_string())?;
    grow(&mut vmm, &launcher.cgroups.for_vm(vm), spec)
}

fn grow(vmm: &mut ControlConnection, group: &Cgroup, spec: &VmSpec) -> Result<(), String> {
    let (vcpus, memory_bytes) = (vcpu_count(spec.vcpus), mib_to_bytes(spec.memory_mib));
    let has_size = |vmm: &mut ControlConnection| match vmm.query::<Status>(Call::Status) {
        Ok(status) => Ok(status.vcpus >= vcpus && status.memory_bytes >= Some(memory_bytes)),
        Err(error) => Err(error.to_string()),
    };
    // A restarted hostd may replay an earlier resize, whose memory limit would get the larger guest killed.
    if has_size(vmm)? {
        return Ok(());
    }
    let limits = launcher::resource_limits(spec).map_err(|error| error.to_string())?;
    group.resize(limits).map_err(|error| format!("cannot raise the limits of the guest's cgroup: {error}"))?;
    vmm.execute(Call::Resize { vcpus, memory_bytes }, &[]).map_err(|error| error.to_string())?;
    match has_size(vmm)? {
        true => Ok(()),
        false => Err("the VMM accepted the resize, but still reports a smaller guest".to_owned()),
    }
}
