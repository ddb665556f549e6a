//! The further addresses of NICs, and what the operations on a VM do to them.

use statemachine::state::NicModel;

use super::*;
use crate::escalation::site::{Site, clone_vm, restore, snapshot};

#[test]
fn further_addresses_are_validated_and_normalized() {
    let mut cluster = Cluster::with_range();
    let vm = cluster.vm("a");
    let many: String = (0..33).map(|it| format!("172.16.{it}.0/24 ")).collect();
    for (ranges, expected) in [
        ("172.16.0.1/24", "has host bits set"),
        ("127.0.0.1/32", "reserved range"),
        ("224.0.0.18/32", "reserved range"),
        (many.as_str(), "at most 32"),
        ("10.9.0.1/32", "use 10.9.0.2 to 10.9.0.6"),
        ("10.9.0.6/31", "10.9.0.7 is not available"),
        ("10.9.0.0/29", "10.9.0.0 is not available"),
        ("10.9.0.3/32", "10.9.0.3 is assigned to VM b"),
        ("10.9.0.2/31", "10.9.0.2 is the assigned address of this NIC"),
    ] {
        cluster.reject(set_addresses(vm, ranges), expected);
    }
    cluster.accept(set_addresses(vm, "10.9.0.5/32 10.9.0.4/31 10.0.0.0/8 10.244.1.0/24 10.9.0.4/31"));
    assert_eq!(further_addresses(&cluster.fold.state, vm), "10.0.0.0/8 10.9.0.4/31");
    cluster.assert_no_change(set_addresses(vm, "10.9.0.4/31 10.0.0.0/8"));
    cluster.accept(set_addresses(vm, ""));
    assert!(cluster.fold.state.further_addresses.is_empty());

    cluster.set_nics("a", vec![Nic::new("net0", "br0")]).unwrap();
    cluster.reject(set_addresses(vm, "172.16.0.0/24"), "is on a bridge");
    cluster.set_nics("a", Vec::new()).unwrap();
    cluster.reject(set_addresses(vm, "172.16.0.0/24"), "has no NIC net0");
}

#[test]
fn a_shared_address_is_withheld_until_its_last_nic_gives_it_up() {
    let mut cluster = Cluster::with_range();
    let [a, b] = ["a", "b"].map(|name| cluster.vm(name));
    cluster.accept(set_addresses(a, "10.9.0.4/31 0.0.0.0/0"));
    cluster.accept(set_addresses(b, "10.9.0.4/32"));
    assert_rejected(cluster.create_vm("c", vec![nic("lan", Some("10.9.0.5"))]), "in use by VM a");
    cluster.create_vm("c", vec![nic("lan", None)]).unwrap();
    assert_rejected(cluster.create_vm("d", vec![nic("lan", None)]), "all 5 addresses");
    cluster.accept(set_addresses(a, ""));
    assert_rejected(cluster.create_vm("d", vec![nic("lan", Some("10.9.0.4"))]), "in use by VM b");
    cluster.accept(Command::VmDelete { vm: b });
    cluster.create_vm("d", vec![nic("lan", Some("10.9.0.4"))]).unwrap();
}

#[test]
fn a_subnet_does_not_grow_over_a_further_address() {
    let mut cluster = Cluster::with_range();
    cluster.accept(set_addresses(cluster.vm("a"), "10.9.0.6/32 10.9.1.0/24"));
    cluster.accept(set_settings("lan", settings("10.9.0.0/24")));
    cluster.reject(set_settings("lan", settings("10.9.0.0/23")), "would enter or leave");
}

#[test]
fn a_running_guest_keeps_its_addresses_until_its_nic_leaves_the_network() {
    let mut cluster = Cluster::with_range();
    let vm = cluster.run_guest("web", nic("lan", None), 0);
    cluster.accept(set_addresses(vm, "10.9.0.6/32 172.16.0.0/24"));
    cluster.set_nics("web", vec![nic("office", None)]).unwrap();
    let (mac, [runner, other]) = (nic("lan", None).effective_mac(vm), [0, 1].map(|index| cluster.host(index)));
    for (text, is_shared) in [("10.9.0.6/32", true), ("172.16.0.0/24", false)] {
        let range = text.parse().unwrap();
        assert!(cluster.has_entry(runner, "lan", Entry::AdditionalRange { mac, range }));
        assert!(!cluster.has_entry(other, "lan", Entry::AdditionalRange { mac, range }));
        assert_eq!(cluster.has_entry(other, "lan", Entry::SharedRange { range }), is_shared);
    }
    cluster.exit("web", ExitReason::GuestPoweredOff);
    assert_eq!(further_addresses(&cluster.fold.state, vm), "");
}

#[test]
fn the_addresses_of_a_suspended_guest_end_with_its_host() {
    let mut cluster = Cluster::with_range();
    let (vm, host) = (cluster.run_guest("web", nic("office", None), 1), cluster.host(1));
    cluster.accept(set_addresses(vm, "172.16.0.0/24"));
    cluster.suspend_guest("web");
    cluster.set_nics("web", Vec::new()).unwrap();
    assert_eq!(further_addresses(&cluster.fold.state, vm), "172.16.0.0/24");
    let restored = crate::site_restore_rules::restore(&cluster, |_| {});
    assert!(!restored.hosts.contains(&host));
    assert_eq!(further_addresses(&restored, vm), "");
}

