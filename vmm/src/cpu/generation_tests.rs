//! Tests of CPU model versions 5 to 7 against processor generations.
//!
//! The features of each generation are those of QEMU 10.0's CPU model, as `query-cpu-model-expansion` lists them.

use std::collections::BTreeSet;

use vmm_control::CpuModel::{self, *};

use super::leaves::Register::{self, Eax, Ebx, Ecx, Edx};
use super::leaves::{Leaf, Leaves};
use super::model::leaves;
use super::model_tests::host;
use crate::saved::cpu_model::{self, CpuIdentity};

const INTEL: &str = "GenuineIntel";
const AMD: &str = "AuthenticAMD";
const NEW_MODELS: [CpuModel; 6] = [X86_64V3R5, X86_64V3R6, X86_64V3R7, X86_64V4, X86_64V4R6, X86_64V4R7];

/// QEMU's name of a feature, and its leaf, subleaf, register and bit.
const BITS: [(&str, u32, u32, Register, u32); 23] = [
    ("rdrand", 0x1, 0, Ecx, 30),
    ("erms", 0x7, 0, Ebx, 9),
    ("avx512f", 0x7, 0, Ebx, 16),
    ("avx512dq", 0x7, 0, Ebx, 17),
    ("adx", 0x7, 0, Ebx, 19),
    ("smap", 0x7, 0, Ebx, 20),
    ("avx512ifma", 0x7, 0, Ebx, 21),
    ("avx512cd", 0x7, 0, Ebx, 28),
    ("sha-ni", 0x7, 0, Ebx, 29),
    ("avx512bw", 0x7, 0, Ebx, 30),
    ("avx512vl", 0x7, 0, Ebx, 31),
    ("avx512vbmi", 0x7, 0, Ecx, 1),
    ("avx512vbmi2", 0x7, 0, Ecx, 6),
    ("gfni", 0x7, 0, Ecx, 8),
    ("vaes", 0x7, 0, Ecx, 9),
    ("vpclmulqdq", 0x7, 0, Ecx, 10),
    ("avx512vnni", 0x7, 0, Ecx, 11),
    ("avx512bitalg", 0x7, 0, Ecx, 12),
    ("avx512-vpopcntdq", 0x7, 0, Ecx, 14),
    ("xsaveopt", 0xd, 1, Eax, 0),
    ("3dnowprefetch", 0x8000_0001, 0, Ecx, 8),
    ("pdpe1gb", 0x8000_0001, 0, Edx, 26),
    ("rdtscp", 0x8000_0001, 0, Edx, 27),
];

const HASWELL: &str = "rdtscp rdrand erms xsaveopt";
const BROADWELL: &str = "adx 3dnowprefetch smap";
const ZEN: &str = "rdtscp pdpe1gb rdrand xsaveopt adx 3dnowprefetch smap";
const AVX512: &str = "avx512f avx512dq avx512cd avx512bw avx512vl";
const VECTOR_CRYPTO: &str = "vaes vpclmulqdq";
const LATER_AVX512: &str = "avx512vnni avx512ifma avx512vbmi avx512vbmi2 avx512bitalg avx512-vpopcntdq gfni";

