//! Tests of the Hyper-V leaves and MSRs exposed to Windows, and of their migration.

use vmm_control::{CpuConfig, CpuModel};

use kvm_bindings::{KVM_EXIT_HYPERV_HCALL, KVM_EXIT_HYPERV_SYNIC, kvm_hyperv_exit};

use super::hyperv::{
    depends_on_clock, expose, expose_for_nesting, has_synic_page_in, is_exposed, is_state_msr, missing_features,
    restore_order, state_msrs, strip_leaves,
};
use super::leaves::{HYPERV_PSEUDO_LEAF_BASE, Leaf, Leaves, Register};
use super::model_tests::host;
use super::{cpuid, model, msr};
use crate::machine::layout::AddressRange;
use crate::saved::cpu_model::{self, CpuCompatibilityError};

/// The leaves as `kvm_vcpu_ioctl_get_hv_cpuid` of Linux 5.10 returns them, keyed by the low byte of the function.
const KVM_LEAVES: [(u32, [u32; 4]); 6] = [
    (0x0, [0x4000_0082, 0x756e_694c, 0x564b_2078, 0x7648_204d]),
    (0x1, [0x3123_7648, 0, 0, 0]),
    (0x2, [0x3839, 0x000a_0000, 0, 0]),
    (0x3, [0x0000_2aff, 0x0000_0830, 0, 0x0008_0d02]),
    (0x4, [0x0000_0c2c, 0x0000_0fff, 0, 0]),
    (0x5, [1024, 64, 0, 0]),
];

/// An Intel host whose KVM supports Hyper-V.
fn supported() -> Leaves {
    let mut leaves = host("GenuineIntel");
    let leaf = |(at, [eax, ebx, ecx, edx]): (u32, [u32; 4])| Leaf {
        eax,
        ebx,
        ecx,
        edx,
        ..Leaf::zero(HYPERV_PSEUDO_LEAF_BASE | at, 0)
    };
    leaves.0.extend(KVM_LEAVES.map(leaf));
    leaves
}

fn plain() -> Leaves {
    model::leaves(CpuModel::X86_64V3, &supported(), 39).unwrap()
}

fn windows() -> Leaves {
    expose(plain(), &supported())
}

#[test]
fn windows_gets_the_expected_leaves() {
    let guest_cpuid = windows();
    let text = |function, registers: &[Register]| -> String {
        let bytes = registers.iter().flat_map(|register| guest_cpuid.value(function, 0, *register).to_le_bytes());
        bytes.map(char::from).collect()
    };
    use Register::{Eax, Ebx, Ecx, Edx};
    assert_eq!(
        (text(0x4000_0000, &[Ebx, Ecx, Edx]), text(0x4000_0001, &[Eax])),
        ("Linux KVM Hv".into(), "Hv#1".into())
    );
    for (function, register, value, what) in [
        (0x4000_0000, Eax, 0x4000_000a, "the last leaf of the interface"),
        (0x4000_0002, Eax, 14393, "build"),
        (0x4000_0002, Ebx, 10 << 16, "version 10.0"),
        (0x4000_0003, Eax, 0b1010_0111_1111, "counters, timers, hypercalls; the reference TSC page; frequencies"),
        (0x4000_0003, Ebx, 0, "no messages: there is no VMBus"),
        (0x4000_0003, Edx, 1 << 8 | 1 << 10, "frequencies and crash MSRs"),
        (0x4000_0004, Eax, 1 << 2 | 1 << 5 | 1 << 10 | 1 << 11, "TLB flushes, relaxed timing, IPIs, processor sets"),
        (0x4000_0004, Ebx, 0xfff, "spinlock retries"),
        (0x4000_0005, Eax, 0, "no limits"),
        (0x4000_000a, Eax, 0, "no nested features"),
        (0x4000_0100, Eax, 0x4000_0101, "relocated KVM leaves"),
    ] {
        assert_eq!(guest_cpuid.value(function, 0, register), value, "{function:#x} {register:?}: {what}");
    }
    assert_eq!(text(0x4000_0100, &[Ebx, Ecx, Edx]), "KVMKVMKVM\0\0\0");
    assert_eq!(guest_cpuid.value(0x4000_0101, 0, Eax), plain().value(0x4000_0001, 0, Eax));
    // Every vCPU advertises Hyper-V, and no pseudo-leaves are passed to KVM.
    let cpu = CpuConfig::single_socket(CpuModel::X86_64V3, 2);
    for vcpu in 0..2 {
        let vcpu_leaves = cpuid::for_vcpu(&guest_cpuid, cpu, vcpu);
        assert!(is_exposed(&vcpu_leaves));
        assert!(
            Leaves::from(&vcpu_leaves.to_kvm().unwrap()).0.iter().all(|leaf| leaf.function < HYPERV_PSEUDO_LEAF_BASE)
        );
    }
}

