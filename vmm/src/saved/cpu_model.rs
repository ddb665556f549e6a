//! The CPU compatibility check for migration and restore.
//!
//! A guest detects its CPU features once at boot and relies on them afterwards. It therefore keeps its initial CPUID,
//! and a host accepts it only if its KVM supports every feature bit in it. Extra features, or another stepping or model
//! of the same vendor, are harmless.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::cpu::hyperv;
pub use crate::cpu::leaves::{Leaf, Leaves, Register};

const FEATURES_LEAF: u32 = 0x1;
const EXTENDED_FEATURES_LEAF: u32 = 0x7;
const SGX_LEAF: u32 = 0x12;
const PROCESSOR_TRACE_LEAF: u32 = 0x14;
const KEY_LOCKER_LEAF: u32 = 0x19;
const AMX_LEAF: u32 = 0x1e;
const AVX10_LEAF: u32 = 0x24;
const KVM_FEATURES_LEAF: u32 = 0x4000_0001;
const AMD_FEATURES_LEAF: u32 = 0x8000_0001;
const POWER_MANAGEMENT_LEAF: u32 = 0x8000_0007;
const SVM_LEAF: u32 = 0x8000_000a;
const AMD_FEATURES_2_LEAF: u32 = 0x8000_0021;
const FIRST_EXTENDED_COMPONENT: u32 = 2;

const DEFAULT_ADDRESS_BITS: u32 = 36;

/// A CPU's vendor and model.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CpuIdentity {
    pub vendor: String,
    pub family: u32,
    pub model: u32,
    pub stepping: u32,
    pub brand: String,
}

impl CpuIdentity {
    pub fn from_cpuid(leaves: &Leaves) -> Self {
        let leaf = |function| leaves.get(function, 0).copied().unwrap_or(Leaf::zero(function, 0));
        let text = |words: &[u32]| {
            let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
            String::from_utf8_lossy(&bytes).trim_matches(['\0', ' ']).to_owned()
        };
        let vendor = leaf(0);
        let signature = leaf(1).eax;
        let (family, model) = ((signature >> 8) & 0xf, (signature >> 4) & 0xf);
        // The extended family applies to family 15, and the extended model to families 6 and 15 (Intel SDM, CPUID leaf
        // 1).
        let full_family = if family == 0xf { family + ((signature >> 20) & 0xff) } else { family };
        let full_model = if matches!(family, 6 | 0xf) { model | ((signature >> 16) & 0xf) << 4 } else { model };
        let brand = [0x8000_0002, 0x8000_0003, 0x8000_0004].map(leaf);
        let brand: Vec<u32> = brand.iter().flat_map(|l| [l.eax, l.ebx, l.ecx, l.edx]).collect();
        Self {
            vendor: text(&[vendor.ebx, vendor.edx, vendor.ecx]),
            family: full_family,
            model: full_model,
            stepping: signature & 0xf,
            brand: text(&brand),
        }
    }
}

impl fmt::Display for CpuIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { vendor, family, model, stepping, brand } = self;
        write!(f, "{vendor} family {family:#x} model {model:#x} stepping {stepping}")?;
        if brand.is_empty() { Ok(()) } else { write!(f, " ({brand})") }
    }
}

/// The reason why this host's CPU is incompatible with a guest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CpuCompatibilityError {
    #[error("the guest's CPU vendor is {saved}, but this host's is {local}")]
    Vendor { saved: String, local: String },
    #[error(
        "this host's KVM lacks features that the guest uses: CPUID {function:#x}.{index} {register:?} bits {missing:#010x}"
    )]
    Features { function: u32, index: u32, register: Register, missing: u32 },
    #[error(
        "the guest relies on CPU vulnerability fixes that this host lacks or that its KVM does not report: bits \
         {missing:#x} of IA32_ARCH_CAPABILITIES; update this host's kernel and microcode"
    )]
    Vulnerable { missing: u64 },
    #[error(
        "this host's KVM lacks Hyper-V enlightenments that the guest uses: {}; migrate the VM to a host whose kernel \
         has CONFIG_KVM_HYPERV and is no older than the source's, or shut it down and start it here",
        .missing.join(", ")
    )]
    HyperV { missing: Vec<&'static str> },
    #[error("the guest uses {saved} physical address bits, but this host's CPU has {local}")]
    AddressBits { saved: u32, local: u32 },
    #[error("XSAVE component {component} is at {local:?} on this host, but at {saved:?} in the guest (offset, bytes)")]
    StateLayout { component: u32, saved: (u32, u32), local: Option<(u32, u32)> },
    #[error("the guest has {count} CPUID leaves, more than KVM accepts")]
    TooManyLeaves { count: usize },
}

