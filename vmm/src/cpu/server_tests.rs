//! Tests of every CPU model on the leaves that KVM supports on three server CPUs.
//!
//! The register values follow the CPU fingerprints in Firecracker's test data, which were taken under Linux 6.1. The
//! bits that Firecracker removes or that depend on the vCPU are set as `KVM_GET_SUPPORTED_CPUID` reports them. Cache,
//! topology and brand leaves are left out.

use vmm_control::{CpuConfig, CpuModel};

use super::leaves::Register::{self, Eax, Ebx, Ecx, Edx};
use super::leaves::{EMULATED_FEATURES_PSEUDO_LEAF, Leaf, Leaves};
use super::{cpuid, model, msr};
use crate::saved::cpu_model;

const ARCH_CAPABILITIES: u32 = 1 << 29;
const TILECFG: u32 = 1 << 17;
const TILEDATA: u32 = 1 << 18;

fn table(rows: &[(u32, u32, [u32; 4])]) -> Leaves {
    let common = [
        (0x6, 0, [0x4, 0, 0, 0]),
        (0xd, 2, [0x100, 0x240, 0, 0]),
        (0x4000_0000, 0, [0x4000_0001, 0x4b4d_564b, 0x564b_4d56, 0x4d]),
        (0x4000_0001, 0, [0x0100_7efb, 0, 0, 0]),
        (0x8000_0007, 0, [0, 0, 0, 0x100]),
    ];
    let leaf = |&(function, index, [eax, ebx, ecx, edx]): &(u32, u32, [u32; 4])| Leaf {
        eax,
        ebx,
        ecx,
        edx,
        ..Leaf::zero(function, index)
    };
    Leaves(rows.iter().chain(&common).map(leaf).collect())
}

fn ice_lake() -> Leaves {
    table(&[
        (0x0, 0, [0x1b, 0x756e_6547, 0x6c65_746e, 0x4965_6e69]),
        (0x1, 0, [0x0006_06a6, 0x800, 0x77fa_3223, 0x0f8b_fbff]),
        (0x7, 0, [0x2, 0xf1bf_27eb, 0x0041_5f4e, 0xac00_0410]),
        (0x7, 2, [0, 0, 0, 0x1]),
        (0xd, 0, [0x2e7, 0xa88, 0xa88, 0]),
        (0xd, 1, [0xf, 0x988, 0, 0]),
        (0xd, 5, [0x40, 0x440, 0, 0]),
        (0xd, 6, [0x200, 0x480, 0, 0]),
        (0xd, 7, [0x400, 0x680, 0, 0]),
        (0xd, 9, [0x8, 0xa80, 0, 0]),
        (0x8000_0000, 0, [0x8000_0008, 0, 0, 0]),
        (0x8000_0001, 0, [0, 0, 0x121, 0x2c10_0800]),
        (0x8000_0008, 0, [0x392e, 0x0100_d200, 0, 0]),
    ])
    .with_arch_capabilities(0x0c02_a0eb)
}

/// Sapphire Rapids in a process that may use the XSAVE components `amx`.
fn sapphire_rapids(amx: u32) -> Leaves {
    let (standard_bytes, compacted_bytes) = match amx {
        0 => (0xa88, 0x988),
        TILECFG => (0xb00, 0xa00),
        _ => (0x2b00, 0x2a00),
    };
    let mut leaves = table(&[
        (0x0, 0, [0x1f, 0x756e_6547, 0x6c65_746e, 0x4965_6e69]),
        (0x1, 0, [0x0008_06f8, 0x800, 0x77fa_3223, 0x0f8b_fbff]),
        (0x7, 0, [0x2, 0xf1bf_27eb, 0x1b41_5f4e, 0xafc1_4410]),
        (0x7, 1, [0x30, 0, 0, 0]),
        (0x7, 2, [0, 0, 0, 0x17]),
        (0xd, 0, [0x2e7 | amx, standard_bytes, standard_bytes, 0]),
        (0xd, 1, [0x1f, compacted_bytes, 0, 0]),
        (0xd, 5, [0x40, 0x440, 0, 0]),
        (0xd, 6, [0x200, 0x480, 0, 0]),
        (0xd, 7, [0x400, 0x680, 0, 0]),
        (0xd, 9, [0x8, 0xa80, 0, 0]),
        (0xd, 17, [0x40, 0xac0, 0x2, 0]),
        (0xd, 18, [0x2000, 0xb00, 0x6, 0]),
        (0x1d, 0, [0x1, 0, 0, 0]),
        (0x1d, 1, [0x0400_2000, 0x0008_0040, 0x10, 0]),
        (0x1e, 0, [0, 0x4010, 0, 0]),
        (0x8000_0000, 0, [0x8000_0008, 0, 0, 0]),
        (0x8000_0001, 0, [0, 0, 0x121, 0x2c10_0800]),
        (0x8000_0008, 0, [0x392e, 0x0100_d200, 0, 0]),
    ]);
    leaves.0.retain(|leaf| leaf.function != 0xd || leaf.index < 17 || amx >> leaf.index & 1 == 1);
    leaves.with_arch_capabilities(0x4000_0000_0c08_e0eb)
}

