//! CPU models: host passthrough, and named models that are identical on every host.
//!
//! A named model exposes only its own features (an x86-64 psABI level and a version of it) and those that a PC and KVM
//! require, so the guest can migrate to any host of the same vendor that has them. The host's caches, topology,
//! performance counters and error reporting are hidden. The guest kernel applies the mitigations for the advertised
//! family and model, as far as the version has the features that they need. A version never changes; improvements are
//! new versions.
//!
//! `features.rs` lists the feature bits, and the reason for each other exposed leaf is given below. All other leaves
//! read as zero, which means unsupported.

use vmm_control::CpuModel;

use super::amx;
use super::features::{EXTENDED_STATE, Feature, KVM_FEATURES, LEAF_ADDRESS_SIZES, features, has_feature, set_feature};
use super::leaves::Register::{self, Eax, Ecx, Edx};
use super::leaves::{ARCH_CAPABILITIES, EMULATED_FEATURES_PSEUDO_LEAF, Leaf, Leaves};
use crate::saved::cpu_model::CpuIdentity;

const PHYSICAL_BITS_MASK: u32 = 0xff;
const LINEAR_BITS_MASK: u32 = 0xff00;
const INTEL_OPMASK_OFFSET: u32 = 1088;
const AMD_OPMASK_OFFSET: u32 = 832;
const CACHE_LINE_BYTES: u32 = 64;
const EBX_CLFLUSH_64_BYTES: u32 = 8 << 8;
const DATA_CACHE: u32 = 1;
const INSTRUCTION_CACHE: u32 = 2;
const UNIFIED_CACHE: u32 = 3;
const CACHE_LEVEL_SHIFT: u32 = 5;
const CACHE_WAYS_SHIFT: u32 = 22;
const DESCRIPTOR_USE_LEAF_4: u32 = 0xff01;
const AMD_ONE_LINE_PER_TAG: u32 = 1 << 8;
const AMD_L1_32_KIB_8_WAY: u32 = 32 << 24 | 8 << 16;
const AMD_L2_512_KIB_8_WAY: u32 = 512 << 16 | 6 << 12;
const AMD_L3_16_MIB_16_WAY: u32 = 32 << 18 | 8 << 12;

const SIGNATURE_MILAN: u32 = 0x00a0_0f11;
const SIGNATURE_NAPLES: u32 = 0x0080_0f12;
const SIGNATURE_SKYLAKE: u32 = 0x0005_0654;
const SIGNATURE_HASWELL: u32 = 0x0003_06c3;
const SIGNATURE_NEHALEM: u32 = 0x0001_06a5;
const LEAF_FEATURES: u32 = 0x1;
const LEAF_CACHE_DESCRIPTORS: u32 = 0x2;
const LEAF_EXTENDED_FEATURES: u32 = 0x7;
const LEAF_MAX_EXTENDED: u32 = 0x8000_0000;
const LEAF_AMD_FEATURES: u32 = 0x8000_0001;
const LEAF_AMD_L1_CACHE: u32 = 0x8000_0005;
const LEAF_AMD_L2_L3_CACHE: u32 = 0x8000_0006;
const LEAF_AMD_TOPOLOGY: u32 = 0x8000_001e;
const LEAF_BRAND_STRING: u32 = 0x8000_0002;
const LEAF_CACHES: u32 = 0x4;
const LEAF_AMD_CACHES: u32 = 0x8000_001d;

/// Minimum physical address width exposed to a guest. Every 64-bit server and desktop CPU of these levels supports it.
pub const MIN_ADDRESS_BITS: u32 = 39;
const LINEAR_ADDRESS_BITS: u32 = 48;

/// Size of the XSAVE header and legacy region, which is the whole area until the guest enables AVX.
const XSAVE_MIN_BYTES: u32 = 576;

