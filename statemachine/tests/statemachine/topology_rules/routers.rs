//! Routers, the owners of their networks, and overlapping subnets.

use statemachine::network::DhcpOptions;

use super::*;

fn peers(cluster: &Cluster, name: &str) -> Vec<String> {
    cluster.fold.state.routed_peers(name).into_iter().map(|(name, _)| name.clone()).collect()
}

/// `lan` and `dmz` have the router `core`, and `lab` has none.
fn routed_site() -> Cluster {
    let mut cluster = Cluster::with_network(3);
    cluster.accept(set_options("lan", router(Some("core"))));
    cluster.accept(create_overlay("dmz", "10.8.0.0/24", Some("core")));
    cluster.accept(create_overlay("lab", "10.7.0.0/24", None));
    cluster
}

/// The projects `red` and `blue` each have a network with their name and the subnet 10.1.0.0/24.
fn overlapping_site() -> (Cluster, ProjectId, ProjectId) {
    let mut cluster = Cluster::with_network(1);
    let [red, blue] = ["red", "blue"].map(|name| {
        let project = cluster.create_project(name, &["lan"]);
        cluster.accept(create_overlay(name, "10.1.0.0/24", None).in_project(project));
        project
    });
    (cluster, red, blue)
}

#[test]
fn a_router_connects_its_networks_until_they_leave_it() {
    let mut cluster = routed_site();
    assert_eq!(["lan", "dmz", "lab"].map(|name| peers(&cluster, name).join(" ")), ["dmz", "lan", ""]);
    assert_eq!(cluster.fold.state.announced_routes("lan"), ["10.8.0.0/24".parse().unwrap()]);
    cluster.assert_no_change(set_options("lan", router(Some("core"))));
    cluster.assert_no_change(set_options("lan", Default::default()));
    cluster.reject(set_options("lab", router(Some("Core 1"))), "router name");
    cluster.accept(set_options("lan", router(None)));
    assert!(peers(&cluster, "dmz").is_empty());
    cluster.accept(remove_network("dmz"));
    assert!(cluster.fold.state.overlay_options.is_empty());

    (0..12).for_each(|it| cluster.accept(create_overlay(&format!("n{it}"), &format!("10.1.{it}.0/24"), Some("big"))));
    cluster.reject(set_options("lab", router(Some("big"))), "at most 12 networks");
}

#[test]
fn the_networks_of_a_router_have_one_owner_and_change_it_together() {
    let mut cluster = routed_site();
    let [red, blue] = ["red", "blue"].map(|name| cluster.create_project(name, &[]));
    let in_project = |project| create_overlay("new", "10.1.0.0/24", Some("core")).in_project(project);
    cluster.reject(in_project(red), "has another owner");
    cluster.reject(assign_networks(&["lan"], Some(red)), "also has network dmz");
    cluster.accept(assign_networks(&["lan", "dmz"], Some(red)));
    for command in [in_project(blue), set_options("lab", router(Some("core"))), assign_networks(&["dmz"], None)] {
        cluster.reject(command, "has another owner");
    }
    cluster.accept(in_project(red));
    assert_eq!(peers(&cluster, "new"), ["dmz", "lan"]);
}

#[test]
fn the_host_of_a_sender_has_the_routed_network() {
    let mut cluster = routed_site();
    cluster.run_guest("web", nic("lan", None), 0);
    let mac = nic("dmz", None).effective_mac(cluster.run_guest("db", nic("dmz", None), 1));
    let [sender, runner, idle] = [0, 1, 2].map(|index| cluster.host(index));
    for entry in [Entry::NetworkNeeded, Entry::Routing, Entry::RemoteGuest { mac, host: runner }] {
        assert!(cluster.has_entry(sender, "dmz", entry));
    }
    assert!(cluster.has_entry(runner, "dmz", Entry::Flood { host: sender }));
    assert!(
        !cluster.has_entry(sender, "lab", Entry::NetworkNeeded)
            && !cluster.has_entry(idle, "dmz", Entry::NetworkNeeded)
    );
}