/// KVM reports IA32_ARCH_CAPABILITIES, which the CPU does not have.
fn genoa() -> Leaves {
    table(&[
        (0x0, 0, [0x10, 0x6874_7541, 0x444d_4163, 0x6974_6e65]),
        (0x1, 0, [0x00a1_0f11, 0x800, 0x77fa_3203, 0x078b_fbff]),
        (0x7, 0, [0x1, 0xf1bf_07ab, 0x0041_5f4e, 0xac00_0010]),
        (0x7, 1, [0x20, 0, 0, 0]),
        (0xd, 0, [0x2e7, 0x988, 0x988, 0]),
        (0xd, 1, [0xf, 0x988, 0, 0]),
        (0xd, 5, [0x40, 0x340, 0, 0]),
        (0xd, 6, [0x200, 0x380, 0, 0]),
        (0xd, 7, [0x400, 0x580, 0, 0]),
        (0xd, 9, [0x8, 0x980, 0, 0]),
        (0x8000_0000, 0, [0x8000_0021, 0x6874_7541, 0x444d_4163, 0x6974_6e65]),
        (0x8000_0001, 0, [0x00a1_0f11, 0x4000_0000, 0x00c0_03f7, 0x2fd3_fbff]),
        (0x8000_0008, 0, [0x3934, 0x1302_d205, 0x7000, 0]),
        (0x8000_0021, 0, [0x265, 0, 0, 0]),
        (EMULATED_FEATURES_PSEUDO_LEAF, 0, [0, 0, 0, ARCH_CAPABILITIES]),
    ])
    .with_arch_capabilities(0x69)
}

