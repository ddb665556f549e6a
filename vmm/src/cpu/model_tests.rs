//! Tests of the CPUID values of named CPU models.

use std::collections::BTreeSet;

use proptest::prelude::*;
use vmm_control::{CpuConfig, CpuModel};

use super::cpuid;
use super::features::{features, has_feature, set_feature};
use super::leaves::{Leaf, Leaves, Register};
use super::model::*;
use crate::saved::cpu_model::{self, CpuIdentity};

const V2: CpuModel = CpuModel::X86_64V2;
const V3: CpuModel = CpuModel::X86_64V3;
/// A superset of all other named models.
const HIGHEST: CpuModel = CpuModel::X86_64V4R7;

/// The leaves that KVM supports on a host with the features of the highest model and little else.
pub(crate) fn host(vendor: &str) -> Leaves {
    let mut leaves = Leaves::default();
    let dwords: Vec<u32> = vendor.as_bytes().as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
    *leaves.entry(0, 0) = Leaf { eax: 0x1c, ebx: dwords[0], edx: dwords[1], ecx: dwords[2], ..Leaf::zero(0, 0) };
    for feature in features(HIGHEST, CpuVendor::from_leaves(&leaves)) {
        set_feature(&mut leaves, feature, true);
    }
    leaves.entry(0x1, 0).eax = 0x000c_06f2;
    *leaves.entry(0xd, 2) = Leaf { eax: 256, ebx: 576, ..Leaf::zero(0xd, 2) };
    let opmask = if vendor == "GenuineIntel" { 1088 } else { 832 };
    for (index, eax, ebx) in [(5, 64, opmask), (6, 512, opmask + 64), (7, 1024, opmask + 576)] {
        *leaves.entry(0xd, index) = Leaf { eax, ebx, ..Leaf::zero(0xd, index) };
    }
    leaves.entry(0x8000_0008, 0).eax = 0x3930;
    leaves
}

/// Generates hosts with arbitrary bits set in the leaves that a guest reads, on top of those that a model needs.
fn any_host() -> impl Strategy<Value = Leaves> {
    const FUNCTIONS: [(u32, u32); 26] = [
        (0x1, 0),
        (0x2, 0),
        (0x4, 0),
        (0x4, 3),
        (0x5, 0),
        (0x6, 0),
        (0x7, 0),
        (0x7, 1),
        (0x7, 2),
        (0xa, 0),
        (0xb, 0),
        (0xd, 0),
        (0xd, 1),
        (0xd, 9),
        (0x14, 0),
        (0x1f, 0),
        (0x4000_0000, 0),
        (0x4000_0001, 0),
        (0x8000_0000, 0),
        (0x8000_0001, 0),
        (0x8000_0004, 0),
        (0x8000_0006, 0),
        (0x8000_0007, 0),
        (0x8000_000a, 0),
        (0x8000_001d, 1),
        (0x8000_0021, 0),
    ];
    let values = prop::collection::vec(any::<[u32; 4]>(), FUNCTIONS.len());
    (values, 39u32..=52, prop::option::of(0..features(HIGHEST, CpuVendor::Intel).count())).prop_map(
        |(values, address_bits, lost)| {
            let mut leaves = host("GenuineIntel");
            for ((function, index), [eax, ebx, ecx, edx]) in FUNCTIONS.into_iter().zip(values) {
                let leaf = leaves.entry(function, index);
                leaf.eax |= eax;
                leaf.ebx |= ebx;
                leaf.ecx |= ecx;
                leaf.edx |= edx;
            }
            leaves.entry(0x8000_0008, 0).eax = 57 << 8 | address_bits;
            if let Some(feature) = lost.and_then(|lost| features(HIGHEST, CpuVendor::Intel).nth(lost)) {
                set_feature(&mut leaves, feature, false);
            }
            leaves
        },
    )
}

fn any_model() -> impl Strategy<Value = CpuModel> {
    prop::sample::select(&CpuModel::NAMED[..])
}

