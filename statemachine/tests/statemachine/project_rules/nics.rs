//! The filters, limits and addresses of tenants' NICs.

use statemachine::state::{HostMachine, HostNic, NetworkKey};

use super::*;
use crate::filter_rules::{change_rules, change_set, create_set};

fn set_rate(vm: VmId, kbps: u32) -> Command {
    set_policy(vm, NicPolicyChange { rate_out_kbps: Some(kbps), ..Default::default() })
}

#[test]
fn a_tenant_lifts_a_filter_or_limit_only_as_the_admin_of_the_network() {
    for is_filter in [true, false] {
        let (mut site, ann, vm) = isolated_site();
        let (network, plain) = (add_network(&mut site, "lan", "10.1.0.0/24"), Nic::on_network("net0", "lan"));
        grant(&mut site, UserRole::Operator, network);
        grant(&mut site, UserRole::Operator, Scope::Domain(NAS));
        let (set, lift) = match is_filter {
            true => (set_groups(vm, &["web"]), set_groups(vm, &[])),
            false => (set_rate(vm, 10_000), set_rate(vm, 0)),
        };
        for command in [new_group("web"), change(vm, nics(plain.clone())), snapshot(vm, "open"), set] {
            site.set_up(command);
        }
        let open = site.state().snapshots_of(vm).into_iter().find(|(_, it)| it.name == "open").unwrap().0;
        let mut second = VmSpecChange::default();
        second.plug.nics.push(Nic::on_network("net1", "lan"));
        for command in [
            lift.clone(),
            change(vm, nics(plain.clone())),
            change(vm, VmSpecChange { nics: Some(Vec::new()), ..Default::default() }),
            change(vm, second),
            restore(&site, "payroll", "open"),
            clone_vm("copy", CloneSource::Vm(vm), nics(plain)),
            clone_vm("copy", CloneSource::Snapshot(vm, open), Default::default()),
        ] {
            assert_rejected(&mut site, &ann, command, "lifting the filter or rate limit of NIC net0");
        }
        site.submit(&ann, clone_vm("copy", CloneSource::Vm(vm), Default::default())).unwrap();
        site.submit(&ann, set_rate(vm, 5000)).unwrap();
        grant(&mut site, UserRole::Admin, network);
        site.submit(&ann, lift).unwrap();
    }
}

#[test]
fn members_change_their_own_filters_but_not_those_of_the_site() {
    let (mut site, red, _) = two_projects();
    for command in [new_group("open"), set_groups(red.vm, &["open"]), set_groups(red.vm, &[])] {
        site.submit(&red.admin, command).unwrap();
    }
    let older_backup = restore_copy(&site, red.vm);
    site.set_up(new_group("strict"));
    site.set_up(set_groups(red.vm, &["strict"]));
    site.submit(&red.admin, new_template("golden", CloneSource::Vm(red.vm))).unwrap();
    let unfiltered = clone_vm("copy", from_template(&site, "golden"), nics(Nic::on_network("net0", "lan")));
    for command in [set_groups(red.vm, &["strict", "open"]), older_backup, unfiltered, set_rate(red.vm, 5000)] {
        assert_rejected(&mut site, &red.admin, command, "admin on the network");
    }
}

#[test]
fn a_tenant_cannot_join_the_group_of_another() {
    let (mut site, ann, payroll) = isolated_site();
    let (network, web) = (add_network(&mut site, "lan", "10.1.0.0/24"), site.cluster.vm("web"));
    grant(&mut site, UserRole::Admin, network);
    for vm in [payroll, web] {
        site.set_up(change(vm, nics(Nic::on_network("net0", "lan"))));
    }
    for command in [new_group("used"), set_groups(web, &["used"]), new_group("owned").in_project(DEFAULT.into())] {
        site.set_up(command);
    }
    for name in ["used", "owned", "missing"] {
        assert_rejected(&mut site, &ann, set_groups(payroll, &[name]), "you have no security group");
    }
}

#[test]
fn every_nic_has_the_group_that_its_network_requires() {
    let (mut site, red, blue) = two_projects();
    let require =
        Command::from(TrafficCommand::GroupRequire { network: "lan".to_owned(), group: Some("base".to_owned()) });
    site.set_up(new_group("base"));
    site.set_up(set_groups(red.vm, &["base"]));
    assert_rejected(&mut site, ROOT, require.clone(), "a NIC of VM blue lacks");
    site.set_up(set_groups(blue.vm, &["base"]));
    site.set_up(require);
    for command in [blank_disk("new", MIB, NAS), new_vm("new", "new"), new_group("open")] {
        site.submit(&red.admin, command).unwrap();
    }
    assert!(site.state().vm_by_name("new").unwrap().1.spec.nics[0].security_groups.contains("base"));
    for actor in [&red.admin, ROOT] {
        assert_rejected(&mut site, actor, set_groups(red.vm, &[]), "requires security group base");
    }
    assert_rejected(&mut site, &red.admin, set_groups(red.vm, &["base", "open"]), "admin on the network");
}