/// `web` has a NIC with a further address, which its snapshot `plain` lacks.
fn site_with_addresses(network: &str) -> (Site, VmId) {
    let mut site = Site::new();
    site.set_up(create_overlay("lan", "10.9.0.0/24", None));
    site.set_up(create_layer2("wire"));
    site.cluster.set_nics("web", vec![nic(network, None)]).unwrap();
    let vm = site.cluster.vm("web");
    site.set_up(set_addresses(vm, "10.9.0.100/32"));
    (site, vm)
}

#[test]
fn a_preview_keeps_further_addresses_until_it_is_committed() {
    for network in ["lan", "wire"] {
        let (mut site, vm) = site_with_addresses(network);
        let named = |site: &Site, name| site.state().snapshots_of(vm).iter().find(|it| it.1.name == name).unwrap().0;
        let preview =
            StorageCommand::SnapshotRestore { vm, snapshot: named(&site, "plain"), preview: true, memory: false };
        site.set_up(preview.clone().into());
        assert_eq!(further_addresses(&site.state(), vm), "10.9.0.100/32");
        site.set_up(restore(&site, "web", "before-preview"));
        assert_eq!(further_addresses(&site.state(), vm), "10.9.0.100/32");
        site.set_up(preview.into());
        site.set_up(StorageCommand::SnapshotRemove { vm, snapshot: named(&site, "before-preview") }.into());
        assert_eq!(further_addresses(&site.state(), vm), "", "{network}");
    }
}

#[test]
fn further_addresses_stay_with_the_nic_and_no_copy_has_them() {
    for network in ["lan", "wire"] {
        let (mut site, vm) = site_with_addresses(network);
        let (name, from) = ("golden".to_owned(), CloneSource::Vm(vm));
        site.set_up(snapshot(vm, "shared"));
        site.set_up(set_addresses(vm, "10.9.0.101/32"));
        site.set_up(restore(&site, "web", "shared"));
        site.set_up(clone_vm("copy", from, Default::default()));
        site.set_up(
            StorageCommand::TemplateCreate { name, note: String::new(), from, domain: None, seal: false }.into(),
        );
        site.set_up(clone_vm(
            "thin",
            CloneSource::Template(site.state().versions_of("golden")[0].0),
            Default::default(),
        ));
        site.set_up(Command::VmChange { vm, change: VmChange { name: Some("www".to_owned()), ..Default::default() } });
        assert_eq!(further_addresses(&site.state(), vm), "10.9.0.101/32");
        assert_eq!(site.state().further_addresses.len(), 1);

        let copy = site.cluster.vm("copy");
        site.set_up(set_addresses(copy, "10.9.0.101/32"));
        site.set_up(restore(&site, "www", "plain"));
        site.set_up(Command::VmDelete { vm: copy });
        assert!(site.state().further_addresses.is_empty(), "{network}");
    }
}

#[test]
fn explain_knows_shared_and_routed_addresses() {
    let mut cluster = Cluster::with_network(1);
    let [first, second, _] = ["lb1", "lb2", "client"].map(|name| cluster.run_guest(name, nic("lan", None), 0));
    cluster.assert_explained("client", "10.9.0.6", Verdict::Blocked, "no guest on network lan has 10.9.0.6");
    [first, second].into_iter().for_each(|vm| cluster.accept(set_addresses(vm, "10.9.0.6/32 10.0.0.0/8")));
    for (from, to) in [("client", "10.9.0.6"), ("lb1", "10.9.0.6"), ("lb2", "10.9.0.6"), ("lb1@10.244.0.9", "client")] {
        cluster.assert_explained(from, to, Verdict::Allowed, "both are on network lan");
    }
    cluster.assert_explained("lb1@10.244.0.9", "198.51.100.7", Verdict::Blocked, "is outside the subnet");
    // A range around the subnet does not include the addresses of other guests.
    assert_rejected(cluster.explain_all("lb1@10.9.0.3", "client"), "can use only 10.9.0.2");
}

#[test]
fn a_nic_has_a_warning_if_its_address_filter_or_its_model_drops_traffic() {
    let mut cluster = Cluster::with_range();
    cluster.accept(set_profile("office", "strict", true, false));
    let (vm, filtered) = (cluster.vm("a"), with_profile("office", "strict"));
    cluster.set_nics("a", vec![filtered.clone()]).unwrap();
    let warning = |cluster: &Cluster, nic: &Nic| cluster.fold.state.nic_warning(vm, nic).unwrap_or_default();
    assert!(warning(&cluster, &filtered).contains("passes only DHCP"));
    cluster.accept(set_addresses(vm, "10.0.0.50/32"));
    assert_eq!(warning(&cluster, &Nic { model: NicModel::E1000e, ..filtered }), "");
    assert!(warning(&cluster, &Nic { model: NicModel::E1000e, ..nic("lan", None) }).contains("MTU of 1390"));
}