#[test]
fn a_dhcp_server_in_a_routed_network_needs_no_nat_and_stays_reachable() {
    let mut cluster = routed_site();
    let options = DhcpOptions { dns_servers: vec![[10, 8, 0, 53].into()], ..Default::default() };
    cluster.accept(set_settings("lan", NetworkSettings { nat: Some(false), ..Default::default() }));
    cluster.accept(TrafficCommand::DhcpSet { network: "lan".to_owned(), options });
    for command in [
        set_options("lan", router(None)),
        set_options("dmz", router(None)),
        set_settings("dmz", settings("10.6.0.0/24")),
        remove_network("dmz"),
    ] {
        cluster.reject(command, "10.8.0.53, which guests reach only with NAT");
    }
    ["lan", "dmz"].into_iter().for_each(|name| cluster.accept(remove_network(name)));
}

#[test]
fn subnets_overlap_only_between_two_projects() {
    let (mut cluster, red, blue) = overlapping_site();
    cluster.accept(create_overlay("other", "10.2.0.0/24", None).in_project(red));
    for command in [
        create_overlay("new", "10.1.0.128/25", None).in_project(red),
        create_overlay("new", "10.1.0.0/16", None),
        create_overlay("new", "10.9.0.0/24", None).in_project(blue),
        set_settings("other", settings("10.1.0.0/23")),
        assign_networks(&["red"], Some(blue)),
        assign_networks(&["red"], None),
    ] {
        cluster.reject(command, "overlaps");
    }
    cluster.accept(set_settings("blue", settings("10.2.0.0/16")));
}

#[test]
fn a_vm_has_no_nics_in_overlapping_subnets() {
    let (mut cluster, red, _) = overlapping_site();
    let nics = ["red", "blue"].map(|name| Nic::on_network(name, name));
    assert_rejected(cluster.create_vm_in(Some(red), "web", nics.to_vec()), "project");
    // Only an import or a site restore gives a VM a NIC on the network of another project.
    cluster.create_vm_in(Some(red), "web", nics[..1].to_vec()).unwrap();
    let vm = cluster.vm("web");
    cluster.fold.state.vms.update(&vm, |it| std::sync::Arc::make_mut(&mut it.spec).nics = nics.to_vec());
    assert_rejected(cluster.start("web"), "whose subnets overlap");
}

#[test]
fn explain_follows_routers_and_security_groups_see_the_address_of_the_sender() {
    let mut cluster = routed_site();
    for (vm, network) in [("web", "lan"), ("db", "dmz"), ("test", "lab")] {
        cluster.run_guest(vm, nic(network, None), 0);
    }
    cluster.assert_explained("web", "db", Verdict::Allowed, "network lan is routed to network dmz");
    cluster.assert_explained("10.8.0.2", "10.9.0.2", Verdict::Allowed, "network dmz is routed to network lan");
    cluster.assert_explained("test", "db", Verdict::Blocked, "guests of other overlays");
    for (group, source, verdict) in
        [("lan", "10.9.0.0/29", Verdict::Allowed), ("hosts", "10.0.0.0/24", Verdict::Blocked)]
    {
        cluster.create_group(group, &format!("in tcp 22 from {source}")).unwrap();
        cluster.set_groups("db", &[group]).unwrap();
        cluster.assert_explained("web", "db", verdict, group);
    }
}

#[test]
fn explain_takes_the_overlapping_subnet_that_the_other_end_reaches() {
    let (mut cluster, ..) = overlapping_site();
    for (vm, network) in [("red1", "red"), ("red2", "red"), ("blue1", "blue"), ("blue2", "blue"), ("web", "lan")] {
        cluster.run_guest(vm, nic(network, None), 0);
    }
    cluster.assert_explained("red1", "10.1.0.3", Verdict::Allowed, "both are on network red");
    cluster.assert_explained("10.1.0.3", "blue1", Verdict::Allowed, "both are on network blue");
    cluster.assert_explained("red1", "blue2", Verdict::Blocked, "guests of other overlays");
    assert_rejected(cluster.explain_all("web", "10.1.0.3"), "several networks have 10.1.0.3");
}