#[test]
fn nobody_takes_a_hosts_mac_and_a_tenant_stays_within_the_pool() {
    let (mut site, ann, vm) = isolated_site();
    let (pool, host) = (crate::physical_network_rules::range(1, 9), site.cluster.host(1));
    let [of_host, of_router] = ["52:54:00:00:00:01", "52:54:00:00:00:02"].map(|mac| mac.parse().unwrap());
    site.cluster.create_physical("office", 20).unwrap();
    site.set_up(Command::MacPoolSet { cluster: OTHER, ranges: vec![pool] });
    grant(&mut site, UserRole::Operator, Scope::Network(NetworkKey::from_name("office")));
    let machine =
        HostMachine { nics: [HostNic { mac: Some(of_host), ..Default::default() }].into(), ..Default::default() };
    site.cluster.fold.state.host_inventories.insert(host, machine);
    let set_mac = |mac| change(vm, nics(Nic { mac: Some(mac), ..Nic::on_network("net0", "office") }));
    assert_rejected(&mut site, ROOT, set_mac(of_host), "an interface of a host");
    assert_rejected(&mut site, &ann, set_mac(of_router), "outside the cluster's MAC pool");
    site.submit(&ann, set_mac(pool.last)).unwrap();
    site.set_up(set_mac(of_router));
    site.submit(&ann, change(vm, set_ha(true))).unwrap();
}

#[test]
fn an_address_conflict_does_not_name_the_vm_of_another_project() {
    let (mut site, red, blue) = two_projects();
    let plain = Nic::on_network("net0", "lan");
    let (mac, ip) = (Some(plain.effective_mac(blue.vm)), Some(site.state().vm_addresses.get(&blue.vm).unwrap()[0].ip));
    for (nic, expected) in
        [(Nic { mac, ..plain.clone() }, "VM (hidden)"), (Nic { ip, ..plain }, "a VM of another project")]
    {
        assert_rejected(&mut site, &red.admin, change(red.vm, nics(nic)), expected);
    }
}

#[test]
fn leaving_a_group_with_a_deny_rule_needs_the_role_that_joining_it_needs() {
    let (mut site, red, blue) = two_projects();
    site.set_up(new_group("base"));
    [red.vm, blue.vm].into_iter().for_each(|vm| site.set_up(set_groups(vm, &["base"])));
    site.set_up(TrafficCommand::GroupRequire { network: "lan".to_owned(), group: Some("base".to_owned()) }.into());
    for command in [new_group("strict"), new_group("plain"), change_rules("strict", "deny out tcp 25", "")] {
        site.submit(&red.admin, command).unwrap();
    }
    site.set_up(set_groups(red.vm, &["base", "plain", "strict"]));
    assert_rejected(&mut site, &red.admin, set_groups(red.vm, &["base", "plain"]), "admin on the network");
    site.submit(&red.admin, set_groups(red.vm, &["base", "strict"])).unwrap();
}

#[test]
fn a_tenant_refers_only_to_its_own_groups_and_to_the_sets_that_they_have() {
    let (mut site, red, blue) = two_projects();
    site.submit(&red.admin, new_group("red")).unwrap();
    site.submit(&blue.admin, new_group("blue")).unwrap();
    site.set_up(create_set("office", "192.0.2.0/24"));
    let with_set = |group| change_rules(group, "in tcp 22 from set office", "");
    assert_rejected(&mut site, &red.admin, with_set("red"), "you have no set office");
    site.set_up(change_rules("red", "in icmp from set office", ""));
    site.submit(&red.admin, with_set("red")).unwrap();
    assert_rejected(&mut site, &blue.admin, with_set("blue"), "you have no set office");
    // The admin of a network sees the site's unused groups, which may be meant for another tenant.
    site.set_up(new_group("unused"));
    site.set_up(with_set("unused"));
    let principal = statemachine::state::Principal::User(crate::samples::users::account("blue-admin"));
    let scope = Scope::Network(NetworkKey::from_name("lan"));
    site.set_up(Command::RoleSet { principal, scope, role: Some(UserRole::Admin) });
    assert_rejected(&mut site, &blue.admin, with_set("blue"), "you have no set office");
    let with_foreign_peer = change_rules("red", "deny in any from group blue", "");
    assert_rejected(&mut site, &red.admin, with_foreign_peer, "you have no security group");
    for command in [change_rules("blue", "deny in any", ""), create_set("own", ""), change_set("office", "::/0", "")] {
        assert_rejected(&mut site, &red.admin, command, "admin");
    }
}