const HYPERVISOR_PRESENT_BIT: (u32, Register, u32) = (LEAF_FEATURES, Register::Ecx, 31);
/// TOPOEXT: advertises leaves 0x8000_001d and 0x8000_001e, which the VMM synthesizes regardless of the host.
const AMD_TOPOEXT_BIT: (u32, Register, u32) = (LEAF_AMD_FEATURES, Register::Ecx, 22);
/// The bit of leaf 7 that advertises IA32_ARCH_CAPABILITIES.
const EDX_ARCH_CAPABILITIES: u32 = 1 << 29;
/// Bits of leaf 1 that AMD CPUs mirror in leaf 0x8000_0001.
const AMD_MIRRORED_EDX_BITS: u32 = 0x0183_f3ff;

/// Nested virtualization: VMX, SVM and the SVM feature leaf. Without them KVM denies the guest CR4.VMXE, EFER.SVME and
/// the related MSRs. Linux 6.12 and later sets those bits when its KVM module loads, and a guest that has set them
/// cannot be saved.
const VMX: Feature = ("vmx", LEAF_FEATURES, Ecx, 5);
const SVM: Feature = ("svm", LEAF_AMD_FEATURES, Ecx, 2);
const LEAF_SVM_FEATURES: u32 = 0x8000_000a;

const LEAF_KVM_SIGNATURE: u32 = 0x4000_0000;

/// The host lacks features that the guest's CPU model requires.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this host cannot run CPU model {model}: its KVM does not support {}; choose a lower CPU model, or start the VM \
     on a host that supports it",
    .missing.join(", ")
)]
pub struct ModelError {
    pub model: CpuModel,
    /// Feature names, in the order of the feature tables.
    pub missing: Vec<String>,
}

/// Builds the guest-wide CPUID for `model` from the leaves that KVM supports; [`super::cpuid`] adds the per-vCPU
/// fields. `address_bits` is the physical address width that the guest's memory map needs.
pub fn leaves(model: CpuModel, supported: &Leaves, address_bits: u32) -> Result<Leaves, ModelError> {
    match model {
        CpuModel::Host => return Ok(without_nested(passthrough(supported))),
        CpuModel::HostNested if [VMX, SVM].iter().any(|feature| has_feature(supported, feature)) => {
            return Ok(passthrough(supported));
        }
        CpuModel::HostNested => {
            let missing = vec!["nested virtualization (load kvm_intel or kvm_amd with nested=1)".to_owned()];
            return Err(ModelError { model, missing });
        }
        _ => {}
    }
    let address_bits = address_bits.max(MIN_ADDRESS_BITS);
    let missing = missing_features(model, supported, address_bits);
    if !missing.is_empty() {
        return Err(ModelError { model, missing });
    }
    Ok(build(model, supported, address_bits))
}

/// Caps the physical address width in a guest's CPUID at `bits`, but not below [`MIN_ADDRESS_BITS`].
pub fn limit_address_bits(guest_cpuid: &mut Leaves, bits: u32) {
    for leaf in guest_cpuid.0.iter_mut().filter(|leaf| leaf.function == LEAF_ADDRESS_SIZES) {
        leaf.eax = leaf.eax & LINEAR_BITS_MASK | (leaf.eax & PHYSICAL_BITS_MASK).min(bits.max(MIN_ADDRESS_BITS));
    }
}

/// KVM's leaves, without the features that crash guests. A restored guest keeps its saved CPUID, which is checked
/// against `supported`, so hiding a feature here affects only guests that boot.
fn passthrough(supported: &Leaves) -> Leaves {
    let mut guest_cpuid = supported.clone();
    amx::hide_if_incomplete(&mut guest_cpuid);
    // KVM emulates IA32_ARCH_CAPABILITIES on every CPU, but some builds of Windows crash if an AMD CPU advertises it.
    // QEMU hides it too (commit d3a24134e3).
    if supported.value(EMULATED_FEATURES_PSEUDO_LEAF, 0, Edx) & EDX_ARCH_CAPABILITIES != 0 {
        guest_cpuid.entry(LEAF_EXTENDED_FEATURES, 0).edx &= !EDX_ARCH_CAPABILITIES;
        guest_cpuid.0.retain(|leaf| leaf.function != ARCH_CAPABILITIES);
    }
    guest_cpuid
}