#[test]
fn other_guests_get_only_kvm_leaves() {
    assert!(!is_exposed(&plain()) && state_msrs().all(|register| !msr::is_exposed(register, &plain())));
    let host_model = model::leaves(CpuModel::Host, &supported(), 39).unwrap();
    let given = Leaves::from(&host_model.to_kvm().unwrap());
    assert!(!is_exposed(&given) && given.0.iter().all(|leaf| leaf.function < HYPERV_PSEUDO_LEAF_BASE));
}

#[test]
fn nothing_is_advertised_without_host_support() {
    let old = host("GenuineIntel");
    assert_eq!(expose(plain(), &old), plain());
}

#[test]
fn guest_migrates_only_to_hosts_with_its_enlightenments() {
    let (guest_cpuid, here) = (windows(), supported());
    assert_eq!(strip_leaves(&guest_cpuid), plain());
    cpu_model::check(&guest_cpuid, &here).unwrap();
    // A guest can migrate to a host with more enlightenments.
    let mut less = here.clone();
    less.entry(HYPERV_PSEUDO_LEAF_BASE | 4, 0).eax &= !(1 << 10);
    cpu_model::check(&expose(plain(), &less), &here).unwrap();
    assert_eq!(missing_features(&guest_cpuid, &less), ["hv_cluster_ipi"]);
    let error = cpu_model::check(&guest_cpuid, &less).unwrap_err();
    assert_eq!(error, CpuCompatibilityError::HyperV { missing: vec!["hv_cluster_ipi"] });
    assert!(error.to_string().contains("CONFIG_KVM_HYPERV"), "{error}");
    assert!(matches!(cpu_model::check(&guest_cpuid, &host("GenuineIntel")), Err(CpuCompatibilityError::HyperV { .. })));
    // KVM's features are compared as for other guests.
    let mut other = here.clone();
    other.entry(0x4000_0001, 0).eax = 0;
    assert!(matches!(
        cpu_model::check(&guest_cpuid, &other),
        Err(CpuCompatibilityError::Features { function: 0x4000_0001, .. })
    ));
    // Hyper-V support does not affect the host's CPU fingerprint.
    assert_eq!(cpu_model::fingerprint(&here), cpu_model::fingerprint(&host("GenuineIntel")));
}

