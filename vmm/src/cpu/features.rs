//! The feature bits of the named CPU models, by level, version and vendor.

use vmm_control::CpuModel;

use super::leaves::Register::{self, Eax, Ebx, Ecx, Edx};
use super::leaves::{ARCH_CAPABILITIES, Leaves};
use super::model::CpuVendor;

const LEAF_FEATURES: u32 = 0x1;
const LEAF_EXTENDED_FEATURES: u32 = 0x7;
const LEAF_POWER: u32 = 0x6;
const LEAF_AMD_FEATURES: u32 = 0x8000_0001;

pub(super) const EXTENDED_STATE: u32 = 0xd;
/// Stands for subleaf 1 of [`EXTENDED_STATE`] in a [`Feature`]. All other features are in subleaf 0.
const XSAVE_INSTRUCTIONS: u32 = 0x1_000d;
pub(super) const KVM_FEATURES: u32 = 0x4000_0001;
pub(super) const LEAF_ADDRESS_SIZES: u32 = 0x8000_0008;

/// A CPUID bit and its name as shown in Linux's /proc/cpuinfo.
pub(super) type Feature = (&'static str, u32, Register, u8);

/// Features that operating systems assume on a 64-bit PC, and the KVM paravirtual features of Linux 5.10. Later ones
/// are omitted because a guest may migrate to an older kernel. VME is omitted because only 16-bit code on 32-bit
/// systems uses it.
const BASE: &[Feature] = &[
    ("fpu", LEAF_FEATURES, Edx, 0),
    ("de", LEAF_FEATURES, Edx, 2),
    ("pse", LEAF_FEATURES, Edx, 3),
    ("tsc", LEAF_FEATURES, Edx, 4),
    ("msr", LEAF_FEATURES, Edx, 5),
    ("pae", LEAF_FEATURES, Edx, 6),
    ("mce", LEAF_FEATURES, Edx, 7),
    ("cx8", LEAF_FEATURES, Edx, 8),
    ("apic", LEAF_FEATURES, Edx, 9),
    ("sep", LEAF_FEATURES, Edx, 11),
    ("mtrr", LEAF_FEATURES, Edx, 12),
    ("pge", LEAF_FEATURES, Edx, 13),
    ("mca", LEAF_FEATURES, Edx, 14),
    ("cmov", LEAF_FEATURES, Edx, 15),
    ("pat", LEAF_FEATURES, Edx, 16),
    ("pse36", LEAF_FEATURES, Edx, 17),
    ("clflush", LEAF_FEATURES, Edx, 19),
    ("mmx", LEAF_FEATURES, Edx, 23),
    ("fxsr", LEAF_FEATURES, Edx, 24),
    ("sse", LEAF_FEATURES, Edx, 25),
    ("sse2", LEAF_FEATURES, Edx, 26),
    ("x2apic", LEAF_FEATURES, Ecx, 21),
    ("tsc_deadline_timer", LEAF_FEATURES, Ecx, 24),
    // The local APIC timer keeps running while the CPU is idle, as KVM's does.
    ("arat", LEAF_POWER, Eax, 2),
    ("syscall", LEAF_AMD_FEATURES, Edx, 11),
    ("nx", LEAF_AMD_FEATURES, Edx, 20),
    ("lm", LEAF_AMD_FEATURES, Edx, 29),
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
    ("sse3", LEAF_FEATURES, Ecx, 0),
    ("ssse3", LEAF_FEATURES, Ecx, 9),
    ("cx16", LEAF_FEATURES, Ecx, 13),
    ("sse4_1", LEAF_FEATURES, Ecx, 19),
    ("sse4_2", LEAF_FEATURES, Ecx, 20),
    ("popcnt", LEAF_FEATURES, Ecx, 23),
    ("lahf_lm", LEAF_AMD_FEATURES, Ecx, 0),
];

const V3: &[Feature] = &[
    ("fma", LEAF_FEATURES, Ecx, 12),
    ("movbe", LEAF_FEATURES, Ecx, 22),
    // OSXSAVE is set by the guest.
    ("xsave", LEAF_FEATURES, Ecx, 26),
    ("avx", LEAF_FEATURES, Ecx, 28),
    ("f16c", LEAF_FEATURES, Ecx, 29),
    ("bmi1", LEAF_EXTENDED_FEATURES, Ebx, 3),
    ("avx2", LEAF_EXTENDED_FEATURES, Ebx, 5),
    ("bmi2", LEAF_EXTENDED_FEATURES, Ebx, 8),
    ("abm", LEAF_AMD_FEATURES, Ecx, 5),
    ("x87 state", EXTENDED_STATE, Eax, 0),
    ("sse state", EXTENDED_STATE, Eax, 1),
    ("avx state", EXTENDED_STATE, Eax, 2),
];

const V4: &[Feature] = &[
    ("avx512f", LEAF_EXTENDED_FEATURES, Ebx, 16),
    ("avx512dq", LEAF_EXTENDED_FEATURES, Ebx, 17),
    ("avx512cd", LEAF_EXTENDED_FEATURES, Ebx, 28),
    ("avx512bw", LEAF_EXTENDED_FEATURES, Ebx, 30),
    ("avx512vl", LEAF_EXTENDED_FEATURES, Ebx, 31),
    ("opmask state", EXTENDED_STATE, Eax, 5),
    ("zmm_hi256 state", EXTENDED_STATE, Eax, 6),
    ("hi16_zmm state", EXTENDED_STATE, Eax, 7),
];

/// Features of Skylake servers and Zen 1 that Haswell lacks, or that QEMU does not assume for it (1 GiB pages).
const AFTER_HASWELL: &[Feature] = &[
    ("adx", LEAF_EXTENDED_FEATURES, Ebx, 19),
    ("smap", LEAF_EXTENDED_FEATURES, Ebx, 20),
    ("3dnowprefetch", LEAF_AMD_FEATURES, Ecx, 8),
    ("pdpe1gb", LEAF_AMD_FEATURES, Edx, 26),
];
const ERMS: Feature = ("erms", LEAF_EXTENDED_FEATURES, Ebx, 9);
const SHA: Feature = ("sha_ni", LEAF_EXTENDED_FEATURES, Ebx, 29);

/// Features added to all models of at least this level and version, except that version 5 lacks those of version 4.
struct ModelFeatureSet {
    level: u8,
    revision: u8,
    /// `None` applies to all vendors.
    cpu_vendor: Option<CpuVendor>,
    features: &'static [Feature],
}

const fn added_in(
    level: u8,
    revision: u8,
    cpu_vendor: Option<CpuVendor>,
    features: &'static [Feature],
) -> ModelFeatureSet {
    ModelFeatureSet { level, revision, cpu_vendor, features }
}

const MODEL_FEATURE_SETS: &[ModelFeatureSet] = &[
    added_in(2, 1, None, BASE),
    added_in(2, 1, None, V2),
    added_in(3, 1, None, V3),
    // Crypto instructions and cheaper address space switches, which all CPUs of that era have, including emulated ones.
    added_in(2, 2, None, &[("pclmulqdq", LEAF_FEATURES, Ecx, 1), ("aes", LEAF_FEATURES, Ecx, 25)]),
    added_in(2, 2, Some(CpuVendor::Intel), &[("pcid", LEAF_FEATURES, Ecx, 17)]),
    added_in(3, 2, None, &[("fsgsbase", LEAF_EXTENDED_FEATURES, Ebx, 0), ("smep", LEAF_EXTENDED_FEATURES, Ebx, 7)]),
    added_in(3, 2, Some(CpuVendor::Intel), &[("invpcid", LEAF_EXTENDED_FEATURES, Ebx, 10)]),
    // Speculation barriers from the microcode updates of 2018 and 2019.
    added_in(
        2,
        3,
        Some(CpuVendor::Intel),
        &[
            ("md_clear", LEAF_EXTENDED_FEATURES, Edx, 10),
            ("spec_ctrl", LEAF_EXTENDED_FEATURES, Edx, 26),
            ("stibp", LEAF_EXTENDED_FEATURES, Edx, 27),
            ("ssbd", LEAF_EXTENDED_FEATURES, Edx, 31),
        ],
    ),
    added_in(
        2,
        3,
        Some(CpuVendor::Amd),
        &[("ibpb", LEAF_ADDRESS_SIZES, Ebx, 12), ("virt_ssbd", LEAF_ADDRESS_SIZES, Ebx, 25)],
    ),
    // Cascade Lake and Zen 3: not affected by Meltdown, L1TF or MDS, and with branch predictors isolated in hardware.
    added_in(
        2,
        4,
        Some(CpuVendor::Intel),
        &[
            ("arch_capabilities", LEAF_EXTENDED_FEATURES, Edx, 29),
            ("rdcl_no", ARCH_CAPABILITIES, Eax, 0),
            ("ibrs_all", ARCH_CAPABILITIES, Eax, 1),
            ("skip_l1dfl_vmentry", ARCH_CAPABILITIES, Eax, 3),
            ("mds_no", ARCH_CAPABILITIES, Eax, 5),
        ],
    ),
    added_in(
        2,
        4,
        Some(CpuVendor::Amd),
        &[
            ("pcid", LEAF_FEATURES, Ecx, 17),
            ("invpcid", LEAF_EXTENDED_FEATURES, Ebx, 10),
            ("ibrs", LEAF_ADDRESS_SIZES, Ebx, 14),
            ("amd_stibp", LEAF_ADDRESS_SIZES, Ebx, 15),
            ("amd_ssbd", LEAF_ADDRESS_SIZES, Ebx, 24),
        ],
    ),
    added_in(3, 4, None, &[("smap", LEAF_EXTENDED_FEATURES, Ebx, 20)]),
    // Haswell and Zen 1; at level 4, Skylake and Zen 4.
    added_in(
        3,
        5,
        None,
        &[
            ("rdrand", LEAF_FEATURES, Ecx, 30),
            ("xsaveopt", XSAVE_INSTRUCTIONS, Eax, 0),
            ("rdtscp", LEAF_AMD_FEATURES, Edx, 27),
        ],
    ),
    added_in(3, 5, Some(CpuVendor::Intel), &[ERMS]),
    added_in(3, 5, Some(CpuVendor::Amd), AFTER_HASWELL),
    added_in(3, 5, Some(CpuVendor::Amd), &[SHA]),
    added_in(4, 5, None, V4),
    added_in(4, 5, Some(CpuVendor::Intel), AFTER_HASWELL),
    // Cascade Lake and Zen 3, as for version 4.
    added_in(3, 6, Some(CpuVendor::Intel), AFTER_HASWELL),
    added_in(4, 6, None, &[("avx512_vnni", LEAF_EXTENDED_FEATURES, Ecx, 11)]),
    // Ice Lake and Zen 3. ERMS is not in version 6, because the firmware of an AMD server can disable it.
    added_in(3, 7, None, &[("vaes", LEAF_EXTENDED_FEATURES, Ecx, 9), ("vpclmulqdq", LEAF_EXTENDED_FEATURES, Ecx, 10)]),
    added_in(3, 7, Some(CpuVendor::Intel), &[SHA]),
    added_in(3, 7, Some(CpuVendor::Amd), &[ERMS]),
    added_in(
        4,
        7,
        None,
        &[
            ("avx512ifma", LEAF_EXTENDED_FEATURES, Ebx, 21),
            ("avx512vbmi", LEAF_EXTENDED_FEATURES, Ecx, 1),
            ("avx512_vbmi2", LEAF_EXTENDED_FEATURES, Ecx, 6),
            ("gfni", LEAF_EXTENDED_FEATURES, Ecx, 8),
            ("avx512_bitalg", LEAF_EXTENDED_FEATURES, Ecx, 12),
            ("avx512_vpopcntdq", LEAF_EXTENDED_FEATURES, Ecx, 14),
        ],
    ),
];

/// The features of a named model for this vendor, each once.
pub(super) fn features(model: CpuModel, cpu_vendor: CpuVendor) -> impl Iterator<Item = &'static Feature> {
    let (level, revision) = model.level_and_revision().unwrap_or_default();
    let applies = |it: &&ModelFeatureSet| {
        // Version 5 is for the CPUs that cannot run version 4.
        let is_skipped_revision = (it.revision, revision) == (4, 5);
        let in_revision = it.revision <= revision && !is_skipped_revision;
        it.level <= level && in_revision && it.cpu_vendor.is_none_or(|vendor| vendor == cpu_vendor)
    };
    let mut unique: Vec<&'static Feature> = Vec::new();
    for feature in MODEL_FEATURE_SETS.iter().filter(applies).flat_map(|addition| addition.features) {
        if !unique.contains(&feature) {
            unique.push(feature);
        }
    }
    unique.into_iter()
}

/// The leaf and subleaf that the function of a [`Feature`] stands for.
fn leaf_and_subleaf(function: u32) -> (u32, u32) {
    if function == XSAVE_INSTRUCTIONS { (EXTENDED_STATE, 1) } else { (function, 0) }
}

pub(super) fn has_feature(supported: &Leaves, (_, function, register, bit): &Feature) -> bool {
    let (function, index) = leaf_and_subleaf(*function);
    supported.value(function, index, *register) >> bit & 1 == 1
}

pub(super) fn set_feature(leaves: &mut Leaves, (_, function, register, bit): &Feature, is_present: bool) {
    let (function, index) = leaf_and_subleaf(*function);
    let value = register.get_mut(leaves.entry(function, index));
    *value = (*value & !(1 << bit)) | (u32::from(is_present) << bit);
}