fn without_nested(mut guest_cpuid: Leaves) -> Leaves {
    for leaf in &mut guest_cpuid.0 {
        for (_, function, register, bit) in [VMX, SVM] {
            if leaf.function == function {
                *register.get_mut(leaf) &= !(1 << bit);
            }
        }
        if leaf.function == LEAF_SVM_FEATURES {
            (leaf.eax, leaf.ebx, leaf.ecx, leaf.edx) = (0, 0, 0, 0);
        }
    }
    guest_cpuid
}

fn missing_features(model: CpuModel, supported: &Leaves, address_bits: u32) -> Vec<String> {
    let is_unsupported = |feature: &&Feature| !has_feature(supported, feature);
    let required = features(model, CpuVendor::from_leaves(supported));
    let mut missing: Vec<String> = required.filter(is_unsupported).map(|(name, ..)| (*name).to_owned()).collect();
    for XsaveComponent { name, index, offset, bytes } in xsave_components(model, CpuVendor::from_leaves(supported)) {
        if supported.get(EXTENDED_STATE, index).is_none_or(|leaf| (leaf.ebx, leaf.eax) != (offset, bytes)) {
            missing.push(format!("{name} state of {bytes} bytes at offset {offset}"));
        }
    }
    if supported.value(LEAF_ADDRESS_SIZES, 0, Eax) & PHYSICAL_BITS_MASK < address_bits {
        missing.push(format!("{address_bits} physical address bits"));
    }
    missing
}

/// A register set in the XSAVE area. Its place must match on all hosts, because the guest keeps XSAVE areas in memory.
struct XsaveComponent {
    name: &'static str,
    /// The subleaf of leaf 0xd, and the bit in XCR0.
    index: u32,
    offset: u32,
    bytes: u32,
}

/// The components of a model that follow the XSAVE header, in ascending order.
fn xsave_components(model: CpuModel, cpu_vendor: CpuVendor) -> Vec<XsaveComponent> {
    let component = |name, index, offset, bytes| XsaveComponent { name, index, offset, bytes };
    let mut components = Vec::new();
    if model >= CpuModel::X86_64V3 {
        components.push(component("avx", 2, XSAVE_MIN_BYTES, 256));
    }
    if model >= CpuModel::X86_64V4 {
        // Intel leaves a gap for MPX after the AVX state, and AMD does not.
        let opmask = match cpu_vendor {
            CpuVendor::Intel => INTEL_OPMASK_OFFSET,
            CpuVendor::Amd => AMD_OPMASK_OFFSET,
        };
        components.extend([
            component("opmask", 5, opmask, 64),
            component("zmm_hi256", 6, opmask + 64, 512),
            component("hi16_zmm", 7, opmask + 576, 1024),
        ]);
    }
    components
}

/// The CPU vendor. A guest keeps the host's, because system instructions differ between Intel and AMD.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CpuVendor {
    Intel,
    Amd,
}

impl CpuVendor {
    pub(super) fn from_leaves(supported: &Leaves) -> Self {
        match CpuIdentity::from_cpuid(supported).vendor.as_str() {
            "AuthenticAMD" | "HygonGenuine" => Self::Amd,
            _ => Self::Intel,
        }
    }

    /// Family, model and stepping of the vendor's first CPU of this level, so that a kernel applies that generation's
    /// mitigations. AMD starts at Zen, because earlier CPUs share between two cores what is per-core here. Models that
    /// need Zen 3 report its family, by which Linux selects the return thunk against SRSO.
    fn signature(self, model: CpuModel) -> u32 {
        match self {
            Self::Amd if model >= CpuModel::X86_64V3R6 => SIGNATURE_MILAN,
            Self::Amd => SIGNATURE_NAPLES,
            Self::Intel if model >= CpuModel::X86_64V4 => SIGNATURE_SKYLAKE,
            Self::Intel if model >= CpuModel::X86_64V3 => SIGNATURE_HASWELL,
            Self::Intel => SIGNATURE_NEHALEM,
        }
    }
}

