//! Hyper-V enlightenments for Windows: the CPUID leaves and synthetic MSRs that KVM emulates (Microsoft, "Hypervisor
//! Top Level Functional Specification"; Linux, `arch/x86/kvm/hyperv.c`).
//!
//! Without them Windows keeps time with RTC interrupts and causes a VM exit on every clock read, up to millions per
//! second. Windows expects the leaves at 0x4000_0000, where other guests find KVM's leaves. KVM's leaves then move up
//! by 0x100, where Linux also finds them.
//!
//! Like all CPUID, the enlightenments are fixed when the guest starts. [`missing_features`] lists those that another
//! host's KVM lacks.

use std::ops::RangeInclusive;

use kvm_bindings::{
    CpuId, KVM_CAP_HYPERV_SYNIC2, KVM_CAP_SYS_HYPERV_CPUID, KVM_EXIT_HYPERV_HCALL, KVM_EXIT_HYPERV_SYNIC,
    KVM_MAX_CPUID_ENTRIES, KVMIO, kvm_cpuid2, kvm_enable_cap, kvm_hyperv_exit,
};
use kvm_ioctls::{Kvm, VcpuFd};
use vmm_sys_util::ioctl::ioctl_with_mut_ptr;
use vmm_sys_util::ioctl_iowr_nr;

use super::features::Feature;
use super::leaves::{HYPERV_PSEUDO_LEAF_BASE, Leaf, Leaves, Register};
use super::msr;
use crate::machine::kvm::{KvmError, ioctl_failed};
use crate::machine::layout::AddressRange;

use Register::{Eax, Edx};

const HYPERV_MAJOR_VERSION: u32 = 10;
const LEAF_NUMBER_MASK: u32 = 0xff;
const PAGE_OFFSET_MASK: u64 = 0xfff;
const GUEST_OS_ID_MSR: u32 = 0x4000_0000;
const VP_INDEX_MSR: u32 = 0x4000_0002;
const VP_RUNTIME_MSR: u32 = 0x4000_0010;
const VP_ASSIST_PAGE_MSR: u32 = 0x4000_0073;
const SYNIC_CONTROL_MSRS: RangeInclusive<u32> = 0x4000_0080..=0x4000_0083;
const SINT_MSRS: RangeInclusive<u32> = 0x4000_0090..=0x4000_009f;
const CRASH_P0_MSR: u32 = 0x4000_0100;
const REENLIGHTENMENT_MSRS: RangeInclusive<u32> = 0x4000_0106..=0x4000_0108;

const HYPERV_BUILD_NUMBER: u32 = 14393;

ioctl_iowr_nr!(KVM_GET_SUPPORTED_HV_CPUID, KVMIO, 0xc1, kvm_cpuid2);

/// The highest leaf of the "Hv#1" interface. Absent leaves up to this one read as zero.
const LAST_LEAF: u32 = 0x4000_000a;
const VENDOR_LEAF: u32 = 0x4000_0000;
const INTERFACE_LEAF: u32 = 0x4000_0001;
const VERSION_LEAF: u32 = 0x4000_0002;
const FEATURES_LEAF: u32 = 0x4000_0003;
/// Implementation recommendations for the guest.
const RECOMMENDATIONS_LEAF: u32 = 0x4000_0004;
/// Offset of KVM's leaves in a guest with Hyper-V enlightenments.
const KVM_LEAF_OFFSET: u32 = 0x100;

const HV1_SIGNATURE: u32 = u32::from_le_bytes(*b"Hv#1");
/// Number of spinlock retries before the guest notifies the hypervisor.
const SPINLOCK_RETRIES: u32 = 0xfff;

const SYNIC: Feature = ("hv_synic", FEATURES_LEAF, Eax, 2);
const SYNTHETIC_TIMERS: Feature = ("hv_synthetic_timers", FEATURES_LEAF, Eax, 3);
/// Synthetic timers that raise an APIC vector instead of sending a SynIC message. Hyper-V in a guest uses only these.
const DIRECT_TIMERS: Feature = ("hv_direct_synthetic_timers", FEATURES_LEAF, Edx, 19);
/// Advises against AutoEOI, for which KVM must disable APIC virtualization. Every KVM can run a guest that follows this
/// advice, so a migration target need not report it.
const DEPRECATE_AUTO_EOI: Feature = ("hv_deprecate_auto_eoi", RECOMMENDATIONS_LEAF, Eax, 9);
const CRASH: Feature = ("hv_crash", FEATURES_LEAF, Edx, 10);

