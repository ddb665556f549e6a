//! Layer 2 overlays, and the address filter and the port isolation of profiles.

use statemachine::network::{OverlayStatus, VlanRange};

use super::*;

fn change_layer2(name: &str, mtu: Option<u16>, encrypted: Option<bool>) -> Command {
    TrafficCommand::Layer2Change { name: name.to_owned(), mtu, encrypted, required: None }.into()
}

fn change_profile(network: &str, name: &str, settings: Option<ProfileSettings>) -> Command {
    Command::NicProfileSet { network: network.to_owned(), name: name.to_owned(), settings }
}

#[test]
fn a_layer2_overlay_has_no_addresses_no_filter_and_no_lan() {
    let mut cluster = Cluster::with_range();
    ["wire", "second"].into_iter().for_each(|name| cluster.accept(create_layer2(name)));
    let wire = cluster.fold.state.physical_networks.get("wire").unwrap();
    assert_eq!((wire.tunnel_encryption(), wire.profiles["default"].filter), (Some(false), NicFilter::None));
    let change = |name: &str, settings| Command::PhysicalNetworkChange { name: name.to_owned(), settings };
    let uplink = |name: &str| PhysicalSettings { uplink: Some(name.to_owned()), ..Default::default() };
    let host_uplinks = vec![(cluster.host(0), "eth1".to_owned())];
    for (command, expected) in [
        (create_layer2("lan"), "lan"),
        (change("wire", uplink("eth1")), "has no uplink"),
        (change("wire", uplink("")), "has no uplink"),
        (change("wire", PhysicalSettings { vlan: Some(5), ..Default::default() }), "has no uplink"),
        (change("wire", PhysicalSettings { host_uplinks, ..Default::default() }), "has no uplink"),
        (change("office", uplink("vxlan:plain")), "uplink"),
        (InboundCommand::RangeSet { network: "wire".to_owned(), range: None }.into(), "has no uplink"),
        (change_layer2("wire", Some(9001), None), "576 to 9000"),
        (change_layer2("office", None, Some(true)), "it is a physical network"),
        (change_layer2("lan", None, Some(true)), "it is an overlay network"),
        (set_options("wire", router(Some("core"))), "has no subnet"),
    ] {
        cluster.reject(command, expected);
    }
    assert_rejected(cluster.create_vm("fixed", vec![nic("wire", Some("10.5.0.2"))]), "net0");
}

#[test]
fn the_tunnel_of_a_layer2_overlay_changes_only_without_guests() {
    let mut cluster = Cluster::with_network(3);
    cluster.accept(create_layer2("wire"));
    let vm = cluster.run_guest("firewall", nic("wire", None), 0);
    assert!(!cluster.fold.state.vm_addresses.contains(&vm));
    let flood = Entry::Flood { host: cluster.host(0) };
    assert_eq!([0, 1].map(|index| cluster.has_entry(cluster.host(index), "wire", flood.clone())), [false, true]);
    cluster.assert_no_change(change_layer2("wire", Some(1390), Some(false)));
    cluster.accept(TrafficCommand::Layer2Change {
        name: "wire".to_owned(),
        mtu: None,
        encrypted: None,
        required: Some(true),
    });
    let settings = PhysicalSettings { mtu: Some(1300), ..Default::default() };
    for command in [
        change_layer2("wire", Some(1300), None),
        change_layer2("wire", None, Some(true)),
        Command::PhysicalNetworkChange { name: "wire".to_owned(), settings },
    ] {
        cluster.reject(command, "first stop");
    }
    cluster.exit("firewall", ExitReason::GuestPoweredOff);
    cluster.accept(change_layer2("wire", Some(1300), Some(true)));
    assert!(cluster.fold.state.tunneled_networks(true).any(|it| it == (&"wire".to_owned(), 1300)));
}

#[test]
fn a_guest_of_a_layer2_overlay_avoids_a_host_whose_tunnel_is_blocked() {
    let mut cluster = Cluster::with_network(2);
    cluster.accept(create_layer2("wire"));
    cluster.create_vm("firewall", vec![nic("wire", None)]).unwrap();
    for [blocked, other] in [[0, 1], [1, 0]].map(|pair| pair.map(|index| cluster.host(index))) {
        cluster.report_overlay(other, OverlayStatus::default());
        cluster.report_overlay(blocked, OverlayStatus { unreachable_plain: [other].into(), ..Default::default() });
        cluster.start("firewall").unwrap();
        assert_eq!(cluster.permit("firewall").host, other);
        cluster.exit("firewall", ExitReason::GuestPoweredOff);
    }
}

