//! The feature bits of the named CPU models, by level, version and vendor.

use vmm_control::CpuModel;

use super::leaves::Register::{self, Eax, Ebx, Ecx, Edx};
use super::leaves::{ARCH_CAPABILITIES, Leaves};
use super::model::CpuVendor;

pub(super) const EXTENDED_STATE: u32 = 0xd;
pub(super) const KVM_FEATURES: u32 = 0x4000_0001;
pub(super) const SIZES: u32 = 0x8000_0008;

/// A CPUID bit and its name as shown in Linux's /proc/cpuinfo.
pub(super) type Feature = (&'static str, u32, Register, u8);

/// Features that operating systems assume on a 64-bit PC, and the KVM paravirtual features of Linux 5.10. Later ones
/// are omitted because a guest may migrate to an older kernel. VME is omitted because only 16-bit code on 32-bit
/// systems uses it.
const BASE: &[Feature] = &[
    ("fpu", 0x1, Edx, 0),
    ("de", 0x1, Edx, 2),
    ("pse", 0x1, Edx, 3),
    ("tsc", 0x1, Edx, 4),
    ("msr", 0x1, Edx, 5),
    ("pae", 0x1, Edx, 6),
    ("mce", 0x1, Edx, 7),
    ("cx8", 0x1, Edx, 8),
    ("apic", 0x1, Edx, 9),
    ("sep", 0x1, Edx, 11),
    ("mtrr", 0x1, Edx, 12),
    ("pge", 0x1, Edx, 13),
    ("mca", 0x1, Edx, 14),
    ("cmov", 0x1, Edx, 15),
    ("pat", 0x1, Edx, 16),
    ("pse36", 0x1, Edx, 17),
    ("clflush", 0x1, Edx, 19),
    ("mmx", 0x1, Edx, 23),
    ("fxsr", 0x1, Edx, 24),
    ("sse", 0x1, Edx, 25),
    ("sse2", 0x1, Edx, 26),
    ("x2apic", 0x1, Ecx, 21),
    ("tsc_deadline_timer", 0x1, Ecx, 24),
    // The local APIC timer keeps running while the CPU is idle, as KVM's does.
    ("arat", 0x6, Eax, 2),
    ("syscall", 0x8000_0001, Edx, 11),
    ("nx", 0x8000_0001, Edx, 20),
    ("lm", 0x8000_0001, Edx, 29),
    ("kvm_clock", KVM_FEATURES, Eax, 0),
    ("kvm_nop_io_delay", KVM_FEATURES, Eax, 1),
    ("kvm_clock_2", KVM_FEATURES, Eax, 3),
    ("kvm_async_page_faults", KVM_FEATURES, Eax, 4),
    ("kvm_steal_time", KVM_FEATURES, Eax, 5),
    ("kvm_pv_eoi", KVM_FEATURES, Eax, 6),
    ("kvm_pv_unhalt", KVM_FEATURES, Eax, 7),
    ("kvm_pv_tlb_flush", KVM_FEATURES, Eax, 9),
    ("kvm_async_page_fault_exits", KVM_FEATURES, Eax, 10),
    ("kvm_pv_send_ipi", KVM_FEATURES, Eax, 11),
    ("kvm_poll_control", KVM_FEATURES, Eax, 12),
    ("kvm_pv_sched_yield", KVM_FEATURES, Eax, 13),
    ("kvm_async_page_fault_interrupts", KVM_FEATURES, Eax, 14),
    ("kvm_clock_stable", KVM_FEATURES, Eax, 24),
];

const V2: &[Feature] = &[
    ("sse3", 0x1, Ecx, 0),
    ("ssse3", 0x1, Ecx, 9),
    ("cx16", 0x1, Ecx, 13),
    ("sse4_1", 0x1, Ecx, 19),
    ("sse4_2", 0x1, Ecx, 20),
    ("popcnt", 0x1, Ecx, 23),
    ("lahf_lm", 0x8000_0001, Ecx, 0),
];

const V3: &[Feature] = &[
    ("fma", 0x1, Ecx, 12),
    ("movbe", 0x1, Ecx, 22),
    // OSXSAVE is set by the guest.
    ("xsave", 0x1, Ecx, 26),
    ("avx", 0x1, Ecx, 28),
    ("f16c", 0x1, Ecx, 29),
    ("bmi1", 0x7, Ebx, 3),
    ("avx2", 0x7, Ebx, 5),
    ("bmi2", 0x7, Ebx, 8),
    ("abm", 0x8000_0001, Ecx, 5),
    ("x87 state", 0xd, Eax, 0),
    ("sse state", 0xd, Eax, 1),
    ("avx state", 0xd, Eax, 2),
];

/// Features added to all models of at least this level and version.
struct Addition {
    level: u8,
    version: u8,
    /// `None` applies to all vendors.
    cpu_vendor: Option<CpuVendor>,
    features: &'static [Feature],
}

const fn since(level: u8, version: u8, cpu_vendor: Option<CpuVendor>, features: &'static [Feature]) -> Addition {
    Addition { level, version, cpu_vendor, features }
}

const ADDITIONS: &[Addition] = &[
    since(2, 1, None, BASE),
    since(2, 1, None, V2),
    since(3, 1, None, V3),
    // Crypto instructions and cheaper address space switches, which all CPUs of that era have, including emulated ones.
    since(2, 2, None, &[("pclmulqdq", 0x1, Ecx, 1), ("aes", 0x1, Ecx, 25)]),
    since(2, 2, Some(CpuVendor::Intel), &[("pcid", 0x1, Ecx, 17)]),
    since(3, 2, None, &[("fsgsbase", 0x7, Ebx, 0), ("smep", 0x7, Ebx, 7)]),
    since(3, 2, Some(CpuVendor::Intel), &[("invpcid", 0x7, Ebx, 10)]),
    // Speculation barriers from the microcode updates of 2018 and 2019.
    since(
        2,
        3,
        Some(CpuVendor::Intel),
        &[("md_clear", 0x7, Edx, 10), ("spec_ctrl", 0x7, Edx, 26), ("stibp", 0x7, Edx, 27), ("ssbd", 0x7, Edx, 31)],
    ),
    since(2, 3, Some(CpuVendor::Amd), &[("ibpb", SIZES, Ebx, 12), ("virt_ssbd", SIZES, Ebx, 25)]),
    // Cascade Lake and Zen 3: not affected by Meltdown, L1TF or MDS, and with branch predictors isolated in hardware.
    since(
        2,
        4,
        Some(CpuVendor::Intel),
        &[
            ("arch_capabilities", 0x7, Edx, 29),
            ("rdcl_no", ARCH_CAPABILITIES, Eax, 0),
            ("ibrs_all", ARCH_CAPABILITIES, Eax, 1),
            ("skip_l1dfl_vmentry", ARCH_CAPABILITIES, Eax, 3),
            ("mds_no", ARCH_CAPABILITIES, Eax, 5),
        ],
    ),
    since(
        2,
        4,
        Some(CpuVendor::Amd),
        &[
            ("pcid", 0x1, Ecx, 17),
            ("invpcid", 0x7, Ebx, 10),
            ("ibrs", SIZES, Ebx, 14),
            ("amd_stibp", SIZES, Ebx, 15),
            ("amd_ssbd", SIZES, Ebx, 24),
        ],
    ),
    since(3, 4, None, &[("smap", 0x7, Ebx, 20)]),
];

/// The features of a named model for this vendor.
pub(super) fn features(model: CpuModel, cpu_vendor: CpuVendor) -> impl Iterator<Item = &'static Feature> {
    let (level, version) = model.level().unwrap_or_default();
    let has = move |it: &&Addition| {
        it.level <= level && it.version <= version && it.cpu_vendor.is_none_or(|its| its == cpu_vendor)
    };
    ADDITIONS.iter().filter(has).flat_map(|addition| addition.features)
}

pub(super) fn offers(supported: &Leaves, (_, function, register, bit): &Feature) -> bool {
    supported.value(*function, 0, *register) >> bit & 1 == 1
}