/// The enlightenments exposed to a guest, where the host supports them. Windows uses the reference TSC page, which
/// gives it the time without a VM exit, only if the counters, timers and MSRs listed before it are present.
const ENLIGHTENMENTS: &[Feature] = &[
    ("hv_runtime", FEATURES_LEAF, Eax, 0),
    ("hv_reference_counter", FEATURES_LEAF, Eax, 1),
    SYNIC,
    SYNTHETIC_TIMERS,
    ("hv_apic", FEATURES_LEAF, Eax, 4),
    ("hv_hypercalls", FEATURES_LEAF, Eax, 5),
    ("hv_vp_index", FEATURES_LEAF, Eax, 6),
    ("hv_reference_tsc", FEATURES_LEAF, Eax, 9),
    ("hv_frequencies", FEATURES_LEAF, Eax, 11),
    ("hv_frequency_registers", FEATURES_LEAF, Edx, 8),
    CRASH,
    ("hv_tlb_flush", RECOMMENDATIONS_LEAF, Eax, 2),
    // A vCPU that is descheduled for a while is not treated as a fault.
    ("hv_relaxed_timing", RECOMMENDATIONS_LEAF, Eax, 5),
    ("hv_cluster_ipi", RECOMMENDATIONS_LEAF, Eax, 10),
    // Extends both hypercalls to more than 64 vCPUs.
    ("hv_processor_sets", RECOMMENDATIONS_LEAF, Eax, 11),
];

/// Returns the Hyper-V leaves that this host's KVM supports, relocated to a private leaf range. Empty before Linux 5.11
/// or without CONFIG_KVM_HYPERV.
pub fn supported(kvm: &Kvm) -> Result<Vec<Leaf>, KvmError> {
    if kvm.check_extension_raw(KVM_CAP_SYS_HYPERV_CPUID.into()) <= 0 {
        return Ok(Vec::new());
    }
    let mut cpuid =
        CpuId::new(KVM_MAX_CPUID_ENTRIES).map_err(|_| KvmError::Missing("a buffer for the Hyper-V CPUID leaves"))?;
    // SAFETY: the ioctl writes at most as many entries as the struct's header declares.
    if unsafe { ioctl_with_mut_ptr(kvm, KVM_GET_SUPPORTED_HV_CPUID(), cpuid.as_mut_fam_struct_ptr()) } != 0 {
        // Not fatal: most guests need no enlightenments.
        tracing::warn!(error = %kvm_ioctls::Error::last(), "cannot query the Hyper-V features that KVM supports");
        return Ok(Vec::new());
    }
    let leaves = Leaves::from(&cpuid).0.into_iter().filter(|leaf| leaf.function <= LAST_LEAF);
    Ok(leaves
        .map(|leaf| Leaf { function: HYPERV_PSEUDO_LEAF_BASE | leaf.function & LEAF_NUMBER_MASK, ..leaf })
        .collect())
}

fn is_supported(supported: &Leaves, (_, function, register, bit): &Feature) -> bool {
    supported.value(HYPERV_PSEUDO_LEAF_BASE | function & LEAF_NUMBER_MASK, 0, *register) >> bit & 1 == 1
}

fn advertises(guest_cpuid: &Leaves, (_, function, register, bit): &Feature) -> bool {
    is_exposed(guest_cpuid) && guest_cpuid.value(*function, 0, *register) >> bit & 1 == 1
}

/// Whether this guest CPUID advertises Hyper-V.
pub fn is_exposed(guest_cpuid: &Leaves) -> bool {
    guest_cpuid.value(INTERFACE_LEAF, 0, Eax) == HV1_SIGNATURE
}