const ADDRESS_SIZES_LEAF: u32 = 0x8000_0008;
const EXTENDED_STATE_LEAF: u32 = 0xd;
const MAX_STATE_COMPONENTS: u32 = 63;

/// The feature registers that are compared, each with a mask of ignored bits. Those describe the topology or reflect
/// the guest's settings.
const FEATURE_REGISTERS: &[(u32, u32, Register, u32)] = {
    use Register::*;
    const OSXSAVE: u32 = 1 << 27;
    const HYPERVISOR: u32 = 1 << 31;
    const TSC_DEADLINE: u32 = 1 << 24;
    const MONITOR: u32 = 1 << 3;
    const LOCAL_APIC: u32 = 1 << 9;
    const HTT: u32 = 1 << 28;
    const OSPKE: u32 = 1 << 4;
    const CMP_LEGACY: u32 = 1 << 1;
    const TOPOLOGY_LEAVES: u32 = 1 << 22;
    &[
        (FEATURES_LEAF, 0, Ecx, OSXSAVE | HYPERVISOR | MONITOR | TSC_DEADLINE),
        (FEATURES_LEAF, 0, Edx, LOCAL_APIC | HTT),
        (EXTENDED_FEATURES_LEAF, 0, Ebx, 0),
        (EXTENDED_FEATURES_LEAF, 0, Ecx, OSPKE),
        (EXTENDED_FEATURES_LEAF, 0, Edx, 0),
        (EXTENDED_FEATURES_LEAF, 1, Eax, 0),
        (EXTENDED_FEATURES_LEAF, 1, Ebx, 0),
        (EXTENDED_FEATURES_LEAF, 1, Ecx, 0),
        (EXTENDED_FEATURES_LEAF, 1, Edx, 0),
        (EXTENDED_FEATURES_LEAF, 2, Edx, 0),
        (EXTENDED_STATE_LEAF, 0, Eax, 0),
        (EXTENDED_STATE_LEAF, 0, Edx, 0),
        (EXTENDED_STATE_LEAF, 1, Eax, 0),
        (EXTENDED_STATE_LEAF, 1, Ecx, 0),
        (EXTENDED_STATE_LEAF, 1, Edx, 0),
        (SGX_LEAF, 0, Eax, 0),
        (PROCESSOR_TRACE_LEAF, 0, Ebx, 0),
        (PROCESSOR_TRACE_LEAF, 0, Ecx, 0),
        (KEY_LOCKER_LEAF, 0, Ebx, 0),
        (AMX_LEAF, 1, Eax, 0),
        (AVX10_LEAF, 0, Ebx, 0),
        (KVM_FEATURES_LEAF, 0, Eax, 0),
        (AMD_FEATURES_LEAF, 0, Ecx, CMP_LEGACY | TOPOLOGY_LEAVES),
        (AMD_FEATURES_LEAF, 0, Edx, LOCAL_APIC),
        (POWER_MANAGEMENT_LEAF, 0, Edx, 0),
        (ADDRESS_SIZES_LEAF, 0, Ebx, 0),
        (SVM_LEAF, 0, Edx, 0),
        (AMD_FEATURES_2_LEAF, 0, Eax, 0),
    ]
};

/// Bits of IA32_ARCH_CAPABILITIES that spare the guest's kernel a mitigation: RDCL_NO, IBRS_ALL, SKIP_L1DFL_VMENTRY, SSB_NO, MDS_NO,
/// PSCHANGE_MC_NO, TAA_NO, SBDR_SSDP_NO, FBSDP_NO, PSDP_NO, BHI_NO, PBRSB_NO, GDS_NO, RFDS_NO, ITS_NO.
const ARCH_CAPS_NOT_VULNERABLE: u64 =
    1 | 1 << 1 | 0b1111 << 3 | 1 << 8 | 0b111 << 13 | 1 << 20 | 1 << 24 | 1 << 26 | 1 << 27 | 1 << 62;
