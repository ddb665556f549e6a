//! Which bookings exclude each other, and how long they last.

use statemachine::evacuation::{EvacuationAction, evacuation_action};
use statemachine::fencing::protection::{HaProtection, ProtectionGap};
use statemachine::{ClusterId, scheduler};

use super::*;

#[test]
fn two_vms_share_only_what_the_hardware_can_share() {
    for (one, other, coexist) in [
        ("gpu", "gpu", false),
        ("gpu", "audio", false),
        ("gpu", "small", false),
        ("audio", "small", false),
        ("small", "large", false),
        ("large", "large", false),
        ("xhci", "usb-stick", false),
        ("usb-port", "usb-stick", false),
        ("small", "small", true),
        ("vfs", "vfs", true),
        ("gpu", "xhci", true),
    ] {
        for (first, second) in [(one, other), (other, one)] {
            let mut site = site();
            start(&mut site, "a", spec(&[first])).unwrap();
            assert_eq!(start(&mut site, "b", spec(&[second])).is_ok(), coexist, "{first} and {second}");
            site.exit("a", ExitReason::GuestPoweredOff);
            site.root(Command::VmStart { vm: site.vm("b"), host: Some(FIRST) }).unwrap();
        }
    }
}

#[test]
fn the_invariant_finds_a_device_with_two_holders() {
    let mut site = site();
    for name in ["a", "b"] {
        start(&mut site, name, spec(&["vfs"])).unwrap();
    }
    let (vm, copy) = (site.vm("b"), site.fold.state.device_assignments_of(site.vm("a")).to_vec());
    site.fold.state.device_assignments.insert(vm, copy);
    assert!(matches!(&invariants::check(&site.fold.state)[..], [only] if only.description.contains("0000:03:10.0")));
}

#[test]
fn overlapping_mappings_of_one_vm_get_different_devices() {
    assert_eq!(start(&mut site(), "a", spec(&["vfs", "vf0"])).unwrap(), ["0000:03:10.1@71", "0000:03:10.0@70"]);
}

#[test]
fn a_guest_fails_over_to_a_free_device_as_predicted() {
    let mut site = site();
    let second = site.host(1);
    start(&mut site, "other", spec(&["audio"])).unwrap();
    let ha = VmSpec { highly_available: true, ..spec(&["gpu"]) };
    site.root(Cluster::definition("db", ha, RunStrategy::Manual)).unwrap();
    site.start("db").unwrap();
    assert_eq!(site.permit("db").host, second);
    let warnings = |site: &Cluster| {
        let state = &site.fold.state;
        let gaps = HaProtection::new(state, &[]).gaps(state.vms.get(&site.vm("db")).unwrap());
        (gaps.contains(&ProtectionGap::NoHostDevice), scheduler::failover_shortage(state, ClusterId(1)).is_some())
    };
    assert_eq!(warnings(&site), (true, true));
    site.exit("other", ExitReason::GuestPoweredOff);
    assert_eq!(warnings(&site), (false, false));

    site.duty(Command::HostLost { host: second }).unwrap();
    assert_eq!(site.fold.state.device_assignments_on(second).count(), 1, "the guest may still run");
    site.root(Command::HostConfirmOff { host: second }).unwrap();
    site.duty(Command::VmPlace { vm: site.vm("db") }).unwrap();
    assert_eq!(site.permit("db").host, FIRST);
    assert_eq!(booked(&site, "db"), ["0000:01:00.0@71"]);
}

#[test]
fn a_guest_with_a_device_stays_on_its_host_and_keeps_its_memory() {
    for (name, guaranteed_mib) in [("gpu", 256), ("usb-stick", 128)] {
        let mut site = site();
        let change = ClusterSchedulingChange { memory_overcommit_percent: Some(200), ..Default::default() };
        site.root(Command::ClusterSchedule { cluster: ClusterId(1), change }).unwrap();
        start(&mut site, "a", spec(&[name])).unwrap();
        let vm = site.vm("a");
        assert_eq!(site.fold.state.guaranteed_mib_on(FIRST), guaranteed_mib);
        assert_eq!(site.root(Command::VmMemory { vm, mib: 128 }).is_ok(), guaranteed_mib == 128);
        assert_rejected(site.root(Command::VmMigrate { vm, host: None }), &format!("{name} cannot be migrated"));
        assert_rejected(site.root(Command::VmSuspend { vm }), &format!("{name} cannot be saved"));

        let action = |state: &State| evacuation_action(state, vm, state.vms.get(&vm).unwrap());
        assert!(matches!(action(&site.fold.state), EvacuationAction::Blocked(why) if why.contains("--eviction")));
        let scheduling = VmSchedulingChange { eviction: Some(Eviction::MigrateOrRestart), ..Default::default() };
        site.root(Command::VmSchedule { subject: VmSubject::Change { vm, change: Box::default() }, scheduling })
            .unwrap();
        assert_eq!(action(&site.fold.state), EvacuationAction::Restart);
    }
}

#[test]
fn usb_devices_are_booked_and_freed_while_the_guest_runs() {
    let mut site = site();
    let [a, b] = ["a", "b"].map(|name| start(&mut site, name, spec(&[])).map(|_| site.vm(name)).unwrap());
    site.root(set_devices(a, &["usb-stick"])).unwrap();
    assert_eq!(booked(&site, "a"), ["1-1@1"]);
    assert!(!site.fold.state.vms.get(&a).unwrap().has_spec_drift());
    assert_rejected(site.root(set_devices(b, &["usb-port"])), "no free device");
    site.root(set_devices(a, &[])).unwrap();
    site.root(Command::VmMigrate { vm: a, host: None }).unwrap();
    assert_rejected(site.root(set_devices(a, &["usb-stick"])), "migrat");
    site.root(set_devices(b, &["usb-port"])).unwrap();
    assert_eq!(booked(&site, "b"), ["1-1@1"]);
}

#[test]
fn a_replugged_usb_device_returns_to_its_guest() {
    for (mapping, expected) in [("usb-stick", "1-2@1"), ("usb-port", "1-1@1")] {
        let mut site = site();
        start(&mut site, "a", spec(&[mapping])).unwrap();
        report(&mut site, FIRST, |it| it.usb.clear()).unwrap();
        assert_eq!(booked(&site, "a"), ["1-1@1"]);
        report(&mut site, FIRST, |it| it.usb[0].port = "1-2".to_owned()).unwrap();
        assert_eq!(booked(&site, "a"), [expected]);
    }
}

#[test]
fn a_removed_pci_device_needs_a_reboot_before_a_suspend() {
    let mut site = site();
    start(&mut site, "a", spec(&["gpu"])).unwrap();
    let vm = site.vm("a");
    site.root(set_devices(vm, &[])).unwrap();
    assert_rejected(site.root(Command::VmSuspend { vm }), "quorate vm reboot a");
}