fn build(model: CpuModel, supported: &Leaves, address_bits: u32) -> Leaves {
    let cpu_vendor = CpuVendor::from_leaves(supported);
    let signature = cpu_vendor.signature(model);
    let mut leaves = Leaves::default();
    // The highest leaf, and the vendor.
    let Leaf { ebx, ecx, edx, .. } = supported.get(0, 0).copied().unwrap_or(Leaf::zero(0, 0));
    *leaves.entry(0, 0) = Leaf { eax: EXTENDED_STATE, ebx, ecx, edx, ..Leaf::zero(0, 0) };
    // CLFLUSH line size: 64 bytes, in units of 8.
    *leaves.entry(LEAF_FEATURES, 0) =
        Leaf { eax: signature, ebx: EBX_CLFLUSH_64_BYTES, ..Leaf::zero(LEAF_FEATURES, 0) };
    // KVM's signature and its highest leaf.
    let dword = |text: &[u8; 4]| u32::from_le_bytes(*text);
    *leaves.entry(LEAF_KVM_SIGNATURE, 0) = Leaf {
        eax: KVM_FEATURES,
        ebx: dword(b"KVMK"),
        ecx: dword(b"VMKV"),
        edx: dword(b"M\0\0\0"),
        ..Leaf::zero(LEAF_KVM_SIGNATURE, 0)
    };
    for feature in features(model, cpu_vendor) {
        set_feature(&mut leaves, feature, true);
    }
    let (function, register, bit) = HYPERVISOR_PRESENT_BIT;
    *register.get_mut(leaves.entry(function, 0)) |= 1 << bit;
    for XsaveComponent { index, offset, bytes, .. } in xsave_components(model, cpu_vendor) {
        *leaves.entry(EXTENDED_STATE, index) = Leaf { eax: bytes, ebx: offset, ..Leaf::zero(EXTENDED_STATE, index) };
        // The area ends with its last component. KVM updates EBX to match the features that the guest has enabled.
        let area = leaves.entry(EXTENDED_STATE, 0);
        (area.ebx, area.ecx) = (XSAVE_MIN_BYTES, offset + bytes);
    }
    add_brand_string(&mut leaves, model);
    // The address width comes from the guest's memory map, never from the host.
    leaves.entry(LEAF_ADDRESS_SIZES, 0).eax = LINEAR_ADDRESS_BITS << 8 | address_bits;
    match cpu_vendor {
        CpuVendor::Intel => add_intel(&mut leaves),
        CpuVendor::Amd => add_amd(&mut leaves, signature),
    }
    leaves
}

/// Sets the brand string: three leaves of sixteen characters.
fn add_brand_string(leaves: &mut Leaves, model: CpuModel) {
    let name = format!("Quorate {model} processor");
    let mut text = [0; 48];
    for (to, from) in text.iter_mut().zip(name.bytes()) {
        *to = from;
    }
    for (function, part) in (LEAF_BRAND_STRING..).zip(text.as_chunks::<16>().0) {
        let dword =
            |offset: usize| u32::from_le_bytes([part[offset], part[offset + 1], part[offset + 2], part[offset + 3]]);
        *leaves.entry(function, 0) =
            Leaf { eax: dword(0), ebx: dword(4), ecx: dword(8), edx: dword(12), ..Leaf::zero(function, 0) };
    }
}

/// A cache as described by leaves 4 and 0x8000_001d. Lines are 64 bytes; sharing follows the topology.
struct Cache {
    level: u32,
    /// 1 is data, 2 instruction, 3 unified.
    kind: u32,
    kib: u32,
    ways: u32,
}