/// Adds the enlightenments that KVM supports to a guest's CPUID. Returns it unchanged if there are none.
pub fn expose(guest_cpuid: Leaves, supported: &Leaves) -> Leaves {
    let features: Vec<&Feature> = ENLIGHTENMENTS.iter().filter(|feature| is_supported(supported, feature)).collect();
    if features.is_empty() {
        return guest_cpuid;
    }
    let mut leaves = guest_cpuid;
    for leaf in leaves.0.iter_mut().filter(|leaf| (VENDOR_LEAF..VENDOR_LEAF + KVM_LEAF_OFFSET).contains(&leaf.function))
    {
        if leaf.function == VENDOR_LEAF {
            // The highest KVM leaf, which holds its features.
            leaf.eax = INTERFACE_LEAF + KVM_LEAF_OFFSET;
        }
        leaf.function += KVM_LEAF_OFFSET;
    }
    let dword = |text: &[u8; 4]| u32::from_le_bytes(*text);
    *leaves.entry(VENDOR_LEAF, 0) = Leaf {
        eax: LAST_LEAF,
        ebx: dword(b"Linu"),
        ecx: dword(b"x KV"),
        edx: dword(b"M Hv"),
        ..Leaf::zero(VENDOR_LEAF, 0)
    };
    leaves.entry(INTERFACE_LEAF, 0).eax = HV1_SIGNATURE;
    // 10.0.14393: Windows Server 2016, whose interface KVM implements.
    *leaves.entry(VERSION_LEAF, 0) =
        Leaf { eax: HYPERV_BUILD_NUMBER, ebx: HYPERV_MAJOR_VERSION << 16, ..Leaf::zero(VERSION_LEAF, 0) };
    for (_, function, register, bit) in features {
        *register.get_mut(leaves.entry(*function, 0)) |= 1 << bit;
    }
    leaves.entry(RECOMMENDATIONS_LEAF, 0).ebx = SPINLOCK_RETRIES;
    leaves
}

/// Adds the enlightenments for a guest that runs Hyper-V itself, where KVM supports them, to the result of [`expose`].
pub(crate) fn expose_for_nesting(guest_cpuid: &mut Leaves, supported: &Leaves) {
    for (feature, prerequisite) in [(DIRECT_TIMERS, SYNTHETIC_TIMERS), (DEPRECATE_AUTO_EOI, SYNIC)] {
        if is_supported(supported, &feature) && advertises(guest_cpuid, &prerequisite) {
            let (_, function, register, bit) = feature;
            *register.get_mut(guest_cpuid.entry(function, 0)) |= 1 << bit;
        }
    }
}

/// Advertises dynamic partitioning, without which Windows does not start an added vCPU. It needs nothing from KVM.
pub(crate) fn expose_vcpu_hotplug(guest_cpuid: &mut Leaves) {
    const CPU_DYNAMIC_PARTITIONING: u32 = 1 << 3;
    if is_exposed(guest_cpuid) {
        guest_cpuid.entry(FEATURES_LEAF, 0).edx |= CPU_DYNAMIC_PARTITIONING;
    }
}

/// Removes the Hyper-V leaves from a guest's CPUID and moves KVM's leaves back to their default base.
pub fn strip_leaves(guest_cpuid: &Leaves) -> Leaves {
    if !is_exposed(guest_cpuid) {
        return guest_cpuid.clone();
    }
    let non_hyperv_leaves =
        guest_cpuid.0.iter().filter(|leaf| !(VENDOR_LEAF..VENDOR_LEAF + KVM_LEAF_OFFSET).contains(&leaf.function));
    let restore_kvm_leaf = |leaf: &Leaf| match leaf.function.wrapping_sub(KVM_LEAF_OFFSET) {
        VENDOR_LEAF => Leaf { function: VENDOR_LEAF, eax: INTERFACE_LEAF, ..*leaf },
        function if (VENDOR_LEAF..VENDOR_LEAF + KVM_LEAF_OFFSET).contains(&function) => Leaf { function, ..*leaf },
        _ => *leaf,
    };
    Leaves(non_hyperv_leaves.map(restore_kvm_leaf).collect())
}

/// Names the guest's enlightenments that this host's KVM does not support.
pub fn missing_features(guest_cpuid: &Leaves, supported: &Leaves) -> Vec<&'static str> {
    ENLIGHTENMENTS
        .iter()
        .chain([&DIRECT_TIMERS])
        .filter(|feature| advertises(guest_cpuid, feature) && !is_supported(supported, feature))
        .map(|(name, ..)| *name)
        .collect()
}