/// Names of the features set in `leaves`.
fn names(leaves: &Leaves) -> BTreeSet<&'static str> {
    features(HIGHEST, CpuVendor::from_leaves(leaves))
        .filter(|feature| has_feature(leaves, feature))
        .map(|(name, ..)| *name)
        .collect()
}

fn functions(leaves: &Leaves) -> BTreeSet<(u32, u32)> {
    leaves.0.iter().map(|leaf| (leaf.function, leaf.index)).collect()
}

#[test]
fn every_feature_has_one_bit_and_one_name() {
    for cpu_vendor in [CpuVendor::Intel, CpuVendor::Amd] {
        let all = || features(HIGHEST, cpu_vendor);
        let places: BTreeSet<_> = all().map(|(_, function, register, bit)| (function, *register as u8, bit)).collect();
        let names: BTreeSet<_> = all().map(|(name, ..)| name).collect();
        assert_eq!((places.len(), names.len()), (all().count(), all().count()));
    }
}

#[test]
fn each_level_and_version_has_what_the_one_below_it_has() {
    let more = |vendor: &str, model, than| {
        let host = host(vendor);
        let (less, more) = (leaves(than, &host, 39).unwrap(), leaves(model, &host, 39).unwrap());
        assert!(names(&less).is_subset(&names(&more)), "{model}");
        names(&more).difference(&names(&less)).copied().collect::<Vec<_>>()
    };
    let expected =
        ["abm", "avx", "avx state", "avx2", "bmi1", "bmi2", "f16c", "fma", "movbe", "sse state", "x87 state", "xsave"];
    assert_eq!(more("AuthenticAMD", V3, V2), expected);
    use CpuModel::*;
    let (intel, amd) = ("GenuineIntel", "AuthenticAMD");
    assert_eq!(more(intel, X86_64V2R2, V2), ["aes", "pcid", "pclmulqdq"]);
    assert_eq!(more(amd, X86_64V3R2, V3), ["aes", "fsgsbase", "pclmulqdq", "smep"]);
    assert_eq!(more(intel, X86_64V3R3, X86_64V3R2), ["md_clear", "spec_ctrl", "ssbd", "stibp"]);
    assert_eq!(more(amd, X86_64V2R3, X86_64V2R2), ["ibpb", "virt_ssbd"]);
    let mitigated = ["arch_capabilities", "ibrs_all", "mds_no", "rdcl_no", "skip_l1dfl_vmentry"];
    assert_eq!(more(intel, X86_64V2R4, X86_64V2R3), mitigated);
    assert_eq!(more(amd, X86_64V3R4, X86_64V3R3), ["amd_ssbd", "amd_stibp", "ibrs", "invpcid", "pcid", "smap"]);
}

#[test]
fn nested_virtualization_is_opt_in() {
    let plain = host("AuthenticAMD");
    for (vendor, function, bit) in [("GenuineIntel", 0x1, 5), ("AuthenticAMD", 0x8000_0001, 2)] {
        let mut supported = host(vendor);
        supported.entry(function, 0).ecx |= 1 << bit;
        *supported.entry(0x8000_000a, 0) = Leaf { eax: 1, ebx: 8, edx: 0xff, ..Leaf::zero(0x8000_000a, 0) };
        assert_eq!(leaves(CpuModel::HostNested, &supported, 39).unwrap(), supported);
        let mut without = supported.clone();
        without.entry(function, 0).ecx &= !(1 << bit);
        *without.entry(0x8000_000a, 0) = Leaf::zero(0x8000_000a, 0);
        assert_eq!(leaves(CpuModel::Host, &supported, 39).unwrap(), without);
        // A host with nested virtualization accepts guests both with and without it.
        assert_eq!(cpu_model::check(&supported, &supported), Ok(()));
        assert_eq!(cpu_model::check(&without, &supported), Ok(()));
    }
    let message = leaves(CpuModel::HostNested, &plain, 39).unwrap_err().to_string();
    assert!(message.contains("host-nested") && message.contains("nested=1"), "{message}");
}

