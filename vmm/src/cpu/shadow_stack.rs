//! Access to the guest's shadow stack pointer, which no MSR holds. KVM exposes it through `KVM_GET_ONE_REG` since Linux
//! 6.18; kvm-ioctls wraps that ioctl only for other architectures.

use std::io;

use kvm_bindings::{KVM_REG_GUEST_SSP, KVMIO, kvm_one_reg, kvm_x86_reg_kvm};
use kvm_ioctls::VcpuFd;
use vmm_sys_util::ioctl::ioctl_with_ref;
use vmm_sys_util::ioctl_iow_nr;

use super::leaves::{Leaves, Register};

ioctl_iow_nr!(KVM_GET_ONE_REG, KVMIO, 0xab, kvm_one_reg);
ioctl_iow_nr!(KVM_SET_ONE_REG, KVMIO, 0xac, kvm_one_reg);

const LEAF_EXTENDED_FEATURES: u32 = 0x7;
const ECX_CET_SS_BIT: u32 = 7;

/// Whether the guest's CPUID advertises shadow stacks (CET_SS).
pub fn is_exposed(guest_cpuid: &Leaves) -> bool {
    guest_cpuid.value(LEAF_EXTENDED_FEATURES, 0, Register::Ecx) >> ECX_CET_SS_BIT & 1 == 1
}

pub fn pointer(vcpu: &VcpuFd) -> io::Result<u64> {
    let mut value = 0u64;
    let register = kvm_one_reg { id: kvm_x86_reg_kvm(KVM_REG_GUEST_SSP), addr: &raw mut value as u64 };
    // SAFETY: the ioctl reads the struct and writes the size encoded in the id, eight bytes, to `addr`, which points to
    // a `u64`.
    if unsafe { ioctl_with_ref(vcpu, KVM_GET_ONE_REG(), &register) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(value)
}

pub fn set_pointer(vcpu: &VcpuFd, value: u64) -> io::Result<()> {
    let register = kvm_one_reg { id: kvm_x86_reg_kvm(KVM_REG_GUEST_SSP), addr: &raw const value as u64 };
    // SAFETY: the ioctl reads the struct and eight bytes at `addr`, which points to a `u64`.
    if unsafe { ioctl_with_ref(vcpu, KVM_SET_ONE_REG(), &register) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