/// Bits that advertise a microcode mitigation: FB_CLEAR, RFDS_CLEAR.
const ARCH_CAPS_MICROCODE_MITIGATIONS: u64 = 1 << 17 | 1 << 28;

/// Returns the bits that the guest relies on and this host lacks. An identical CPU has the same vulnerabilities even if
/// an older kernel does not report them yet. AMD CPUs lack this MSR: KVM synthesizes it, and guest kernels identify
/// them by model.
fn missing_mitigations(saved: &Leaves, local: &Leaves) -> u64 {
    let (saved_model, local_model) = (CpuIdentity::from_cpuid(saved), CpuIdentity::from_cpuid(local));
    let required_bits = match saved_model.vendor.as_str() {
        "GenuineIntel" if saved_model == local_model => ARCH_CAPS_MICROCODE_MITIGATIONS,
        "GenuineIntel" => ARCH_CAPS_MICROCODE_MITIGATIONS | ARCH_CAPS_NOT_VULNERABLE,
        _ => 0,
    };
    saved.arch_capabilities() & required_bits & !local.arch_capabilities()
}

/// Checks that a guest with CPUID `saved` can run on a host whose KVM supports `here`.
pub fn check(saved: &Leaves, local: &Leaves) -> Result<(), CpuCompatibilityError> {
    let (saved_value, local_model) = (CpuIdentity::from_cpuid(saved), CpuIdentity::from_cpuid(local));
    if saved_value.vendor != local_model.vendor {
        return Err(CpuCompatibilityError::Vendor { saved: saved_value.vendor, local: local_model.vendor });
    }
    let count = saved.real_leaves().count();
    if count > kvm_bindings::KVM_MAX_CPUID_ENTRIES {
        return Err(CpuCompatibilityError::TooManyLeaves { count });
    }
    let missing = hyperv::missing_features(saved, local);
    if !missing.is_empty() {
        return Err(CpuCompatibilityError::HyperV { missing });
    }
    let saved = &hyperv::strip_leaves(saved);
    for (function, index, register, ignored_bits) in FEATURE_REGISTERS.iter().copied() {
        let missing = saved.value(function, index, register) & !local.value(function, index, register) & !ignored_bits;
        if missing != 0 {
            return Err(CpuCompatibilityError::Features { function, index, register, missing });
        }
    }
    let missing = missing_mitigations(saved, local);
    if missing != 0 {
        return Err(CpuCompatibilityError::Vulnerable { missing });
    }
    if address_bits(saved) > address_bits(local) {
        return Err(CpuCompatibilityError::AddressBits { saved: address_bits(saved), local: address_bits(local) });
    }
    // XSAVE areas are in guest memory too, so their layout cannot be translated.
    for component in FIRST_EXTENDED_COMPONENT..=MAX_STATE_COMPONENTS {
        if let Some(saved_value) = xsave_component(saved, component).filter(|(_, bytes)| *bytes > 0)
            && xsave_component(local, component) != Some(saved_value)
        {
            return Err(CpuCompatibilityError::StateLayout {
                component,
                saved: saved_value,
                local: xsave_component(local, component),
            });
        }
    }
    Ok(())
}

fn address_bits(leaves: &Leaves) -> u32 {
    leaves.get(ADDRESS_SIZES_LEAF, 0).map_or(DEFAULT_ADDRESS_BITS, |leaf| leaf.eax & 0xff)
}

/// Offset and size of an XSAVE component.
fn xsave_component(leaves: &Leaves, component: u32) -> Option<(u32, u32)> {
    leaves.get(EXTENDED_STATE_LEAF, component).map(|leaf| (leaf.ebx, leaf.eax))
}