/// Pins the guest-visible registers of these models. Any change requires a new model.
#[test]
fn named_models_are_stable() {
    let mut host = host("GenuineIntel");
    host.entry(0x7, 0).ebx = u32::MAX;
    host.entry(0x1, 0).ecx = u32::MAX;
    let v3 = leaves(V3, &host, 39).unwrap();
    let value = |function, index, register| v3.value(function, index, register);
    use Register::*;
    assert_eq!(value(0, 0, Eax), 0xd);
    assert_eq!(value(0x1, 0, Eax), 0x0003_06c3);
    assert_eq!(value(0x1, 0, Ecx), 0xb5f8_3201);
    assert_eq!(value(0x1, 0, Edx), 0x078b_fbfd);
    assert_eq!(value(0x7, 0, Ebx), 1 << 3 | 1 << 5 | 1 << 8);
    assert_eq!((value(0xd, 0, Eax), value(0xd, 0, Ecx), value(0xd, 1, Eax)), (7, 832, 0));
    assert_eq!((value(0xd, 2, Eax), value(0xd, 2, Ebx)), (256, 576));
    assert_eq!(value(0x8000_0001, 0, Ecx), 1 << 5 | 1);
    assert_eq!(value(0x8000_0001, 0, Edx), 0x2010_0800);
    assert_eq!(value(0x8000_0008, 0, Eax), 0x3027);
    assert_eq!(value(0x4000_0001, 0, Eax), 0x0100_7efb);
    assert_eq!(value(0x8000_0007, 0, Edx), 0, "no invariant TSC: the guest uses kvmclock");
    let name = CpuIdentity::from_cpuid(&v3);
    assert_eq!(name.to_string(), "GenuineIntel family 0x6 model 0x3c stepping 3 (Quorate x86-64-v3 processor)");

    let mitigated = leaves(CpuModel::X86_64V3R4, &host, 39).unwrap();
    assert_eq!(mitigated.value(0x1, 0, Ecx), 0xb5f8_3201 | 1 << 1 | 1 << 17 | 1 << 25);
    assert_eq!(mitigated.value(0x7, 0, Ebx), 1 | 1 << 3 | 1 << 5 | 1 << 7 | 1 << 8 | 1 << 10 | 1 << 20);
    assert_eq!((mitigated.value(0x7, 0, Edx), mitigated.arch_capabilities()), (0xac00_0400, 0b10_1011));

    let v2 = leaves(V2, &host, 45).unwrap();
    assert_eq!(v2.value(0x1, 0, Ecx), 1 | 1 << 9 | 1 << 13 | 1 << 19 | 1 << 20 | 1 << 21 | 1 << 23 | 1 << 24 | 1 << 31);
    assert!(v2.get(0xd, 0).is_none() && v2.get(0x7, 0).is_none(), "no extended state, no newer features");
    assert_eq!(v2.value(0x8000_0008, 0, Eax), 0x302d);
    assert_eq!(CpuIdentity::from_cpuid(&v2).brand, "Quorate x86-64-v2 processor");
}

#[test]
fn error_lists_exactly_the_missing_features() {
    for (name, function, register, bit) in features(V3, CpuVendor::Intel) {
        let mut less = host("GenuineIntel");
        *register.get_mut(less.entry(*function, 0)) &= !(1 << bit);
        let error = leaves(V3, &less, 39).unwrap_err();
        assert_eq!(error.missing, [*name]);
        assert_eq!(
            leaves(V2, &less, 39).is_ok(),
            !features(V2, CpuVendor::Intel).any(|(needed, ..)| needed == name),
            "{name}"
        );
        assert!(leaves(CpuModel::Host, &less, 39).is_ok());
    }
    let mut old = host("GenuineIntel");
    old.entry(0x7, 0).ebx = 0;
    old.entry(0xd, 2).ebx = 640;
    let message = leaves(V3, &old, 49).unwrap_err().to_string();
    assert_eq!(
        message,
        "this host cannot run CPU model x86-64-v3: its KVM does not support bmi1, avx2, bmi2, avx state of 256 bytes \
         at offset 576, 49 physical address bits; choose a lower CPU model, or start the VM on a host that supports \
         it"
    );
    assert_eq!(leaves(V2, &old, 49).unwrap_err().missing, ["49 physical address bits"]);
    assert!(leaves(V2, &Leaves::default(), 39).is_err());
}

