//! NICs whose profile takes a VF, and the number of VFs.

use statemachine::network::NicFilter;

use super::*;

fn vf_profile(network: &str, profile: &str, mapping: &str) -> Command {
    HostDeviceCommand::SetVfProfile { network: network.into(), profile: profile.into(), mapping: mapping.into() }.into()
}

fn set_profile(settings: Option<ProfileSettings>) -> Command {
    Command::NicProfileSet { network: "office".to_owned(), name: "sriov".to_owned(), settings }
}

fn vf_nic(id: &str) -> Nic {
    Nic { profile: "sriov".to_owned(), ..Nic::on_network(id, "office") }
}

/// VM `a` runs with a virtio NIC and the VF NIC `fast` on VLAN 30.
fn site_with_vf_nic() -> Cluster {
    let mut site = Cluster::with_network(3);
    add_devices(&mut site);
    site.create_physical("office", 30).unwrap();
    site.root(vf_profile("office", "sriov", "vfs")).unwrap();
    start(&mut site, "a", VmSpec { nics: vec![Nic::new("slow", "br0"), vf_nic("fast")], ..spec(&[]) }).unwrap();
    site
}

#[test]
fn a_vf_has_no_profile_options_and_does_not_move_while_its_guest_runs() {
    use crate::topology_rules::{create_layer2, move_nic, set_profile};
    let mut site = site_with_vf_nic();
    site.create_physical("lab", 31).unwrap();
    site.root(set_profile("office", "strict", false, true)).unwrap();
    for command in [
        set_profile("office", "sriov", true, false),
        vf_profile("office", "strict", "vfs"),
        move_nic(site.vm("a"), Nic::on_network("fast", "lab")),
    ] {
        crate::network_rules::assert_rejected(site.root(command), "virtual function");
    }
    site.root(create_layer2("wire")).unwrap();
    crate::network_rules::assert_rejected(site.root(vf_profile("wire", "sriov", "vfs")), "VLAN");
}

#[test]
fn a_vf_takes_the_slot_the_mac_and_the_vlan_of_its_nic() {
    let site = site_with_vf_nic();
    assert_eq!(booked(&site, "a"), ["0000:03:10.0@22"]);
    let vm = site.vm("a");
    let expected =
        VfSettings { pf_interface: "eth0".to_owned(), mac: vf_nic("fast").effective_mac(vm), vlan: Some(30) };
    let device = &site.fold.state.device_assignments_of(vm)[0].device;
    assert!(matches!(device, BookedDevice::Pci { nic: Some(nic), .. } if *nic == expected), "{device:?}");
}

#[test]
fn what_a_vf_cannot_honor_is_rejected() {
    let mut site = site_with_vf_nic();
    site.root(TrafficCommand::GroupCreate { name: "web".to_owned(), rules: Vec::new() }.into()).unwrap();
    let (vm, nic) = (site.vm("a"), || "fast".to_owned());
    let policy = |change| Command::from(TrafficCommand::NicChange { vm, nic: nic(), change });
    let filtered = policy(NicPolicyChange { security_groups: Some(["web".to_owned()].into()), ..Default::default() });
    let settings = PhysicalSettings { vlan: Some(31), ..Default::default() };
    let untagged = PhysicalSettings { vlan: Some(0), ..Default::default() };
    for (command, why) in [
        (Command::PhysicalNetworkChange { name: "office".to_owned(), settings: untagged }, "every VLAN"),
        (filtered.clone(), "`security_groups`"),
        (policy(NicPolicyChange { mirror: Some(true), ..Default::default() }), "`mirror`"),
        (policy(NicPolicyChange { rate_out_kbps: Some(1000), ..Default::default() }), "`rate_out_kbps`"),
        (Command::VmLink { vm, nic: nic(), is_up: false }, "`link_down`"),
        (TrafficCommand::Capture { vm, nic: nic() }.into(), "bypasses the host"),
        (Command::VmMigrate { vm, host: None }, "fast cannot be migrated"),
        (Command::PhysicalNetworkChange { name: "office".to_owned(), settings }, "VLAN of a running guest"),
        (set_profile(Some(ProfileSettings { filter: Some(NicFilter::None), trunk: None })), "only the filter"),
        (vf_profile("office", "sriov", "vf0"), "in use by"),
        (vf_profile("office", "default", "vfs"), "default profile"),
        (vf_profile("office", "other", "usb-port"), "has no VFs"),
        (vf_profile("lan", "sriov", "vfs"), "overlay"),
        (delete("vfs"), "NIC profile of network office"),
    ] {
        assert_rejected(site.root(command), why);
    }
    for nics in [Vec::new(), vec![vf_nic("fast"), vf_nic("more")]] {
        assert_rejected(site.set_nics("a", nics), "cannot be hot-plugged");
    }
    assert_rejected(site.create_vm("old", vec![vf_nic("fast")]), "q-bios-3");

    // The guest keeps its VF until it stops.
    site.set_nics("a", vec![Nic::new("slow", "br0"), Nic::on_network("fast", "office")]).unwrap();
    assert_rejected(site.root(filtered.clone()), "`security_groups`");
    site.exit("a", ExitReason::GuestPoweredOff);
    for command in [filtered, set_profile(None), delete("vfs")] {
        site.root(command).unwrap();
    }
}

#[test]
fn the_number_of_vfs_changes_only_while_none_is_booked() {
    let mut site = site_with_vf_nic();
    let set = |count| Command::from(HostDeviceCommand::SetVfCount { host: FIRST, address: PF.to_owned(), count });
    assert_rejected(site.root(set(8)), "0 to 7");
    assert_rejected(site.root(set(4)), "quorate vm stop a");
    site.exit("a", ExitReason::GuestPoweredOff);
    site.root(set(4)).unwrap();
    assert_eq!(Vec::from_iter(site.fold.state.vf_counts_on(FIRST)), [(PF, 4)]);
    assert_rejected(start(&mut site, "b", spec(&["vfs"])), "no free device");
    report(&mut site, FIRST, |it| it.pci[5].pf.as_mut().unwrap().enabled_vfs = 4).unwrap();
    start(&mut site, "c", spec(&["vfs"])).unwrap();
}
