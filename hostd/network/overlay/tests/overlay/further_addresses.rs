//! Further and shared addresses. The guests announce a takeover with one gratuitous ARP frame, as VRRP does.

use std::net::SocketAddr;

use statemachine::command::TrafficCommand;
use statemachine::state::Nic;

use super::security_groups::{flush, has_data};
use crate::guest::Guest;
use crate::machine::{Machine, receive, transfer, until};
use crate::site::{INTERNET, Site};

const SHARED: &str = "10.9.0.100";

impl Site {
    pub(crate) fn set_addresses(&mut self, vm: &str, ranges: &[&str]) {
        let (vm, ranges) = (self.cluster.vm(vm), ranges.iter().map(|it| it.parse().unwrap()).collect());
        self.cluster.root(TrafficCommand::NicAddressesSet { vm, nic: "net0".to_owned(), ranges }.into()).unwrap();
        self.update();
    }
}

fn take_over(guest: &Guest) {
    guest.sh(&format!("ip address add {SHARED}/32 dev eth0; busybox arping -U -c 1 -w 1 -I eth0 {SHARED} || true"));
}

/// Returns the client's address as the server sees it.
#[track_caller]
fn exchange(client: &Machine, from: &str, server: &Machine, to: &str) -> String {
    let (sender, receiver) = (client.udp(&format!("{from}:0")), server.udp(&format!("{to}:7")));
    sender.send_to(b"request", (to, 7)).unwrap();
    let source = receive(&receiver).1;
    receiver.send_to(b"response", source).unwrap();
    assert_eq!(receive(&sender), ("response".to_owned(), SocketAddr::new(to.parse().unwrap(), 7)));
    source.ip().to_string()
}

#[test]
fn a_shared_address_follows_its_announcement_across_hosts_and_a_router() {
    let mut site = Site::new();
    site.create_network("front", "10.8.0.0/24");
    let mut pair = [site.boot("a", 0), site.boot("b", 1)];
    let (beside, routed) = (site.boot("beside", 0), site.boot_with("routed", 2, Nic::on_network("net0", "front")));
    ["lan", "front"].into_iter().for_each(|name| site.set_router(name, Some("app")));
    ["a", "b"].into_iter().for_each(|vm| site.set_addresses(vm, &[&format!("{SHARED}/32")]));
    // A cache entry that never expires can change only by the announcement.
    beside.sh("echo 86400000 >/proc/sys/net/ipv4/neigh/eth0/base_reachable_time_ms");
    for (round, holder) in [0, 1, 0].into_iter().enumerate() {
        take_over(&pair[holder]);
        let mac = pair[holder].mac.to_string();
        if round > 0 {
            until("the client has the new holder", || beside.sh(&format!("ip neigh show {SHARED}")).contains(&mac));
            for host in &site.hosts {
                let entry = || host.in_network(&format!("ip neigh show {SHARED}"));
                until("the gateways have the new holder", || !entry().contains("lladdr") || entry().contains(&mac));
            }
        }
        assert_eq!(exchange(&beside, "0.0.0.0", &pair[holder], SHARED), "10.9.0.4");
        assert_eq!(exchange(&routed, "0.0.0.0", &pair[holder], SHARED), "10.8.0.2");
        assert_eq!(exchange(&pair[holder], SHARED, &site.router, INTERNET), format!("10.0.0.{}", holder + 1));
        pair[holder].sh(&format!("ip address delete {SHARED}/32 dev eth0"));
    }

    pair[0].sh(&format!("ip address add {SHARED}/32 dev eth0"));
    let (listener, client) = (pair[0].listen("0.0.0.0:80"), beside.connect(format!("{SHARED}:80")).unwrap());
    site.migrate("a", &mut pair[0], 2, &[0, 1, 2]);
    transfer(&listener.accept().unwrap().0, &client, 1 << 20, "after a migration");
}

#[test]
fn a_guest_sends_only_from_its_own_further_addresses() {
    let mut site = Site::new();
    let (node, other, peer) = (site.boot("node", 0), site.boot("other", 0), site.boot("peer", 1));
    site.set_addresses("node", &["10.9.0.64/30", "0.0.0.0/0"]);
    site.set_addresses("other", &["10.244.2.0/24"]);
    let sources = ["10.9.0.65", "10.9.0.68", "10.9.0.1", "10.244.1.5", "169.254.192.1"];
    let passing = |guest: &Guest, target: &Machine, to: &str| {
        let socket = target.udp("0.0.0.0:7");
        flush(guest, target, to.parse().unwrap());
        for source in sources {
            guest.sh(&format!("ip address add {source}/32 dev lo"));
            guest.udp(&format!("{source}:0")).send_to(source.as_bytes(), (to, 7)).unwrap();
            guest.sh(&format!("ip address delete {source}/32 dev lo"));
        }
        flush(guest, target, to.parse().unwrap());
        std::iter::from_fn(|| has_data(&socket).then(|| receive(&socket).0)).collect::<Vec<_>>()
    };
    assert_eq!(passing(&node, &peer, "10.9.0.4"), ["10.9.0.65", "10.244.1.5"]);
    assert_eq!(passing(&node, &site.router, INTERNET), ["10.9.0.65"]);
    assert_eq!(passing(&other, &peer, "10.9.0.4"), [""; 0]);

    node.sh("ip address add 10.244.1.5/32 dev lo");
    peer.sh("ip route add 10.244.1.0/24 via 10.9.0.2");
    node.sh("ip neigh flush all");
    assert_eq!(exchange(&node, "10.244.1.5", &peer, "10.9.0.4"), "10.244.1.5");
    assert_eq!(exchange(&peer, "0.0.0.0", &node, "10.244.1.5"), "10.9.0.4");
    node.sh("ip address delete 10.244.1.5/32 dev lo");
    site.set_addresses("node", &[]);
    assert_eq!(passing(&node, &peer, "10.9.0.4"), [""; 0]);
}

/// The limit of the neighbor table is shared by all namespaces.
#[test]
fn a_scan_through_a_router_takes_no_neighbor_entry_for_an_unused_address() {
    let mut site = Site::new();
    site.create_network("large", "10.8.0.0/20");
    let (scanner, server) = (site.boot("scanner", 0), site.boot_with("server", 1, Nic::on_network("net0", "large")));
    ["lan", "large"].into_iter().for_each(|name| site.set_router(name, Some("app")));
    site.set_addresses("server", &["10.8.2.0/30"]);
    let socket = scanner.udp("0.0.0.0:0");
    for (third, fourth) in (1..=2).flat_map(|third| (0..20).map(move |fourth| (third, fourth))) {
        socket.send_to(b"", format!("10.8.{third}.{fourth}:7")).unwrap();
    }
    flush(&scanner, &server, [10, 8, 0, 2].into());
    let netns = site.hosts[0].config.run_dir.join("netns/large.2");
    let entries = site.hosts[0].machine.sh(&format!("nsenter --net={} ip neigh show nud all", netns.display()));
    assert!(entries.contains("10.8.2.") && !entries.contains("10.8.1."), "{entries}");
}