fn names(lists: &[&'static str]) -> BTreeSet<&'static str> {
    lists.iter().flat_map(|list| list.split(' ')).collect()
}

/// The leaves of a host that has exactly the released model `base` and the features in `lists`.
fn generation(vendor: &str, base: CpuModel, lists: &[&'static str]) -> Leaves {
    let mut supported = leaves(base, &host(vendor), 39).unwrap();
    for name in names(lists) {
        let (_, function, index, register, bit) = BITS.into_iter().find(|row| row.0 == name).unwrap();
        *register.get_mut(supported.entry(function, index)) |= 1 << bit;
    }
    if lists.contains(&AVX512) {
        supported.entry(0xd, 0).eax |= 0xe0;
        let offsets = if vendor == INTEL { [0x440, 0x480, 0x680] } else { [0x340, 0x380, 0x580] };
        for ((index, eax), ebx) in (5..).zip([0x40, 0x200, 0x400]).zip(offsets) {
            *supported.entry(0xd, index) = Leaf { eax, ebx, ..Leaf::zero(0xd, index) };
        }
    }
    supported
}

#[test]
fn each_generation_offers_only_the_versions_that_it_can_run() {
    let check = |name: &str, vendor: &str, base: CpuModel, lists: &[&'static str], expected: &[CpuModel]| {
        let supported = generation(vendor, base, lists);
        let offered: Vec<_> = NEW_MODELS.into_iter().filter(|model| leaves(*model, &supported, 39).is_ok()).collect();
        assert_eq!(offered, expected, "{name}");
        for model in offered.into_iter().chain([base]) {
            let guest = leaves(model, &supported, 39).unwrap();
            assert_eq!(cpu_model::check(&guest, &supported), Ok(()), "{model} on {name}");
        }
    };
    check("Nehalem", INTEL, X86_64V2, &[], &[]);
    check("IvyBridge", INTEL, X86_64V2R3, &[HASWELL], &[]);
    check("Haswell", INTEL, X86_64V3R3, &[HASWELL], &[X86_64V3R5]);
    check("Broadwell", INTEL, X86_64V3R3, &[HASWELL, BROADWELL], &[X86_64V3R5]);
    let skylake = [HASWELL, BROADWELL, "pdpe1gb", AVX512];
    check("Skylake-Server", INTEL, X86_64V3R3, &skylake, &[X86_64V3R5, X86_64V4]);
    let cascade_lake = [&skylake[..], &["avx512vnni"]].concat();
    check("Cascadelake-Server", INTEL, X86_64V3R4, &cascade_lake, &[X86_64V3R5, X86_64V3R6, X86_64V4, X86_64V4R6]);
    let ice_lake = [&skylake[..], &["sha-ni", VECTOR_CRYPTO, LATER_AVX512]].concat();
    check("Icelake-Server, SapphireRapids", INTEL, X86_64V3R4, &ice_lake, &NEW_MODELS);
    let sierra_forest = [HASWELL, BROADWELL, "pdpe1gb sha-ni gfni", VECTOR_CRYPTO];
    check("SierraForest", INTEL, X86_64V3R4, &sierra_forest, &NEW_MODELS[..3]);

    check("Opteron_G5", AMD, X86_64V2R3, &["rdtscp pdpe1gb 3dnowprefetch"], &[]);
    check("Dhyana", "HygonGenuine", X86_64V3R3, &[ZEN], &[]);
    check("EPYC, EPYC-Rome", AMD, X86_64V3R3, &[ZEN, "sha-ni"], &[X86_64V3R5]);
    check("EPYC-Milan with ERMS disabled", AMD, X86_64V3R4, &[ZEN, "sha-ni", VECTOR_CRYPTO], &NEW_MODELS[..2]);
    check("EPYC-Milan-v2", AMD, X86_64V3R4, &[ZEN, "sha-ni erms", VECTOR_CRYPTO], &NEW_MODELS[..3]);
    check("EPYC-Genoa", AMD, X86_64V3R4, &[ZEN, "sha-ni erms", VECTOR_CRYPTO, AVX512, LATER_AVX512], &NEW_MODELS);
}

/// Pins the features of these versions. Any change requires a new version.
#[test]
fn versions_5_to_7_add_exactly_these_features() {
    let check = |vendor: &str, model: CpuModel, base: CpuModel, lists: &[&'static str]| {
        let (guest, expected) = (leaves(model, &host(vendor), 39).unwrap(), generation(vendor, base, lists));
        assert_eq!(cpu_model::check(&guest, &expected), Ok(()), "{model} on {vendor} has too many features");
        assert_eq!(cpu_model::check(&expected, &guest), Ok(()), "{model} on {vendor} has too few features");
    };
    check(INTEL, X86_64V3R5, X86_64V3R3, &[HASWELL]);
    check(INTEL, X86_64V3R6, X86_64V3R4, &[HASWELL, BROADWELL, "pdpe1gb"]);
    check(INTEL, X86_64V3R7, X86_64V3R4, &[HASWELL, BROADWELL, "pdpe1gb sha-ni", VECTOR_CRYPTO]);
    check(INTEL, X86_64V4, X86_64V3R3, &[HASWELL, BROADWELL, "pdpe1gb", AVX512]);
    check(INTEL, X86_64V4R6, X86_64V3R4, &[HASWELL, BROADWELL, "pdpe1gb avx512vnni", AVX512]);
    check(INTEL, X86_64V4R7, X86_64V3R4, &[HASWELL, BROADWELL, "pdpe1gb sha-ni", VECTOR_CRYPTO, AVX512, LATER_AVX512]);
    check(AMD, X86_64V3R5, X86_64V3R3, &[ZEN, "sha-ni"]);
    check(AMD, X86_64V3R6, X86_64V3R4, &[ZEN, "sha-ni"]);
    check(AMD, X86_64V3R7, X86_64V3R4, &[ZEN, "sha-ni erms", VECTOR_CRYPTO]);
    check(AMD, X86_64V4, X86_64V3R3, &[ZEN, "sha-ni", AVX512]);
    check(AMD, X86_64V4R6, X86_64V3R4, &[ZEN, "sha-ni avx512vnni", AVX512]);
    check(AMD, X86_64V4R7, X86_64V3R4, &[ZEN, "sha-ni erms", VECTOR_CRYPTO, AVX512, LATER_AVX512]);
}

#[test]
fn amd_models_that_need_zen_3_report_its_family() {
    let zen_1 = [X86_64V2R4, X86_64V3R4, X86_64V3R5].map(|model| (model, 0x17));
    let zen_3 = [X86_64V3R6, X86_64V3R7, X86_64V4, X86_64V4R6, X86_64V4R7].map(|model| (model, 0x19));
    for (model, family) in zen_1.into_iter().chain(zen_3) {
        let guest = leaves(model, &host(AMD), 39).unwrap();
        assert_eq!(CpuIdentity::from_cpuid(&guest).family, family, "{model}");
        assert_eq!(guest.value(0x8000_0001, 0, Eax), guest.value(0x1, 0, Eax), "{model}");
    }
}

#[test]
fn level_4_requires_the_xsave_layout_of_its_vendor() {
    for (vendor, area_bytes, family_and_model) in [(INTEL, 0xa80, (0x6, 0x55)), (AMD, 0x980, (0x19, 0x1))] {
        let guest = leaves(X86_64V4, &host(vendor), 39).unwrap();
        assert_eq!((guest.value(0xd, 0, Eax), guest.value(0xd, 0, Ecx)), (0xe7, area_bytes), "{vendor}");
        assert_eq!((CpuIdentity::from_cpuid(&guest).family, CpuIdentity::from_cpuid(&guest).model), family_and_model);
    }
    // An AMD CPU behind a hypervisor that reports Intel's offset.
    let mut supported = host(AMD);
    supported.entry(0xd, 5).ebx = 0x440;
    assert_eq!(leaves(X86_64V4, &supported, 39).unwrap_err().missing, ["opmask state of 64 bytes at offset 832"]);
    assert!(leaves(X86_64V3R7, &supported, 39).is_ok());
}
