//! The value that firmware writes to IA32_FEATURE_CONTROL on every CPU. Without it SeaBIOS and OVMF leave VMX disabled,
//! and Windows does not start Hyper-V.

use kvm_ioctls::{Kvm, VcpuFd};
use vmm_control::{CpuModel, VmmConfig};

use super::fw_cfg::FwCfg;
use crate::cpu::leaves::{Leaves, Register};
use crate::cpu::{cpuid, msr};
use crate::machine::kvm::KvmError;

const FW_CFG_FILE: &str = "etc/msr_feature_control";
const IA32_FEATURE_CONTROL: u32 = 0x3a;
const CPUID_1_ECX_VMX: u32 = 1 << 5;
const LOCKED: u64 = 1 << 0;
const VMX_OUTSIDE_SMX: u64 = 1 << 2;

/// Adds the file for a guest of a version 2 machine type that has VMX.
pub(crate) fn add(fw_cfg: &mut FwCfg, config: &VmmConfig, kvm: &Kvm) -> Result<(), KvmError> {
    // Only this model passes the host's VMX bit to the guest.
    if config.machine.is_at_least_version_2()
        && config.cpu().model == CpuModel::HostNested
        && let Some(content) = content(&cpuid::supported(kvm)?)
    {
        fw_cfg.add_file(FW_CFG_FILE, Box::new(move || content.to_vec()));
    }
    Ok(())
}

/// Writes the value to a hot-plugged vCPU. Windows crashes if it differs between CPUs.
pub(crate) fn set(vcpu: &VcpuFd, cpuid: &Leaves) -> Result<(), KvmError> {
    content(cpuid).map_or(Ok(()), |value| msr::set(vcpu, IA32_FEATURE_CONTROL, u64::from_le_bytes(value)))
}

/// `None` without VMX: the MSR does not exist on AMD, so the firmware's write would fault.
fn content(cpuid: &Leaves) -> Option<[u8; 8]> {
    (cpuid.value(1, 0, Register::Ecx) & CPUID_1_ECX_VMX != 0).then_some((LOCKED | VMX_OUTSIDE_SMX).to_le_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cpu::leaves::Leaf;

    #[test]
    fn firmware_enables_and_locks_vmx_only_if_the_cpu_has_it() {
        let with_ecx = |ecx| content(&Leaves(vec![Leaf { ecx, ..Leaf::zero(1, 0) }]));
        assert_eq!(with_ecx(0x20), Some([5, 0, 0, 0, 0, 0, 0, 0]));
        assert_eq!(with_ecx(!0x20), None);
    }
}
