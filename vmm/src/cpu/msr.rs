//! Model-specific registers (MSRs): the initial values that a BIOS would set, which direct boot needs, and bulk access
//! for save and restore.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use kvm_bindings::{Msrs, kvm_msr_entry};
use kvm_ioctls::{Kvm, VcpuFd};

use super::hyperv;
use super::leaves::{Leaves, Register};
use crate::machine::kvm::{KvmError, ioctl_failed};

const VMX_CAPABILITY_MSRS: RangeInclusive<u32> = 0x480..=0x493;
const AMD_TSC_RATIO: u32 = 0xc000_0104;
const PERF_CAPABILITIES: u32 = 0x345;
const MTRR_PHYS_BASE_0: u32 = 0x200;
const CPUID_ARCH_CAPABILITIES: CpuidBit = (0x7, Register::Edx, 29);
const CPUID_VMX: CpuidBit = (0x1, Register::Ecx, 5);
const CPUID_SVM: CpuidBit = (0x8000_0001, Register::Ecx, 2);

pub const ARCH_CAPABILITIES: u32 = 0x10a;
const IA32_MISC_ENABLE: u32 = 0x1a0;
const MISC_ENABLE_FAST_STRINGS: u64 = 1;
const MTRR_DEFAULT_TYPE: u32 = 0x2ff;
/// MTRRs on, all memory write-back. Linux uses PAT only when MTRRs are on.
const MTRR_ENABLED_WRITE_BACK: u64 = 1 << 11 | 6;

/// KVM accepts fewer than 256 MSRs per call.
const MSRS_PER_CALL: usize = 128;
/// KVM's paravirtual MSRs: clock, asynchronous page faults, steal time and others. KVM's list has not always been
/// complete, so each is probed.
const KVM_PV_MSRS: RangeInclusive<u32> = 0x4b56_4d00..=0x4b56_4dff;
/// The guest's MTRRs. KVM supports them but does not list them.
const MTRRS: [u32; 28] = {
    let mut mtrrs = [MTRR_DEFAULT_TYPE; 28];
    let fixed = [0x250, 0x258, 0x259, 0x268, 0x269, 0x26a, 0x26b, 0x26c, 0x26d, 0x26e, 0x26f];
    let mut at = 0;
    while at < fixed.len() {
        mtrrs[at + 1] = fixed[at];
        at += 1;
    }
    let mut variable = 0;
    while variable < 16 {
        mtrrs[12 + variable as usize] = MTRR_PHYS_BASE_0 + variable;
        variable += 1;
    }
    mtrrs
};

