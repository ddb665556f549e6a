//! Value types for CPUID leaves and their registers. IA32_ARCH_CAPABILITIES enumerates features as CPUID does, so it is
//! stored as a pseudo-leaf.

use kvm_bindings::{CpuId, KVM_CPUID_FLAG_SIGNIFCANT_INDEX, kvm_cpuid_entry2};
use serde::{Deserialize, Serialize};

const LEAF_CACHES: u32 = 0x4;
const LEAF_EXTENDED_FEATURES: u32 = 0x7;
const LEAF_TOPOLOGY: u32 = 0xb;
const LEAF_XSAVE: u32 = 0xd;
const LEAF_TOPOLOGY_V2: u32 = 0x1f;
const LEAF_AMD_CACHES: u32 = 0x8000_001d;

/// The functions, among those that the VMM builds, that have subleaves selected by ECX.
const INDEXED_FUNCTIONS: [u32; 6] =
    [LEAF_CACHES, LEAF_EXTENDED_FEATURES, LEAF_TOPOLOGY, LEAF_XSAVE, LEAF_TOPOLOGY_V2, LEAF_AMD_CACHES];

/// Start of the pseudo-leaf range, which no CPU uses. It holds feature data that is not passed to KVM as CPUID.
const PSEUDO_LEAF_BASE: u32 = 0xfffe_0000;
/// Base of the Hyper-V leaves that KVM supports ([`super::hyperv`]). Their real base, 0x4000_0000, collides with KVM's
/// leaves.
pub const HYPERV_PSEUDO_LEAF_BASE: u32 = PSEUDO_LEAF_BASE;
/// IA32_ARCH_CAPABILITIES: the low half in EAX, the high half in EDX.
pub const ARCH_CAPABILITIES: u32 = 0xffff_010a;
/// The bits of leaf 7 that KVM supports although the host's CPU lacks them. Only EDX is filled in.
pub(crate) const EMULATED_FEATURES_PSEUDO_LEAF: u32 = 0xffff_0007;

/// One CPUID leaf. Mirrors KVM's struct field by field, so that saved state is human-readable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Leaf {
    pub function: u32,
    pub index: u32,
    /// `KVM_CPUID_FLAG_SIGNIFCANT_INDEX`.
    pub flags: u32,
    pub eax: u32,
    pub ebx: u32,
    pub ecx: u32,
    pub edx: u32,
}

impl Leaf {
    pub fn zero(function: u32, index: u32) -> Self {
        let flags = if INDEXED_FUNCTIONS.contains(&function) { KVM_CPUID_FLAG_SIGNIFCANT_INDEX } else { 0 };
        Self { function, index, flags, eax: 0, ebx: 0, ecx: 0, edx: 0 }
    }
}

impl From<&kvm_cpuid_entry2> for Leaf {
    fn from(entry: &kvm_cpuid_entry2) -> Self {
        let kvm_cpuid_entry2 { function, index, flags, eax, ebx, ecx, edx, .. } = *entry;
        Self { function, index, flags, eax, ebx, ecx, edx }
    }
}

impl From<&Leaf> for kvm_cpuid_entry2 {
    fn from(leaf: &Leaf) -> Self {
        let Leaf { function, index, flags, eax, ebx, ecx, edx } = *leaf;
        Self { function, index, flags, eax, ebx, ecx, edx, ..Default::default() }
    }
}

/// All leaves of one CPU.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Leaves(pub Vec<Leaf>);

impl From<&CpuId> for Leaves {
    fn from(cpuid: &CpuId) -> Self {
        Self(cpuid.as_slice().iter().map(Leaf::from).collect())
    }
}

impl Leaves {
    /// The real CPUID leaves, without pseudo-leaves.
    pub fn real_leaves(&self) -> impl Iterator<Item = &Leaf> {
        self.0.iter().filter(|leaf| leaf.function < PSEUDO_LEAF_BASE)
    }

    /// Converts to KVM's format. Returns `None` if there are more leaves than KVM accepts.
    pub fn to_kvm(&self) -> Option<CpuId> {
        let entries: Vec<_> = self.real_leaves().map(kvm_cpuid_entry2::from).collect();
        CpuId::from_entries(&entries).ok().filter(|_| entries.len() <= kvm_bindings::KVM_MAX_CPUID_ENTRIES)
    }

    pub fn get(&self, function: u32, index: u32) -> Option<&Leaf> {
        self.0.iter().find(|leaf| leaf.function == function && leaf.index == index)
    }

    /// Returns one register of a leaf, or zero if the leaf is absent.
    pub fn value(&self, function: u32, index: u32, register: Register) -> u32 {
        self.get(function, index).map_or(0, |leaf| register.get(leaf))
    }

    /// IA32_ARCH_CAPABILITIES, or 0 if absent.
    pub fn arch_capabilities(&self) -> u64 {
        let half = |register| u64::from(self.value(ARCH_CAPABILITIES, 0, register));
        half(Register::Edx) << 32 | half(Register::Eax)
    }

    pub fn with_arch_capabilities(mut self, value: u64) -> Self {
        let leaf = self.entry(ARCH_CAPABILITIES, 0);
        (leaf.eax, leaf.edx) = (value as u32, (value >> 32) as u32);
        self
    }

    /// Returns a mutable leaf, inserting a zeroed one if it is absent.
    pub fn entry(&mut self, function: u32, index: u32) -> &mut Leaf {
        let position = self.0.iter().position(|leaf| leaf.function == function && leaf.index == index);
        let position = position.unwrap_or_else(|| {
            self.0.push(Leaf::zero(function, index));
            self.0.len() - 1
        });
        &mut self.0[position]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Register {
    Eax,
    Ebx,
    Ecx,
    Edx,
}

impl Register {
    pub fn get(self, leaf: &Leaf) -> u32 {
        match self {
            Self::Eax => leaf.eax,
            Self::Ebx => leaf.ebx,
            Self::Ecx => leaf.ecx,
            Self::Edx => leaf.edx,
        }
    }

    pub fn get_mut(self, leaf: &mut Leaf) -> &mut u32 {
        match self {
            Self::Eax => &mut leaf.eax,
            Self::Ebx => &mut leaf.ebx,
            Self::Ecx => &mut leaf.ecx,
            Self::Edx => &mut leaf.edx,
        }
    }
}