/// The MSR through which the guest kernel reports a crash. The "crash notify" bit advertises support for that.
const CRASH_CONTROL: u32 = 0x4000_0105;
const CRASH_NOTIFY: u64 = 1 << 63;

/// Enables the advertised features that KVM leaves off by default.
pub fn enable(vcpu: &VcpuFd, guest_cpuid: &Leaves) -> Result<(), KvmError> {
    if advertises(guest_cpuid, &SYNIC) {
        let synic = kvm_enable_cap { cap: KVM_CAP_HYPERV_SYNIC2, ..Default::default() };
        vcpu.enable_cap(&synic).map_err(ioctl_failed("enable the Hyper-V SynIC"))?;
    }
    if advertises(guest_cpuid, &CRASH) {
        msr::set(vcpu, CRASH_CONTROL, CRASH_NOTIFY)?;
    }
    Ok(())
}

/// The MSRs that hold guest state. The others are values computed by KVM, or commands that a restore would execute
/// again: EOI, IPI, reset.
const STATE_MSRS: [RangeInclusive<u32>; 9] = [
    // Guest OS ID, hypercall page, VP index.
    GUEST_OS_ID_MSR..=VP_INDEX_MSR,
    // VP runtime.
    VP_RUNTIME_MSR..=VP_RUNTIME_MSR,
    REFERENCE_TSC..=REFERENCE_TSC,
    // VP assist page, used for EOI.
    VP_ASSIST_PAGE_MSR..=VP_ASSIST_PAGE_MSR,
    // SynIC: its pages and its sixteen interrupt sources.
    SYNIC_CONTROL_MSRS,
    SINT_MSRS,
    TIMER_MSRS,
    // Crash parameters and control.
    CRASH_P0_MSR..=CRASH_CONTROL,
    // Reenlightenment notifications after a migration.
    REENLIGHTENMENT_MSRS,
];

/// The reference TSC page, from which a guest reads the time.
const REFERENCE_TSC: u32 = 0x4000_0021;
/// Four synthetic timers, each with a configuration MSR followed by a count MSR.
const TIMER_MSRS: RangeInclusive<u32> = 0x4000_00b0..=0x4000_00b7;
/// The whole Hyper-V MSR range.
pub const MSR_RANGE: RangeInclusive<u32> = 0x4000_0000..=0x4000_01ff;

/// All state MSRs. KVM's own list has only one entry for all interrupt sources and one for all timers.
pub fn state_msrs() -> impl Iterator<Item = u32> {
    STATE_MSRS.into_iter().flatten()
}

pub fn is_state_msr(register: u32) -> bool {
    STATE_MSRS.iter().any(|registers| registers.contains(&register))
}

/// Whether the MSR depends on the guest's clock, which must be restored first.
pub fn depends_on_clock(register: u32) -> bool {
    register == REFERENCE_TSC || TIMER_MSRS.contains(&register)
}

/// Sort key for restoring MSRs. A timer's count precedes its configuration, because older KVM versions treat a new
/// count as a guest write and start the timer.
pub fn restore_order(register: u32) -> u32 {
    if TIMER_MSRS.contains(&register) { register ^ 1 } else { register }
}

/// HV_STATUS_INVALID_HYPERCALL_CODE.
const INVALID_HYPERCALL_CODE: u64 = 2;

/// Whether the guest has enabled a SynIC message or event page inside `memory`.
pub fn has_synic_page_in(exit: &kvm_hyperv_exit, memory: AddressRange) -> bool {
    const ENABLED: u64 = 1;
    if exit.type_ != KVM_EXIT_HYPERV_SYNIC {
        return false;
    }
    // SAFETY: `type_` was checked above, so `synic` is the active union member.
    let synic = unsafe { exit.u.synic };
    let is_inside =
        |page: u64| page & ENABLED != 0 && (memory.base..memory.end()).contains(&(page & !PAGE_OFFSET_MASK));
    is_inside(synic.msg_page) || is_inside(synic.evt_page)
}

/// Handles a Hyper-V exit. The hypercalls that KVM forwards are messages to devices that guests do not have, so they
/// fail. SynIC exits are only notifications.
pub fn reject_hypercall(exit: &mut kvm_hyperv_exit) {
    if exit.type_ == KVM_EXIT_HYPERV_HCALL {
        exit.u.hcall.result = INVALID_HYPERCALL_CODE;
    }
}