#[test]
fn profile_options_need_the_mac_filter_and_end_with_their_profile() {
    let mut cluster = Cluster::with_range();
    cluster.accept(create_layer2("wire"));
    let (network, name) = ("wire".to_owned(), "default".to_owned());
    let options = ProfileOptionsChange { isolated: Some(true), address_filter: None };
    cluster.reject(TrafficCommand::ProfileSet { network, name, settings: Default::default(), options }, "filter `mac`");
    cluster.reject(set_profile("lan", "strict", true, true), "it is an overlay network");
    for (address_filter, isolated) in [(true, false), (false, true)] {
        cluster.accept(set_profile("wire", "strict", address_filter, isolated));
        cluster.assert_no_change(set_profile("wire", "strict", address_filter, isolated));
        for settings in [
            ProfileSettings { filter: Some(NicFilter::Vlan), trunk: None },
            ProfileSettings { filter: None, trunk: Some(vec![VlanRange { first: 5, last: 5 }]) },
        ] {
            cluster.reject(change_profile("wire", "strict", Some(settings)), "change these settings together");
        }
    }
    for removal in
        [set_profile("wire", "strict", false, false), change_profile("wire", "strict", None), remove_network("wire")]
    {
        cluster.accept(set_profile("wire", "strict", true, true));
        cluster.accept(removal);
        assert!(cluster.fold.state.profile_options.is_empty());
    }
}

#[test]
fn isolated_ports_reach_only_the_other_ports() {
    let mut cluster = Cluster::with_range();
    cluster.accept(set_profile("office", "desktop", false, true));
    let [first, _, server] =
        [("pc1", "desktop", 0), ("pc2", "desktop", 1), ("server", "", 0)].map(|(name, profile, host)| {
            nic("office", None).effective_mac(cluster.run_guest(name, with_profile("office", profile), host))
        });
    assert_eq!(
        [first, server].map(|mac| cluster.has_entry(cluster.host(1), "office", Entry::Isolated { mac })),
        [true, false]
    );
    cluster.assert_explained("pc1", "pc2", Verdict::Blocked, "isolated ports of network office");
    for (from, to) in [("pc1", "server"), ("server", "pc2"), ("pc1", "10.0.0.254")] {
        cluster.assert_explained(from, to, Verdict::Allowed, "");
    }
}

#[test]
fn explain_applies_the_address_filter_to_both_ends() {
    let mut cluster = Cluster::with_range();
    cluster.accept(set_profile("office", "strict", true, false));
    let vm = cluster.run_guest("web", with_profile("office", "strict"), 0);
    cluster.assert_explained("web", "10.0.0.254", Verdict::Blocked, "address filter of VM web drops");
    cluster.accept(set_addresses(vm, "10.0.0.48/30"));
    for (end, verdict) in
        [("web@10.0.0.50", Verdict::Allowed), ("web@10.0.0.52", Verdict::Blocked), ("web", Verdict::Unknown)]
    {
        cluster.assert_explained(end, "10.0.0.254", verdict, "address filter of VM web");
        cluster.assert_explained("10.0.0.254", end, verdict, "address filter of VM web");
    }
}

#[test]
fn explain_leaves_the_way_out_of_a_layer2_overlay_to_its_guests() {
    let mut cluster = Cluster::with_network(1);
    cluster.accept(create_layer2("wire"));
    for (vm, network) in [("pc1", "wire"), ("pc2", "wire"), ("web", "lan")] {
        cluster.run_guest(vm, nic(network, None), 0);
    }
    cluster.assert_explained("pc1", "pc2", Verdict::Allowed, "both are on network wire");
    for (from, to) in [("pc1", "web"), ("web", "pc1"), ("pc1", "192.0.2.7")] {
        cluster.assert_explained(from, to, Verdict::Unknown, "needs a guest that routes it");
    }
}