/// Fixed caches, independent of the host. They cannot be omitted: a libc that finds no caches bypasses the real ones
/// when copying.
const CACHES: [Cache; 4] = [
    Cache { level: 1, kind: DATA_CACHE, kib: 32, ways: 8 },
    Cache { level: 1, kind: INSTRUCTION_CACHE, kib: 32, ways: 8 },
    Cache { level: 2, kind: UNIFIED_CACHE, kib: 512, ways: 8 },
    Cache { level: 3, kind: UNIFIED_CACHE, kib: 16 << 10, ways: 16 },
];

fn add_caches(leaves: &mut Leaves, function: u32) {
    const SELF_INITIALIZING: u32 = 1 << 8;
    for (index, Cache { level, kind, kib, ways }) in (0..).zip(CACHES) {
        *leaves.entry(function, index) = Leaf {
            eax: kind | level << CACHE_LEVEL_SHIFT | SELF_INITIALIZING,
            ebx: (CACHE_LINE_BYTES - 1) | (ways - 1) << CACHE_WAYS_SHIFT,
            ecx: kib * 1024 / CACHE_LINE_BYTES / ways - 1,
            ..Leaf::zero(function, index)
        };
    }
    // List terminator.
    leaves.entry(function, CACHES.len() as u32);
}

fn add_intel(leaves: &mut Leaves) {
    leaves.entry(LEAF_MAX_EXTENDED, 0).eax = LEAF_ADDRESS_SIZES;
    // One iteration and one descriptor, which refers to leaf 4 for the caches.
    leaves.entry(LEAF_CACHE_DESCRIPTORS, 0).eax = DESCRIPTOR_USE_LEAF_4;
    add_caches(leaves, LEAF_CACHES);
}

fn add_amd(leaves: &mut Leaves, signature: u32) {
    let Leaf { ebx, ecx, edx, .. } = *leaves.entry(0, 0);
    *leaves.entry(LEAF_MAX_EXTENDED, 0) =
        Leaf { eax: LEAF_AMD_TOPOLOGY, ebx, ecx, edx, ..Leaf::zero(LEAF_MAX_EXTENDED, 0) };
    leaves.entry(LEAF_AMD_FEATURES, 0).eax = signature;
    leaves.entry(LEAF_AMD_FEATURES, 0).edx |= leaves.value(LEAF_FEATURES, 0, Edx) & AMD_MIRRORED_EDX_BITS;
    let (function, register, bit) = AMD_TOPOEXT_BIT;
    *register.get_mut(leaves.entry(function, 0)) |= 1 << bit;
    // The same caches in the legacy format: KiB, ways, lines per tag, bytes per line.
    let l1_cache = AMD_L1_32_KIB_8_WAY | AMD_ONE_LINE_PER_TAG | CACHE_LINE_BYTES;
    *leaves.entry(LEAF_AMD_L1_CACHE, 0) = Leaf { ecx: l1_cache, edx: l1_cache, ..Leaf::zero(LEAF_AMD_L1_CACHE, 0) };
    // Associativity is encoded here (6 for 8 ways, 8 for 16), and the L3 size is in units of 512 KiB.
    let (l2_cache, l3_cache) = (
        AMD_L2_512_KIB_8_WAY | AMD_ONE_LINE_PER_TAG | CACHE_LINE_BYTES,
        AMD_L3_16_MIB_16_WAY | AMD_ONE_LINE_PER_TAG | CACHE_LINE_BYTES,
    );
    *leaves.entry(LEAF_AMD_L2_L3_CACHE, 0) =
        Leaf { ecx: l2_cache, edx: l3_cache, ..Leaf::zero(LEAF_AMD_L2_L3_CACHE, 0) };
    add_caches(leaves, LEAF_AMD_CACHES);
    // Filled in per vCPU.
    leaves.entry(LEAF_AMD_TOPOLOGY, 0);
}