/// A hash of the CPUID properties that [`check`] compares. Hosts with equal fingerprints offer guests the same
/// features.
pub fn fingerprint(supported: &Leaves) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(CpuIdentity::from_cpuid(supported).vendor.as_bytes());
    for (function, index, register, ignored_bits) in FEATURE_REGISTERS.iter().copied() {
        hasher.update(&(supported.value(function, index, register) & !ignored_bits).to_le_bytes());
    }
    hasher.update(&address_bits(supported).to_le_bytes());
    for component in FIRST_EXTENDED_COMPONENT..=MAX_STATE_COMPONENTS {
        let (offset, bytes) = xsave_component(supported, component).unwrap_or_default();
        hasher.update(&offset.to_le_bytes()).update(&bytes.to_le_bytes());
    }
    hasher.finalize().to_hex().to_string()
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    fn leaf(function: u32, index: u32, [eax, ebx, ecx, edx]: [u32; 4]) -> Leaf {
        Leaf { function, index, flags: 0, eax, ebx, ecx, edx }
    }

    /// A CPU with a few features.
    pub(crate) fn processor() -> Leaves {
        let word = |text: &[u8; 4]| u32::from_le_bytes(*text);
        Leaves(vec![
            leaf(0, 0, [0xd, word(b"Genu"), word(b"ntel"), word(b"ineI")]),
            leaf(1, 0, [0x0003_06a9, 0x0100_0800, 0x8220_0201, 0x0f8b_fbff]),
            leaf(7, 0, [0, 0x0000_0281, 0, 0]),
            leaf(EXTENDED_STATE_LEAF, 0, [0x7, 0, 0, 0]),
            leaf(EXTENDED_STATE_LEAF, 2, [256, 576, 0, 0]),
            leaf(ADDRESS_SIZES_LEAF, 0, [0x3027, 0, 0, 0]),
            leaf(0x8000_0002, 0, [word(b"Proc"), word(b"esso"), word(b"r\0\0\0"), 0]),
        ])
    }

    fn change(leaves: &Leaves, function: u32, index: u32, change: impl Fn(&mut Leaf)) -> Leaves {
        let mut leaves = leaves.clone();
        change(leaves.0.iter_mut().find(|l| l.function == function && l.index == index).unwrap());
        leaves
    }

    #[test]
    fn a_processor_has_a_name() {
        let model = CpuIdentity::from_cpuid(&processor());
        assert_eq!(model.to_string(), "GenuineIntel family 0x6 model 0x3a stepping 9 (Processor)");
        assert_eq!(CpuIdentity::from_cpuid(&Leaves::default()).to_string(), " family 0x0 model 0x0 stepping 0");
    }

    #[test]
    fn cpu_is_compatible_with_itself_and_with_subsets() {
        let here = processor();
        check(&here, &here).unwrap();
        check(&change(&here, 7, 0, |l| l.ebx = 1), &here).unwrap();
        // Another APIC ID, OSXSAVE set by the guest, and fewer address bits.
        let moved = change(&here, 1, 0, |l| {
            l.ebx |= 7 << 24;
            l.ecx |= 1 << 27;
        });
        check(&change(&moved, ADDRESS_SIZES_LEAF, 0, |l| l.eax = 36), &here).unwrap();
    }

    #[test]
    fn another_vendor_layout_or_number_of_bits_is_another_fingerprint() {
        let here = processor();
        assert_eq!(fingerprint(&here), fingerprint(&here));
        for other in [
            change(&here, 0, 0, |l| l.ebx = 0x6874_7541),
            change(&here, ADDRESS_SIZES_LEAF, 0, |l| l.eax = 0x3028),
            change(&here, EXTENDED_STATE_LEAF, 2, |l| l.ebx = 640),
        ] {
            assert_ne!(fingerprint(&here), fingerprint(&other));
        }
        let renamed = change(&here, 0x8000_0002, 0, |l| l.eax = 0);
        assert_eq!(fingerprint(&here), fingerprint(&renamed));
    }

    #[test]
    fn what_is_missing_is_named() {
        let here = processor();
        let saved = change(&here, 7, 0, |l| l.ebx |= 1 << 5);
        let error = check(&saved, &here).unwrap_err();
        assert_eq!(
            error,
            CpuCompatibilityError::Features { function: 7, index: 0, register: Register::Ebx, missing: 1 << 5 }
        );
        let mut no_leaf = here.clone();
        no_leaf.0.retain(|l| l.function != 7);
        assert!(matches!(check(&here, &no_leaf), Err(CpuCompatibilityError::Features { function: 7, .. })));

        let amd = change(&here, 0, 0, |l| l.ebx = 0x6874_7541);
        assert!(matches!(check(&amd, &here), Err(CpuCompatibilityError::Vendor { .. })));
        let wide = change(&here, ADDRESS_SIZES_LEAF, 0, |l| l.eax = 52);
        assert_eq!(check(&wide, &here), Err(CpuCompatibilityError::AddressBits { saved: 52, local: 39 }));
        let elsewhere = change(&here, EXTENDED_STATE_LEAF, 2, |l| l.ebx = 640);
        assert!(matches!(check(&elsewhere, &here), Err(CpuCompatibilityError::StateLayout { component: 2, .. })));
        let many = Leaves(here.0.iter().cycle().take(1000).copied().collect());
        assert_eq!(check(&many, &here), Err(CpuCompatibilityError::TooManyLeaves { count: 1000 }));
        assert!(many.to_kvm().is_none());
    }

    #[test]
    fn missing_mitigations_are_rejected() {
        const RDCL_NO: u64 = 1;
        const TSX_CTRL: u64 = 1 << 7;
        const FB_CLEAR: u64 = 1 << 17;
        let intel = processor();
        let other = change(&intel, 1, 0, |l| l.eax += 1);
        let with = |leaves: &Leaves, bits| leaves.clone().with_arch_capabilities(bits);
        assert_eq!(
            check(&with(&other, RDCL_NO | TSX_CTRL), &with(&intel, FB_CLEAR)),
            Err(CpuCompatibilityError::Vulnerable { missing: RDCL_NO })
        );
        check(&with(&other, RDCL_NO), &with(&intel, RDCL_NO | FB_CLEAR)).unwrap();
        check(&other, &with(&intel, 0)).unwrap();
        // The same CPU with an older kernel, then with older microcode.
        check(&with(&intel, RDCL_NO), &intel).unwrap();
        assert_eq!(
            check(&with(&intel, RDCL_NO | FB_CLEAR), &intel),
            Err(CpuCompatibilityError::Vulnerable { missing: FB_CLEAR })
        );
        let amd =
            |leaves: &Leaves| change(leaves, 0, 0, |l| (l.ebx, l.edx, l.ecx) = (0x6874_7541, 0x6974_6e65, 0x444d_4163));
        check(&with(&amd(&other), RDCL_NO), &amd(&intel)).unwrap();
        // The MSR is not part of the fingerprint, so that hosts of different releases still match.
        assert_eq!(fingerprint(&with(&intel, RDCL_NO)), fingerprint(&intel));
    }

    proptest! {
        /// Any difference in a compared bit changes the fingerprint, and CPUs with equal fingerprints are
        /// interchangeable.
        #[test]
        fn equal_fingerprints_are_interchangeable(at in 0..FEATURE_REGISTERS.len(), bit in 0u32..32, set: bool) {
            let (function, index, register, ignored_bits) = FEATURE_REGISTERS[at];
            let one = processor();
            let mut other = one.clone();
            let value = register.get_mut(other.entry(function, index));
            *value = if set { *value | 1 << bit } else { *value & !(1 << bit) };
            let required = |leaves: &Leaves| leaves.value(function, index, register) & !ignored_bits;
            prop_assert_eq!(fingerprint(&one) == fingerprint(&other), required(&one) == required(&other));
            if fingerprint(&one) == fingerprint(&other) {
                prop_assert!(check(&one, &other).is_ok() && check(&other, &one).is_ok());
            }
        }

        /// A guest is accepted exactly if the host has every required bit.
        #[test]
        fn guest_is_accepted_iff_all_features_are_present(at in 0..FEATURE_REGISTERS.len(), saved: u32, here: u32) {
            let (function, index, register, ignored_bits) = FEATURE_REGISTERS[at];
            let with = |value: u32| {
                let mut leaves = processor();
                leaves.0.retain(|l| (l.function, l.index) != (function, index));
                let mut new = leaf(function, index, [0; 4]);
                match register {
                    Register::Eax => new.eax = value,
                    Register::Ebx => new.ebx = value,
                    Register::Ecx => new.ecx = value,
                    Register::Edx => new.edx = value,
                }
                leaves.0.push(new);
                leaves
            };
            let kept = saved & !here & !ignored_bits == 0;
            prop_assert_eq!(check(&with(saved), &with(here)).is_ok(), kept);
        }
    }
}
