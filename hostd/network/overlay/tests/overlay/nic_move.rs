//! The tap of a running guest follows its NIC to another network.

use pnet_base::MacAddr;
use statemachine::command::{Command, NicDestination, TrafficCommand};
use statemachine::state::Nic;

use super::layer2::{test_frame, wire};
use crate::guest::Guest;
use crate::machine::transfer;
use crate::site::{Site, nic};

impl Site {
    /// No host has applied the move yet.
    fn move_nic(&mut self, name: &str, network: &str) {
        let (vm, to) = (self.cluster.vm(name), NicDestination { network: network.to_owned(), ..Default::default() });
        self.cluster.root(TrafficCommand::NicMove { vm, nic: "net0".to_owned(), to }.into()).unwrap();
    }

    /// The namespaces of the first host that have the tap.
    fn location(&self, mac: MacAddr) -> String {
        let host = &self.hosts[0];
        let pins = format!("cd {}/netns; for pin in *", host.config.run_dir.display());
        host.machine.sh(&format!("{pins}; do ! nsenter --net=$pin ip link | grep -q {} || echo $pin; done", tap(mac)))
    }
}

fn tap(mac: MacAddr) -> String {
    format!("q{}", mac.to_string().replace(':', ""))
}

/// Requests a new lease, and checks that both directions work with it.
fn assert_connected(site: &Site, guest: &Guest, peer: &Guest, address: &str) {
    guest.sh("ip address flush eth0");
    site.request_lease(guest);
    let listener = peer.listen("0.0.0.0:0");
    let client = guest.connect(format!("{address}:{}", listener.local_addr().unwrap().port())).unwrap();
    transfer(&listener.accept().unwrap().0, &client, 100_000, "to the moved guest");
}

#[test]
fn a_guest_moves_between_networks_of_both_kinds_and_then_migrates() {
    let mut site = Site::new();
    site.create_network("dmz", "10.8.0.0/24");
    site.create_layer2("wire");
    let peer = site.boot_with("peer", 1, Nic::on_network("net0", "dmz"));
    let (observer, marker) = (site.raw_nic("observer", 0, wire()), site.raw_nic("marker", 1, wire()));
    let mut web = site.boot("web", 0);
    let (mac, all) = (web.mac, MacAddr::broadcast());
    for (network, pin, expected) in [("wire", "wire.p3", "w"), ("dmz", "dmz.2", "")] {
        site.move_nic("web", network);
        site.update();
        assert_eq!(site.location(mac), pin);
        assert!(!site.hosts[0].with(|overlay| overlay.is_moving(mac)));
        web.send_frame(&[&test_frame(all, mac)[..], b"label w"].concat());
        marker.announce('.');
        assert_eq!(observer.labels_before('.'), expected);
    }
    assert!(!site.hosts[0].config.run_dir.join("netns/lan.1").exists());
    assert_connected(&site, &web, &peer, "10.8.0.2");
    site.migrate("web", &mut web, 2, &[0, 1, 2]);
    assert_connected(&site, &web, &peer, "10.8.0.2");
}

#[test]
fn a_new_process_completes_a_move_from_any_step() {
    let mut site = Site::new();
    site.create_network("dmz", "10.8.0.0/24");
    let (peer, web) = (site.boot_with("peer", 1, Nic::on_network("net0", "dmz")), site.boot("web", 0));
    site.move_nic("web", "dmz");
    site.cluster.root(Command::NetworkRemove { name: "lan".to_owned() }).unwrap();
    let (tap, detached) = (tap(web.mac), site.hosts[0].config.run_dir.join("netns/detached").display().to_string());
    let detach = format!("touch {detached}; unshare --net={detached} true; ip link set {tap} netns {detached}");
    for interruption in [None, Some(format!("ip link set {tap} down nomaster")), Some(detach)] {
        interruption.iter().for_each(|lines| drop(site.in_namespace(0, "dmz.2", &format!("sh -ec '{lines}'"))));
        site.hosts[0].restart();
        site.update();
        assert_eq!(site.location(web.mac), "dmz.2");
        assert_connected(&site, &web, &peer, "10.8.0.2");
    }
}

#[test]
fn a_tap_is_on_no_network_until_the_new_one_works_and_keeps_its_rate_limits() {
    let mut site = Site::new();
    site.create_network("dmz", "10.8.0.0/24");
    let limited = Nic { rate_in_kbps: 80_000, rate_out_kbps: 90_000, ..nic() };
    let (peer, web) = (site.boot_with("peer", 1, Nic::on_network("net0", "dmz")), site.boot_with("web", 0, limited));
    let obstacle = site.hosts[0].config.run_dir.join("netns/dmz.2");
    std::fs::create_dir(&obstacle).unwrap();
    site.move_nic("web", "dmz");
    let (state, mac) = (site.state(), web.mac);
    assert!(site.hosts[0].with(|overlay| {
        overlay.update(&state);
        overlay.is_moving(mac)
    }));
    std::fs::remove_dir(&obstacle).unwrap();
    assert_eq!(site.location(mac), "detached");

    site.hosts[0].with(|overlay| overlay.repair());
    site.update();
    assert_connected(&site, &web, &peer, "10.8.0.2");
    let queues = site.in_namespace(0, "dmz.2", "sh -c 'tc qdisc; nft list table netdev quorate_ports'");
    assert!(["rate 80Mbit", "rate 90Mbit", "fwd to"].iter().all(|it| queues.contains(it)), "{queues}");
}