#[test]
fn state_msrs_are_saved_and_command_msrs_are_not() {
    let guest_cpuid = windows();
    let saved = |register| msr::is_exposed(register, &guest_cpuid);
    for (register, is_saved, what) in [
        (0x4000_0000, true, "guest OS ID"),
        (0x4000_0001, true, "hypercall page"),
        (0x4000_0002, true, "VP index"),
        (0x4000_0003, false, "a reset"),
        (0x4000_0010, true, "VP runtime"),
        (0x4000_0020, false, "reference counter, derived from the clock"),
        (0x4000_0021, true, "reference TSC page"),
        (0x4000_0022, false, "TSC frequency"),
        (0x4000_0070, false, "EOI register"),
        (0x4000_0071, false, "ICR register"),
        (0x4000_0073, true, "VP assist page"),
        (0x4000_0080, true, "SynIC control"),
        (0x4000_0084, false, "end of message"),
        (0x4000_0090, true, "first SynIC source"),
        (0x4000_009f, true, "last SynIC source"),
        (0x4000_00b0, true, "the first timer"),
        (0x4000_00b7, true, "the last timer's count"),
        (0x4000_0100, true, "crash parameter"),
        (0x4000_0105, true, "crash control"),
        (0x4000_0108, true, "TSC emulation status"),
        (0x4000_0109, false, "nothing"),
    ] {
        assert_eq!((saved(register), is_state_msr(register)), (is_saved, is_saved), "{register:#x}: {what}");
    }
}

#[test]
fn msrs_are_restored_in_dependency_order() {
    let mut all: Vec<u32> = state_msrs().collect();
    all.sort_by_key(|register| restore_order(*register));
    let at = |register| all.iter().position(|other| *other == register).unwrap();
    assert!(at(0x4000_0000) < at(0x4000_0001), "hypercalls require the guest OS ID");
    assert!((0x4000_00b0..0x4000_00b8).step_by(2).all(|timer| at(timer + 1) < at(timer)), "the count comes first");
    let late: Vec<u32> = all.into_iter().filter(|register| depends_on_clock(*register)).collect();
    assert_eq!((late.len(), late[0]), (9, 0x4000_0021));
}

#[test]
fn synic_pages_in_firmware_memory_are_detected() {
    let firmware = AddressRange { base: 0x7ee0_0000, size: 16 << 20 };
    let targets_firmware = |type_, msg_page, evt_page| {
        let mut exit = kvm_hyperv_exit { type_, ..Default::default() };
        (exit.u.synic.msg_page, exit.u.synic.evt_page) = (msg_page, evt_page);
        has_synic_page_in(&exit, firmware)
    };
    let synic = KVM_EXIT_HYPERV_SYNIC;
    assert!(targets_firmware(synic, 0x7ee0_0001, 0) && targets_firmware(synic, 0, 0x7fdf_f001));
    assert!(!targets_firmware(synic, 0x7ee0_0000, 0), "the page is disabled");
    assert!(!targets_firmware(synic, 0x7edf_f001, 0x7fe0_0001), "the pages are outside the window");
    assert!(!targets_firmware(KVM_EXIT_HYPERV_HCALL, 0x7ee0_0001, 0), "not a SynIC exit");
}

#[test]
fn nesting_adds_direct_timers_which_a_migration_target_must_support() {
    let (linux_5_10, mut newer, mut older) = (supported(), supported(), supported());
    newer.entry(HYPERV_PSEUDO_LEAF_BASE | 4, 0).eax |= 1 << 9;
    older.entry(HYPERV_PSEUDO_LEAF_BASE | 3, 0).edx &= !(1 << 19);
    let nested = |mut guest_cpuid: Leaves, host: &Leaves| {
        expose_for_nesting(&mut guest_cpuid, host);
        guest_cpuid
    };
    let added = |host: &Leaves| {
        [(0x4000_0003, Register::Edx), (0x4000_0004, Register::Eax)].map(|(function, register)| {
            nested(windows(), host).value(function, 0, register) ^ windows().value(function, 0, register)
        })
    };
    assert_eq!([added(&newer), added(&linux_5_10), added(&older)], [[1 << 19, 1 << 9], [1 << 19, 0], [0, 0]]);
    assert_eq!(nested(plain(), &newer), plain());
    assert_eq!(missing_features(&nested(windows(), &newer), &linux_5_10), [""; 0]);
    assert_eq!(missing_features(&nested(windows(), &newer), &older), ["hv_direct_synthetic_timers"]);
}
