//! Tests of the vCPU topology as operating systems derive it from CPUID.

use std::collections::BTreeSet;

use vmm_control::{CpuConfig, CpuModel};

use super::cpuid::for_vcpu;
use super::leaves::{Leaf, Leaves, Register};
use super::model;
use super::model_tests::host;

fn cpu_config(sockets: u16, cores: u16, threads: u16) -> CpuConfig {
    CpuConfig { model: CpuModel::X86_64V3, sockets, cores, threads }
}

fn leaves_per_vcpu(vendor: &str, cpu: CpuConfig) -> Vec<Leaves> {
    let leaves = model::leaves(cpu.model, &host(vendor), 39).unwrap();
    (0..cpu.sockets * cpu.cores * cpu.threads).map(|vcpu| for_vcpu(&leaves, cpu, vcpu)).collect()
}

#[test]
fn three_vcpus_are_three_cores_of_one_socket() {
    // As KVM returns them: with missing or surplus topology levels.
    let given = Leaves(
        [(0, 0), (0x1, 0), (0xb, 0), (0xb, 1), (0xb, 5), (0x1f, 0), (0x8000_0008, 0), (0x8000_001e, 0)]
            .map(|(function, index)| Leaf { eax: 0x1f, ..Leaf::zero(function, index) })
            .to_vec(),
    );
    let vcpu_leaves = for_vcpu(&given, CpuConfig::single_socket(CpuModel::Host, 3), 2);
    let features = vcpu_leaves.get(0x1, 0).unwrap();
    assert_eq!((features.ebx >> 24, (features.ebx >> 16) & 0xff), (2, 4));
    assert_ne!(features.ecx & 1 << 31, 0, "hypervisor bit");
    for function in [0xb, 0x1f] {
        let level = |index| vcpu_leaves.get(function, index).map(|leaf| (leaf.eax, leaf.ebx, leaf.ecx, leaf.edx));
        assert_eq!(level(0), Some((0, 1, 0x100, 2)));
        assert_eq!(level(1), Some((2, 3, 0x201, 2)));
        assert_eq!(level(2), Some((0, 0, 2, 2)));
        assert_eq!(level(5), None);
    }
    assert_eq!(vcpu_leaves.get(0x8000_0008, 0).unwrap().ecx, 2 << 12 | 2);
    assert_eq!(vcpu_leaves.get(0x8000_001e, 0).unwrap().eax, 2);
}

#[test]
fn topology_leaves_are_omitted_above_max_leaf() {
    let old = Leaves(vec![Leaf { eax: 0xa, ..Leaf::zero(0, 0) }, Leaf::zero(0x1, 0)]);
    let vcpu_leaves = for_vcpu(&old, CpuConfig::single_socket(CpuModel::Host, 1), 0);
    assert!(vcpu_leaves.get(0xb, 0).is_none());
    assert_eq!(vcpu_leaves.get(0x1, 0).unwrap().edx & 1 << 28, 0, "HTT is clear for one vCPU");
    let many = for_vcpu(&old, CpuConfig::single_socket(CpuModel::Host, 2), 0);
    assert_ne!(many.get(0x1, 0).unwrap().edx & 1 << 28, 0);
}

/// For all small topologies, leaf 0xb, leaves 1 and 4, and the AMD leaves each yield the configured sockets, cores and
/// threads.
#[test]
fn all_topology_leaves_agree() {
    for cpu in (1..=4).flat_map(|s| (1..=5).flat_map(move |c| (1..=3).map(move |t| cpu_config(s, c, t)))) {
        let vcpus = usize::from(cpu.sockets * cpu.cores * cpu.threads);
        let (intel, amd) = (leaves_per_vcpu("GenuineIntel", cpu), leaves_per_vcpu("AuthenticAMD", cpu));
        let mut ids = BTreeSet::new();
        for (intel, amd) in intel.iter().zip(&amd) {
            let id = intel.value(0xb, 0, Register::Edx);
            ids.insert(id);
            assert_eq!(intel.value(0x1, 0, Register::Ebx) >> 24, id);
            let (core_shift, socket_shift) = (intel.value(0xb, 0, Register::Eax), intel.value(0xb, 1, Register::Eax));
            // Intel's method before leaf 0xb: IDs per socket, and core IDs per socket.
            let in_socket = intel.value(0x1, 0, Register::Ebx) >> 16 & 0xff;
            let cores = (intel.value(0x4, 0, Register::Eax) >> 26) + 1;
            assert_eq!((in_socket, in_socket / cores), (1 << socket_shift, 1 << core_shift), "{cpu:?}");
            // The lower cache levels are per core, the last is per socket.
            let sharing =
                |leaves: &Leaves, function, index| (leaves.value(function, index, Register::Eax) >> 14 & 0xfff) + 1;
            for index in [0, 1, 2] {
                assert_eq!(sharing(intel, 0x4, index), 1 << core_shift);
                assert_eq!(sharing(amd, 0x8000_001d, index), 1 << core_shift);
            }
            assert_eq!((sharing(intel, 0x4, 3), sharing(amd, 0x8000_001d, 3)), (1 << socket_shift, 1 << socket_shift));

            let sizes = amd.value(0x8000_0008, 0, Register::Ecx);
            assert_eq!((sizes >> 12 & 0xf, (sizes & 0xff) + 1), (socket_shift, u32::from(cpu.cores * cpu.threads)));
            let topology = amd.get(0x8000_001e, 0).unwrap();
            assert_eq!((topology.eax, topology.ecx), (id, id >> socket_shift));
            assert_eq!(topology.ebx & 0xff, id >> core_shift & ((1 << (socket_shift - core_shift)) - 1));
            assert_eq!((topology.ebx >> 8) + 1, u32::from(cpu.threads));
            assert_eq!(amd.value(0x8000_0001, 0, Register::Ecx) >> 1 & 1, u32::from(cpu.cores * cpu.threads > 1));
        }
        let shifts = (intel[0].value(0xb, 0, Register::Eax), intel[0].value(0xb, 1, Register::Eax));
        let count = |shift: u32| ids.iter().map(|id| id >> shift).collect::<BTreeSet<_>>().len();
        assert_eq!(ids.len(), vcpus, "{cpu:?}");
        assert_eq!(count(shifts.0), usize::from(cpu.sockets * cpu.cores), "{cpu:?}");
        assert_eq!(count(shifts.1), usize::from(cpu.sockets), "{cpu:?}");
        assert_eq!(intel[0].value(0xb, 0, Register::Ebx), u32::from(cpu.threads));
        assert_eq!(intel[0].value(0xb, 1, Register::Ebx), u32::from(cpu.cores * cpu.threads));
    }
}

#[test]
fn the_host_model_has_the_brand_string_of_the_hardware() {
    let mut leaves = Leaves::default();
    super::cpuid::copy_brand_and_cache_leaves(&mut leaves, |function| match function {
        0x8000_0000 => [0x8000_0004, 0, 0, 0],
        0x8000_0002 => [*b"AMD ", *b"EPYC", *b" 912", *b"4\0\0\0"].map(u32::from_le_bytes),
        _ => [0; 4],
    });
    assert_eq!(crate::saved::cpu_model::CpuIdentity::from_cpuid(&leaves).brand, "AMD EPYC 9124");
    assert!(leaves.get(0x8000_0005, 0).is_none(), "the hardware lacks this leaf");
}