fn servers() -> [(&'static str, Leaves); 5] {
    [
        ("Ice Lake", ice_lake()),
        ("Genoa", genoa()),
        ("Sapphire Rapids", sapphire_rapids(TILECFG | TILEDATA)),
        ("Sapphire Rapids, Linux 6.1 without the AMX permission", sapphire_rapids(TILECFG)),
        ("Sapphire Rapids, Linux 6.4 without the AMX permission", sapphire_rapids(0)),
    ]
}

fn models() -> impl Iterator<Item = CpuModel> {
    [CpuModel::Host, CpuModel::HostNested].into_iter().chain(CpuModel::NAMED)
}

/// The CPUID of a guest that boots on this host.
fn boot(model: CpuModel, supported: &Leaves) -> Leaves {
    cpuid::for_vcpu(&model::leaves(model, supported, 39).unwrap(), CpuConfig::single_socket(model, 1), 0)
}

/// Lists the violations of the Intel SDM's rules for XSAVE (volume 1, chapter 13).
fn xsave_violations(leaves: &Leaves) -> Vec<String> {
    // Each feature, and the components that hold its registers.
    const FEATURES: [(&str, u32, Register, u32, u32); 8] = [
        ("xsave", 0x1, Ecx, 26, 0b11),
        ("avx", 0x1, Ecx, 28, 0b111),
        ("avx2", 0x7, Ebx, 5, 0b111),
        ("avx512f", 0x7, Ebx, 16, 0b1110_0111),
        ("pku", 0x7, Ecx, 3, 1 << 9),
        ("amx_bf16", 0x7, Edx, 22, TILECFG | TILEDATA),
        ("amx_tile", 0x7, Edx, 24, TILECFG | TILEDATA),
        ("amx_int8", 0x7, Edx, 25, TILECFG | TILEDATA),
    ];
    let xcr0 = leaves.value(0xd, 0, Eax);
    let mut violations = Vec::new();
    for (name, function, register, bit, components) in FEATURES {
        if leaves.value(function, 0, register) >> bit & 1 == 1 && xcr0 & components != components {
            violations.push(format!("{name} lacks its state"));
        }
    }
    // XSETBV accepts all components of such a group, or none.
    for group in [0b1_1000, 0b1110_0000, TILECFG | TILEDATA] {
        if ![0, group].contains(&(xcr0 & group)) {
            violations.push(format!("XSETBV faults on {xcr0:#x}"));
        }
    }
    let mut end = if xcr0 == 0 { 0 } else { 576 };
    for component in 2..32 {
        let (bytes, offset) = (leaves.value(0xd, component, Eax), leaves.value(0xd, component, Ebx));
        if (bytes > 0) != (xcr0 >> component & 1 == 1) {
            violations.push(format!("component {component} has {bytes} bytes"));
        }
        end = end.max(offset + bytes);
    }
    if leaves.value(0xd, 0, Ecx) != end {
        violations.push(format!("the XSAVE area does not end at {end}"));
    }
    let has_tiles = leaves.value(0x7, 0, Edx) >> 24 & 1 == 1;
    if [leaves.value(0x1d, 1, Eax), leaves.value(0x1e, 0, Ebx)].iter().any(|value| (*value != 0) != has_tiles) {
        violations.push("the tile leaves contradict amx_tile".to_owned());
    }
    violations
}

#[test]
fn features_match_xsave_components_in_every_model() {
    for (server, supported) in servers() {
        for model in models() {
            let guest = boot(model, &supported);
            assert_eq!(xsave_violations(&guest), [""; 0], "{model} on {server}");
            assert_eq!(cpu_model::check(&guest, &supported), Ok(()), "{model} on {server}");
        }
    }
}

#[test]
fn amx_is_exposed_whole_or_not_at_all() {
    let permitted = sapphire_rapids(TILECFG | TILEDATA);
    assert_eq!(model::leaves(CpuModel::HostNested, &permitted, 39).unwrap(), permitted);
    for amx in [0, TILECFG] {
        let guest = boot(CpuModel::Host, &sapphire_rapids(amx));
        assert_eq!((guest.value(0x7, 0, Edx), guest.value(0xd, 0, Eax)), (0xac81_4410, 0x2e7));
        // A guest with AMX cannot migrate to a process without the permission.
        assert!(cpu_model::check(&boot(CpuModel::Host, &permitted), &sapphire_rapids(amx)).is_err());
    }
}

#[test]
fn arch_capabilities_are_exposed_only_if_the_cpu_has_them() {
    for model in [CpuModel::Host, CpuModel::HostNested] {
        let amd = boot(model, &genoa());
        assert_eq!((amd.value(0x7, 0, Edx), amd.arch_capabilities()), (0x8c00_0010, 0), "{model}");
        assert!(!msr::is_exposed(msr::ARCH_CAPABILITIES, &amd));
        let intel = boot(model, &ice_lake());
        assert_eq!((intel.value(0x7, 0, Edx), intel.arch_capabilities()), (0xac00_0410, 0x0c02_a0eb), "{model}");
    }
}

#[test]
fn host_model_follows_this_cpu_in_arch_capabilities_with_kvm() {
    let supported = cpuid::supported(&crate::machine::kvm::open().unwrap()).unwrap();
    let in_hardware = std::arch::x86_64::__cpuid_count(0x7, 0).edx & ARCH_CAPABILITIES;
    let guest = boot(CpuModel::Host, &supported);
    assert_eq!(guest.value(0x7, 0, Edx) & ARCH_CAPABILITIES, supported.value(0x7, 0, Edx) & in_hardware);
}

/// Earlier releases passed KVM's leaves on unchanged, and did not request the AMX permission.
#[test]
fn guests_of_earlier_releases_are_still_accepted() {
    let permitted = sapphire_rapids(TILECFG | TILEDATA);
    for (saved, here) in
        [(genoa(), genoa()), (sapphire_rapids(0), permitted.clone()), (sapphire_rapids(TILECFG), permitted)]
    {
        let saved = cpuid::for_vcpu(&saved, CpuConfig::single_socket(CpuModel::Host, 1), 0);
        assert_eq!(cpu_model::check(&saved, &here), Ok(()));
    }
    let mut earlier = genoa();
    earlier.0.retain(|leaf| leaf.function != EMULATED_FEATURES_PSEUDO_LEAF);
    assert_eq!(cpu_model::fingerprint(&earlier), cpu_model::fingerprint(&genoa()));
}