/// Vendors differ only in the signature, the cache leaves and the AMD-specific leaves.
#[test]
fn vendors_differ_in_their_own_leaves() {
    let (intel, amd) = (leaves(V3, &host("GenuineIntel"), 39).unwrap(), leaves(V3, &host("AuthenticAMD"), 39).unwrap());
    let vendor_specific =
        [0, 0x1, 0x2, 0x4, 0x8000_0000, 0x8000_0001, 0x8000_0005, 0x8000_0006, 0x8000_001d, 0x8000_001e];
    for (function, index) in functions(&intel).union(&functions(&amd)) {
        let differs = intel.get(*function, *index) != amd.get(*function, *index);
        assert_eq!(differs, vendor_specific.contains(function), "{function:#x}.{index}");
    }
    assert_eq!(CpuIdentity::from_cpuid(&amd).family, 0x17);
    assert_eq!(amd.value(0x8000_0001, 0, Register::Edx), 0x2010_0800 | 0x0183_f3ff & 0x078b_fbfd);
    let hygon = leaves(V3, &host("HygonGenuine"), 39).unwrap();
    assert_eq!(functions(&hygon), functions(&amd));
}

#[test]
fn legacy_and_current_cache_leaves_agree() {
    let amd = leaves(V2, &host("AuthenticAMD"), 39).unwrap();
    let kib = |index| {
        let leaf = amd.get(0x8000_001d, index).unwrap();
        ((leaf.ebx >> 22) + 1) * ((leaf.ebx & 0xfff) + 1) * (leaf.ecx + 1) / 1024
    };
    assert_eq!([kib(0), kib(1), kib(2), kib(3)], [32, 32, 512, 16384]);
    assert_eq!(amd.get(0x8000_001d, 4), Some(&Leaf::zero(0x8000_001d, 4)), "list terminator");
    assert_eq!(amd.value(0x8000_0005, 0, Register::Ecx) >> 24, 32);
    assert_eq!(amd.value(0x8000_0006, 0, Register::Ecx) >> 16, 512);
    assert_eq!((amd.value(0x8000_0006, 0, Register::Edx) >> 18) * 512, 16384);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    /// A model's CPUID passes the compatibility check on every host that can run the model, whatever else the host has.
    #[test]
    fn model_is_a_subset_of_every_compatible_host(first in any_host(), second in any_host(), model in any_model(), vcpu in 0u16..6) {
        let (Ok(guest_cpuid), Ok(_)) = (leaves(model, &first, 39), leaves(model, &second, 39)) else {
            return Ok(());
        };
        let cpu = CpuConfig { model, sockets: 1, cores: 3, threads: 2 };
        let vcpu_leaves = cpuid::for_vcpu(&guest_cpuid, cpu, vcpu);
        prop_assert_eq!(cpu_model::check(&vcpu_leaves, &first), Ok(()));
        prop_assert_eq!(cpu_model::check(&vcpu_leaves, &second), Ok(()));
    }

    /// A model's CPUID is identical on any two hosts, and a host that lacks features names them.
    #[test]
    fn a_model_is_the_same_on_every_host(first in any_host(), second in any_host(), model in any_model()) {
        let needed: BTreeSet<_> = features(model, CpuVendor::Intel).map(|(name, ..)| *name).collect();
        match (leaves(model, &first, 39), leaves(model, &second, 39)) {
            (Ok(one), Ok(other)) => prop_assert_eq!(one, other),
            (Err(error), _) | (_, Err(error)) => {
                prop_assert!(!error.missing.is_empty());
                prop_assert!(error.missing.iter().all(|name| needed.contains(name.as_str())), "{}", error);
            }
        }
    }
}
