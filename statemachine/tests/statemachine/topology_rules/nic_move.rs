//! Moving a NIC to another network.

use statemachine::network::OverlayStatus;
use statemachine::state::Liveness;

use super::*;
use crate::inbound_rules::tcp;

/// `web` runs on the first host and the network `lan`. `dmz` and the layer 2 overlay `wire` have the same MTU.
fn site_with_guest() -> (Cluster, VmId) {
    let mut cluster = Cluster::with_range();
    cluster.accept(create_overlay("dmz", "10.8.0.0/24", None));
    cluster.accept(create_layer2("wire"));
    let vm = cluster.run_guest("web", nic("lan", None), 0);
    (cluster, vm)
}

/// The NIC of the definition, which must be that of the guest, and all addresses that the VM holds.
#[track_caller]
fn attachment(cluster: &Cluster, vm: VmId) -> (Nic, Vec<String>) {
    let (state, known) = (&cluster.fold.state, cluster.fold.state.vms.get(&vm).unwrap());
    assert!(state.active_or_suspended_spec(&vm, known).is_none_or(|held| held.nics == known.spec.nics));
    let addresses = state.vm_addresses.get(&vm).into_iter().flatten().map(|it| it.ip.to_string());
    (known.spec.nics[0].clone(), addresses.collect())
}

#[test]
fn a_nic_moves_in_the_definition_and_in_a_running_or_suspended_guest() {
    let stop = |cluster: &mut Cluster| cluster.exit("web", ExitReason::GuestPoweredOff);
    let states: [fn(&mut Cluster); 3] = [|_| {}, |cluster| cluster.suspend_guest("web"), stop];
    for enter_state in states {
        let (mut cluster, vm) = site_with_guest();
        cluster.accept(set_profile("wire", "strict", false, true));
        cluster.accept(set_addresses(vm, "10.9.0.6/32"));
        enter_state(&mut cluster);
        cluster.assert_no_change(move_nic(vm, nic("lan", None)));
        for (to, addresses) in [
            (nic("dmz", None), &["10.8.0.2"][..]),
            (nic("dmz", Some("10.8.0.9")), &["10.8.0.9"]),
            (with_profile("wire", "strict"), &[]),
            (nic("wire", None), &[]),
        ] {
            cluster.accept(move_nic(vm, to.clone()));
            assert_eq!(attachment(&cluster, vm), (to, addresses.iter().map(ToString::to_string).collect()));
            assert_eq!(further_addresses(&cluster.fold.state, vm), "");
        }
    }
}

#[test]
fn a_destination_is_validated() {
    let (mut cluster, vm) = site_with_guest();
    cluster.accept(create_overlay("full", "10.7.0.0/29", None));
    cluster.create_vm("other", vec![nic("full", None)]).unwrap();
    cluster.accept(set_addresses(cluster.vm("other"), "10.7.0.3/32 10.7.0.4/31 10.7.0.6/32"));
    for (to, expected) in [
        (Nic::on_network("net7", "dmz"), "has no NIC net7"),
        (nic("missing", None), "missing"),
        (nic("", None), "network name"),
        (with_profile("wire", "No Name"), "profile name"),
        (with_profile("wire", "missing"), "profile missing"),
        (with_profile("dmz", "strict"), "profile"),
        (nic("wire", Some("10.8.0.9")), "net0"),
        (nic("dmz", Some("10.7.0.2")), "is not available on network dmz"),
        (nic("lan", Some("10.9.0.2")), "in use by VM a"),
        (nic("full", None), "addresses of 10.7.0.0/29 are in use"),
        (nic("office", None), "keeps the MTU of 1390"),
    ] {
        cluster.reject(move_nic(vm, to), expected);
    }
}

#[test]
fn a_move_completes_a_pending_change_of_the_definition() {
    let (mut cluster, vm) = site_with_guest();
    cluster.accept(Command::VmLink { vm, nic: "net0".to_owned(), is_up: false });
    cluster.set_nics("web", vec![nic("dmz", None)]).unwrap();
    cluster.accept(move_nic(vm, nic("dmz", None)));
    assert_eq!(attachment(&cluster, vm).1, ["10.8.0.2"]);
}