#[derive(Debug, thiserror::Error)]
pub enum MsrError {
    #[error(transparent)]
    Kvm(#[from] KvmError),
    #[error("KVM rejected value {value:#x} for MSR {index:#x}")]
    Rejected { index: u32, value: u64 },
}

/// Sets the MSRs that firmware would set before starting a kernel.
pub fn set_firmware_defaults(vcpu: &VcpuFd) -> Result<(), KvmError> {
    set(vcpu, MTRR_DEFAULT_TYPE, MTRR_ENABLED_WRITE_BACK)?;
    enable_fast_strings(vcpu)
}

/// Sets the MSRs of a new vCPU, at power-on and after each reset. `cpuid` is the guest's CPUID.
pub(crate) fn initialize(vcpu: &VcpuFd, cpuid: &Leaves, is_direct_boot: bool) -> Result<(), KvmError> {
    set_capabilities(vcpu, cpuid)?;
    if is_direct_boot {
        return set_firmware_defaults(vcpu);
    }
    // Firmware programs the MTRRs itself, but neither SeaBIOS nor OVMF enables fast strings.
    enable_fast_strings(vcpu)
}

/// KVM resets IA32_MISC_ENABLE with fast strings off. On an Intel CPU Linux then clears ERMS but keeps FSRM, and with
/// that combination the `memmove` of Linux 6.1 loses its length check and crashes at boot. QEMU writes the same value.
fn enable_fast_strings(vcpu: &VcpuFd) -> Result<(), KvmError> {
    set(vcpu, IA32_MISC_ENABLE, MISC_ENABLE_FAST_STRINGS)
}

/// Sets IA32_ARCH_CAPABILITIES from the guest's CPUID. KVM defaults to the host's value, which exceeds what a named
/// model guarantees.
pub fn set_capabilities(vcpu: &VcpuFd, guest_cpuid: &Leaves) -> Result<(), KvmError> {
    match is_exposed(ARCH_CAPABILITIES, guest_cpuid) {
        true => set(vcpu, ARCH_CAPABILITIES, guest_cpuid.arch_capabilities()),
        false => Ok(()),
    }
}

/// Sets one MSR, skipping it if this CPU lacks it.
pub(crate) fn set(vcpu: &VcpuFd, index: u32, data: u64) -> Result<(), KvmError> {
    let entry = kvm_msr_entry { index, data, ..Default::default() };
    if vcpu.set_msrs(&to_msrs(&[entry])?).map_err(ioctl_failed("set an MSR"))? == 0 {
        tracing::debug!(index = format!("{index:#x}"), "skipping an MSR that KVM does not support");
    }
    Ok(())
}

/// The host's IA32_ARCH_CAPABILITIES, limited to the bits that KVM exposes to guests.
pub fn host_arch_capabilities(kvm: &Kvm) -> Result<Option<u64>, KvmError> {
    let mut msrs = to_msrs(&[kvm_msr_entry { index: ARCH_CAPABILITIES, ..Default::default() }])?;
    // A KVM that lacks this MSR fails the call or reads zero entries.
    Ok(match kvm.get_msrs(&mut msrs) {
        Ok(1) => Some(msrs.as_slice()[0].data),
        Ok(_) | Err(_) => None,
    })
}

fn to_msrs(entries: &[kvm_msr_entry]) -> Result<Msrs, KvmError> {
    Msrs::from_entries(entries).map_err(|_| KvmError::Missing("MSR lists"))
}

/// A CPUID bit in a leaf without subleaves.
type CpuidBit = (u32, Register, u8);

/// MSRs that KVM lists but that are guest state only if the guest has the feature. Otherwise they hold host-specific
/// values, which another host's KVM rejects. `None` means that the feature is never exposed.
const FEATURE_GATED_MSRS: &[(RangeInclusive<u32>, Option<CpuidBit>)] = &[
    (ARCH_CAPABILITIES..=ARCH_CAPABILITIES, Some(CPUID_ARCH_CAPABILITIES)),
    // VMX capabilities, and the SVM TSC ratio.
    (VMX_CAPABILITY_MSRS, Some(CPUID_VMX)),
    (AMD_TSC_RATIO..=AMD_TSC_RATIO, Some(CPUID_SVM)),
    // IA32_PERF_CAPABILITIES. The guest has no PMU (`cpuid`) and can never write it.
    (PERF_CAPABILITIES..=PERF_CAPABILITIES, None),
];

/// A software KVM keeps this MSR without listing it.
const TSC_AUX: u32 = 0xc000_0103;

/// Whether an MSR is part of the state of a guest with this CPUID.
pub fn is_exposed(index: u32, guest_cpuid: &Leaves) -> bool {
    if hyperv::MSR_RANGE.contains(&index) {
        return hyperv::is_exposed(guest_cpuid) && hyperv::is_state_msr(index);
    }
    let gate = FEATURE_GATED_MSRS.iter().find(|(indices, _)| indices.contains(&index));
    gate.is_none_or(|(_, feature)| {
        feature.is_some_and(|(function, register, bit)| guest_cpuid.value(function, 0, register) >> bit & 1 == 1)
    })
}

/// The MSRs that can hold guest state on this KVM: all that it lists, so that those of newer versions are included, and
/// the known unlisted ones.
pub fn indices_to_save(kvm: &Kvm) -> Result<Vec<u32>, KvmError> {
    let listed = kvm.get_msr_index_list().map_err(ioctl_failed("list MSRs"))?;
    let unlisted = KVM_PV_MSRS.chain(MTRRS).chain([TSC_AUX]).chain(hyperv::state_msrs());
    let mut indices: Vec<u32> = listed.as_slice().iter().copied().chain(unlisted).collect();
    indices.sort_unstable();
    indices.dedup();
    Ok(indices)
}

/// Reads the MSRs in `wanted` that the vCPU has, keyed by index.
pub fn read(vcpu: &VcpuFd, indices: &[u32]) -> Result<BTreeMap<u32, u64>, MsrError> {
    let mut values = BTreeMap::new();
    let mut remaining = indices;
    while !remaining.is_empty() {
        let chunk = &remaining[..remaining.len().min(MSRS_PER_CALL)];
        let entries: Vec<_> = chunk.iter().map(|index| kvm_msr_entry { index: *index, ..Default::default() }).collect();
        let mut msrs = to_msrs(&entries)?;
        let count = vcpu.get_msrs(&mut msrs).map_err(ioctl_failed("read MSRs"))?.min(chunk.len());
        values.extend(msrs.as_slice()[..count].iter().map(|entry| (entry.index, entry.data)));
        // KVM stops at the first that the vCPU does not have.
        let skipped = usize::from(count < chunk.len());
        remaining = &remaining[count + skipped..];
    }
    Ok(values)
}

/// Writes MSRs in the given order. A rejected write is an error unless the MSR already has that value.
pub fn write(vcpu: &VcpuFd, entries: &[kvm_msr_entry]) -> Result<(), MsrError> {
    let mut remaining = entries;
    while !remaining.is_empty() {
        let chunk = &remaining[..remaining.len().min(MSRS_PER_CALL)];
        let count = vcpu.set_msrs(&to_msrs(chunk)?).map_err(ioctl_failed("set MSRs"))?.min(chunk.len());
        remaining = &remaining[count..];
        if count < chunk.len() {
            let kvm_msr_entry { index, data: value, .. } = chunk[count];
            // Read-only MSRs can be read back; an MSR that the vCPU lacks counts as 0.
            let current = read(vcpu, &[index])?.get(&index).copied();
            if current.unwrap_or(0) != value {
                return Err(MsrError::Rejected { index, value });
            }
            remaining = &remaining[1..];
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_strings_are_enabled_for_every_boot_type_with_kvm() {
        /// The reset value in kvm_intel and kvm_amd. A software KVM may start with fast strings on, so the test sets it.
        const KVM_RESET_VALUE: u64 = 0x1800;
        for is_direct_boot in [true, false] {
            let vm = crate::machine::kvm::open().unwrap().create_vm().unwrap();
            let vcpu = vm.create_vcpu(0).unwrap();
            let misc_enable = || read(&vcpu, &[0x1a0]).unwrap()[&0x1a0];
            set(&vcpu, 0x1a0, KVM_RESET_VALUE).unwrap();
            assert_eq!(misc_enable() & 1, 0);
            initialize(&vcpu, &Leaves::default(), is_direct_boot).unwrap();
            assert_eq!(misc_enable() & 1, 1, "direct boot: {is_direct_boot}");
        }
    }

    #[test]
    fn mtrr_list_has_no_duplicates() {
        let mut mtrrs = MTRRS.to_vec();
        mtrrs.sort_unstable();
        mtrrs.dedup();
        assert_eq!(mtrrs.len(), 28);
        assert!(mtrrs.contains(&0x20f) && mtrrs.contains(&0x26f) && mtrrs.contains(&MTRR_DEFAULT_TYPE));
    }

    #[test]
    fn gated_msr_is_saved_only_with_its_feature() {
        let mut guest_cpuid = Leaves::default();
        let all = |guest_cpuid: &Leaves| [0x10a, 0x480, 0xc000_0104].map(|index| is_exposed(index, guest_cpuid));
        assert_eq!(all(&guest_cpuid), [false; 3]);
        guest_cpuid.entry(0x7, 0).edx = 1 << 29;
        guest_cpuid.entry(0x1, 0).ecx = 1 << 5;
        guest_cpuid.entry(0x8000_0001, 0).ecx = 1 << 2;
        assert_eq!(all(&guest_cpuid), [true; 3]);
        assert!(!is_exposed(0x345, &guest_cpuid) && !is_exposed(0x4000_0002, &guest_cpuid));
    }

    #[test]
    fn writable_msrs_are_saved_regardless_of_cpuid() {
        let nothing = Leaves::default();
        // AMD's performance counters exist in every guest. The others: TSC, SYSCALL, shadow stacks, speculation
        // control, KVM's MSRs.
        let counters = (0xc001_0000..=0xc001_0007).chain(0xc001_0200..=0xc001_020b).chain(0xc000_0300..=0xc000_0302);
        let others = [0x10, 0xc000_0081, 0x6a0, 0x6a2, 0x6a7, 0x48, 0xc001_011f, 0xc001_0117, 0x140];
        for index in counters.chain(others).chain(MTRRS).chain(KVM_PV_MSRS) {
            assert!(is_exposed(index, &nothing), "{index:#x}");
        }
    }
}
