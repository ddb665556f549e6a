//! A site restore keeps the later restrictions of routers, outbound settings, profiles and further addresses.

use statemachine::network::{OverlayOptions, ProfileOptions};

use super::outbound::site_on_lan;
use super::*;

/// Restores the state of `cluster` from a log that continues with `commands`.
fn restore_before(cluster: &Cluster, commands: impl IntoIterator<Item = Command>) -> State {
    let mut later = Cluster::of(1);
    (later.fold, later.clock_ms) = (cluster.fold.clone(), cluster.clock_ms);
    commands.into_iter().for_each(|command| later.accept(command));
    crate::site_restore_rules::restore(cluster, |state| *state = later.fold.state)
}

fn options(state: &State, name: &str) -> OverlayOptions {
    state.overlay_options_of(state.networks.get(name).unwrap())
}

#[test]
fn networks_are_routed_only_if_both_states_route_them() {
    let mut cluster = site_on_lan();
    let route = |name| ["lan", "dmz"].map(|network| set_options(network, router(name)));
    assert!(restore_before(&cluster, route(Some("core"))).overlay_options.is_empty());
    route(Some("core")).into_iter().for_each(|command| cluster.accept(command));
    assert_eq!(restore_before(&cluster, []).routed_peers("lan").len(), 1);
    for name in [None, Some("edge")] {
        assert!(restore_before(&cluster, [set_options("dmz", router(name))]).routed_peers("lan").is_empty());
    }
}

#[test]
fn a_deleted_network_is_not_routed_to_one_that_has_a_new_owner() {
    let mut cluster = site_on_lan();
    let red = cluster.create_project("red", &[]);
    cluster.accept(set_options("dmz", router(Some("core"))));
    cluster.accept(create_overlay("lab", "10.7.0.0/24", Some("core")));
    let restored = restore_before(&cluster, [remove_network("lab"), assign_networks(&["dmz"], Some(red))]);
    assert!(restored.network_vni("lab").is_some() && restored.routed_peers("dmz").is_empty());
}

#[test]
fn the_newest_outbound_addresses_apply_and_outbound_ipv6_stays_off() {
    let mut cluster = site_on_lan();
    cluster.accept(set_settings("lan", NetworkSettings { ipv6: Some(true), ..Default::default() }));
    cluster.accept(set_options("lan", OverlayOptionsChange { outbound_ipv6: Some(true), ..outbound(200, 203) }));
    assert_eq!(options(&restore_before(&cluster, []), "lan"), options(&cluster.fold.state, "lan"));
    let later = OverlayOptionsChange { outbound_ipv6: Some(false), ..outbound(210, 213) };
    let restored = options(&restore_before(&cluster, [set_options("lan", later.clone())]), "lan");
    assert_eq!((Some(restored.outbound_addresses), restored.outbound_ipv6), (later.outbound_addresses, false));
}

#[test]
fn a_profile_has_the_options_of_both_states_and_a_tunnel_stays_encrypted() {
    let mut cluster = Cluster::with_range();
    cluster.accept(create_layer2("wire"));
    cluster.accept(set_profile("office", "default", true, false));
    let encrypt = TrafficCommand::Layer2Change {
        name: "wire".to_owned(),
        mtu: Some(1300),
        encrypted: Some(true),
        required: None,
    };
    let [office, wire] = ["office", "wire"].map(|network| set_profile(network, "default", false, true));
    let restored = restore_before(&cluster, [office, wire, encrypt.into()]);
    assert_eq!(
        restored.options_of_profile("office", "default"),
        ProfileOptions { address_filter: true, isolated: true }
    );
    assert!(restored.options_of_profile("wire", "default").isolated);
    let wire = restored.physical_networks.get("wire").unwrap();
    assert_eq!(
        (wire.tunnel_encryption(), wire.mtu, wire.profiles["default"].filter),
        (Some(true), 1300, NicFilter::Mac)
    );
}

#[test]
fn a_nic_has_the_further_addresses_of_both_states() {
    let mut cluster = site_on_lan();
    let vm = cluster.vm("a");
    cluster.accept(set_addresses(vm, "10.9.0.5/32 10.9.0.6/32"));
    for (later, expected) in [
        (set_addresses(vm, "10.9.0.4/32 10.9.0.5/32"), "10.9.0.5/32"),
        (move_nic(vm, nic("dmz", None)), ""),
        (Command::VmDelete { vm }, "10.9.0.5/32 10.9.0.6/32"),
    ] {
        assert_eq!(further_addresses(&restore_before(&cluster, [later]), vm), expected);
    }
}