#[test]
fn a_nic_leaves_a_bridge_only_while_its_vm_is_stopped() {
    let (mut cluster, _) = site_with_guest();
    let vm = cluster.run_guest("old", Nic::new("net0", "br0"), 0);
    cluster.reject(move_nic(vm, nic("office", None)), "cannot move from a bridge");
    cluster.exit("old", ExitReason::GuestPoweredOff);
    cluster.accept(move_nic(vm, nic("office", None)));
    assert_eq!(attachment(&cluster, vm).0, nic("office", None));
}

#[test]
fn a_nic_moves_only_if_its_host_can_follow() {
    type Obstacle = fn(&mut Cluster, VmId);
    let obstacles: [(Obstacle, &str); 4] = [
        (|it, vm| it.accept(Command::VmMigrate { vm, host: Some(it.host(1)) }), "during a migration"),
        (|it, vm| it.accept(Command::VmSuspend { vm }), "a suspension"),
        (
            |it, _| {
                let host = it.host(0);
                it.fold.state.hosts.update(&host, |host| host.liveness = Liveness::Suspected);
            },
            "host1 does not respond",
        ),
        (
            |it, _| {
                let errors = [("dmz".to_owned(), "no such device".to_owned())].into();
                it.report_overlay(it.host(0), OverlayStatus { errors, ..Default::default() });
            },
            "network dmz failed",
        ),
    ];
    for (obstacle, expected) in obstacles {
        let (mut cluster, vm) = site_with_guest();
        obstacle(&mut cluster, vm);
        cluster.reject(move_nic(vm, nic("dmz", None)), expected);
    }
    let ((mut cluster, vm), mut plug) = (site_with_guest(), VmSpecChange::default());
    plug.plug.nics.push(Nic::on_network("net1", "lan"));
    cluster.accept(crate::escalation::site::change(vm, plug));
    cluster.reject(move_nic(vm, Nic::on_network("net1", "dmz")), "a hot plug");
}

#[test]
fn inbound_access_follows_a_nic_only_to_an_overlay_with_nat() {
    for is_floating in [false, true] {
        let (mut cluster, vm) = site_with_guest();
        match is_floating {
            true => cluster.create_floating(None, Some("web")).unwrap(),
            false => cluster.forward(tcp(22_022), "web").unwrap(),
        }
        let count = |it: &Cluster| it.fold.state.port_forwards.len() + it.fold.state.floating_attachments.len();
        cluster.create_network("closed", NetworkSettings { nat: Some(false), ..settings("10.7.0.0/24") }).unwrap();
        cluster.reject(move_nic(vm, nic("closed", None)), "has port forwards or a floating address");
        cluster.accept(move_nic(vm, nic("dmz", None)));
        assert_eq!(count(&cluster), 1);
        cluster.reject(move_nic(vm, nic("wire", None)), "has port forwards or a floating address");
    }
}

#[test]
fn a_nic_exchanges_the_required_group_and_keeps_its_others() {
    let (mut cluster, vm) = site_with_guest();
    cluster.accept(create_overlay("lab", "10.7.0.0/24", None));
    cluster.create_group("own", "").unwrap();
    cluster.set_groups("web", &["own"]).unwrap();
    for name in ["dmz", "lab"] {
        cluster.create_group(name, "").unwrap();
        cluster.accept(TrafficCommand::GroupRequire { network: name.to_owned(), group: Some(name.to_owned()) });
    }
    for (network, groups) in [("dmz", &["dmz", "own"][..]), ("lab", &["lab", "own"]), ("lan", &["own"])] {
        cluster.accept(move_nic(vm, nic(network, None)));
        assert_eq!(Vec::from_iter(attachment(&cluster, vm).0.security_groups), groups);
    }
}
