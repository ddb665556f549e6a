//! The roles that a tenant needs for further addresses and for moving a NIC.

use statemachine::state::{NetworkKey, Scope, UserRole};

use super::*;
use crate::data_center_rules::assert_rejected;
use crate::escalation::site::{OTHER, Site, change};
use crate::tenant_rules::{grant, isolated_site, nics};

fn network(name: &str) -> Scope {
    Scope::Network(NetworkKey::from_name(name))
}

/// The tenant's VM runs with `nic`. The tenant is an operator of `lan`, `dmz` and `wire`, but not of `lab`.
fn site_with_guest(nic: Nic) -> (Site, Actor, VmId) {
    let (mut site, ann, vm) = isolated_site();
    for (name, subnet) in [("lan", "10.1.0.0/24"), ("dmz", "10.2.0.0/24"), ("lab", "10.3.0.0/24")] {
        site.set_up(create_overlay(name, subnet, None));
    }
    site.set_up(create_layer2("wire"));
    site.set_up(set_profile("wire", "filtered", true, false));
    site.set_up(set_profile("wire", "isolated", false, true));
    ["lan", "dmz", "wire"].into_iter().for_each(|name| grant(&mut site, UserRole::Operator, network(name)));
    site.cluster.create_group("strict", "").unwrap();
    let host = site.cluster.host(2);
    site.cluster.report_overlay(host, Default::default());
    for command in [
        Command::HostMaintenance { host },
        InventoryCommand::HostClusterSet { host, cluster: OTHER }.into(),
        Command::HostActivate { host },
        change(vm, nics(nic)),
        Command::VmStart { vm, host: None },
    ] {
        site.set_up(command);
    }
    assert!(site.state().vms.get(&vm).unwrap().permit.is_some());
    (site, ann, vm)
}

#[test]
fn only_the_admin_of_the_network_adds_a_further_address() {
    let (mut site, ann, vm) = site_with_guest(nic("lan", None));
    site.set_up(set_addresses(vm, "10.1.0.100/32 10.1.0.101/32"));
    assert_rejected(&mut site, &ann, set_addresses(vm, "10.1.0.100/31"), "role admin");
    site.submit(&ann, set_addresses(vm, "10.1.0.100/32")).unwrap();
    assert_rejected(&mut site, &ann, set_addresses(vm, "10.1.0.101/32"), "role admin");
    grant(&mut site, UserRole::Admin, network("lan"));
    site.submit(&ann, set_addresses(vm, "10.1.0.101/32")).unwrap();

    site.cluster.set_nics("web", vec![nic("lan", Some("10.1.0.9"))]).unwrap();
    assert_rejected(&mut site, &ann, set_addresses(vm, "10.1.0.9/32"), "assigned to a VM of another cluster");
    let foreign = set_addresses(site.cluster.vm("web"), "10.1.0.101/32");
    assert!(site.submit(&ann, foreign).is_err());
}

#[test]
fn a_tenant_moves_a_nic_only_where_it_could_add_one() {
    let (mut site, ann, vm) = site_with_guest(nic("lan", None));
    assert_rejected(&mut site, &ann, move_nic(vm, nic("lab", None)), "role operator");
    assert_rejected(&mut site, &ann, move_nic(vm, with_profile("wire", "isolated")), "role admin");
    site.set_up(TrafficCommand::GroupRequire { network: "dmz".to_owned(), group: Some("strict".to_owned()) }.into());
    for (name, groups) in [("dmz", 1), ("wire", 0)] {
        site.submit(&ann, move_nic(vm, nic(name, None))).unwrap();
        let running = site.state().vms.get(&vm).unwrap().granted_spec.clone().unwrap();
        assert_eq!((running.nics[0].network.as_str(), running.nics[0].security_groups.len()), (name, groups));
    }
}

#[test]
fn a_tenant_does_not_move_a_restricted_nic() {
    for restricted in [
        Nic { rate_out_kbps: 10_000, ..nic("lan", None) },
        Nic { security_groups: ["strict".to_owned()].into(), ..nic("lan", None) },
        with_profile("wire", "filtered"),
        with_profile("wire", "isolated"),
    ] {
        let (mut site, ann, vm) = site_with_guest(restricted.clone());
        let (away, mut second) = (move_nic(vm, nic("dmz", None)), VmSpecChange::default());
        second.plug.nics.push(Nic::on_network("net1", &restricted.network));
        for command in [away.clone(), change(vm, second)] {
            assert_rejected(&mut site, &ann, command, "needs the role admin");
        }
        // Now only the running guest has the restriction.
        site.set_up(change(vm, nics(nic("lab", None))));
        assert_rejected(&mut site, &ann, away.clone(), "of NIC net0 needs the role admin");
        grant(&mut site, UserRole::Admin, network(&restricted.network));
        site.submit(&ann, away).unwrap();
    }
}

#[test]
fn a_tenant_does_not_bring_a_chosen_mac_from_an_overlay() {
    let mac = Some("52:54:00:00:00:02".parse().unwrap());
    let (mut site, ann, vm) = site_with_guest(Nic { mac, ..nic("lan", None) });
    assert_rejected(&mut site, &ann, move_nic(vm, nic("wire", None)), "outside the cluster's MAC pool");
    // Now only the running guest has the address.
    let mac = Some(nic("lan", None).effective_mac(vm));
    site.submit(&ann, change(vm, nics(Nic { mac, ..nic("lan", None) }))).unwrap();
    assert_rejected(&mut site, &ann, move_nic(vm, nic("wire", None)), "outside the cluster's MAC pool");
    site.submit(&ann, move_nic(vm, nic("dmz", None))).unwrap();
}
