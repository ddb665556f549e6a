//! Routed networks, overlapping subnets, and outbound addresses.

use std::io::ErrorKind;

use statemachine::command::{
    Command, NetworkSettings, OverlayOptionsChange, ProjectChange, ProjectCommand, TrafficCommand,
};
use statemachine::event::OverlayOptionsChanged;
use statemachine::evolve::{BatchPosition, evolve};
use statemachine::network::{AddressRange, OverlayOptions};
use statemachine::state::Nic;

use super::security_groups::{SENTINEL_RULES, flush, has_data};
use crate::machine::{receive, transfer};
use crate::site::{INTERNET, MTU, Site};

const ALL: &[usize] = &[0, 1, 2];

impl Site {
    pub(crate) fn change_options(&mut self, name: &str, options: OverlayOptionsChange) {
        let command = TrafficCommand::OverlayChange { name: name.to_owned(), settings: Default::default(), options };
        self.cluster.root(command.into()).unwrap();
        self.update();
    }

    pub(crate) fn set_router(&mut self, name: &str, router: Option<&str>) {
        self.change_options(
            name,
            OverlayOptionsChange { router: Some(router.map(str::to_owned)), ..Default::default() },
        );
    }
}

#[test]
fn routed_guests_keep_their_addresses_and_connections_through_migrations_and_restarts() {
    let mut site = Site::new();
    site.create_network("back", "10.8.0.0/24");
    site.create_network("apart", "10.7.0.0/24");
    let (mut web, mut db) = (site.boot("web", 0), site.boot_with("db", 1, Nic::on_network("net0", "back")));
    let apart = site.boot_with("apart", 0, Nic::on_network("net0", "apart"));
    ["lan", "back"].into_iter().for_each(|name| site.set_router(name, Some("app")));
    site.set_router("apart", Some("other"));
    site.create_group("db", &[&["in tcp 5432 from 10.9.0.0/24"], &SENTINEL_RULES[..]].concat());
    site.set_groups("db", &["db"]);

    let (listener, closed) = (db.listen("0.0.0.0:5432"), db.udp("0.0.0.0:53"));
    let (client, (server, from)) = (web.connect("10.8.0.2:5432").unwrap(), listener.accept().unwrap());
    assert_eq!(from, client.local_addr().unwrap());
    for (name, to) in [("db", 2), ("web", 2), ("db", 0), ("web", 1)] {
        site.migrate(name, if name == "db" { &mut db } else { &mut web }, to, ALL);
        site.hosts[to].restart();
        site.update();
        transfer(&server, &client, 1 << 20, "to the client");
        transfer(&client, &server, 1 << 20, "to the server");
    }
    web.sh("busybox ping -c 1 -W 20 10.8.0.1");
    web.udp("0.0.0.0:0").send_to(b"no rule", "10.8.0.2:53").unwrap();
    flush(&web, &db, [10, 8, 0, 2].into());
    assert!(!has_data(&closed));

    // Without a route, the packet leaves through NAT, and the LAN's router has this address.
    site.router.sh("ip address add 10.8.0.2/32 dev lo");
    let outside = site.router.udp("10.8.0.2:7");
    site.set_router("back", None);
    for (guest, host) in [(&apart, "10.0.0.1"), (&web, "10.0.0.2")] {
        guest.udp("0.0.0.0:0").send_to(b"not routed", "10.8.0.2:7").unwrap();
        assert_eq!(receive(&outside).1.ip().to_string(), host);
    }
    assert!(!site.hosts[1].in_network("ip link").contains("qrt"));
}

#[test]
fn a_network_without_nat_and_with_a_smaller_mtu_is_routed() {
    let mut site = Site::new();
    let (subnet, mtu) = ("10.8.0.0/24".parse().ok(), Some(1200));
    let settings = NetworkSettings { subnet, mtu, nat: Some(false), encrypted: Some(false), ..Default::default() };
    let options = OverlayOptionsChange { router: Some(Some("app".to_owned())), ..Default::default() };
    site.cluster.root(TrafficCommand::OverlayCreate { name: "back".to_owned(), settings, options }.into()).unwrap();
    site.set_router("lan", Some("app"));
    let (web, db) = (site.boot("web", 0), site.boot_with("db", 1, Nic::on_network("net0", "back")));
    let script = site.path("routes.sh");
    let route = db.sh(&format!(
        "printf '#!/bin/sh\\necho $staticroutes' >{0}; chmod +x {0}
         busybox udhcpc -i eth0 -f -n -q -t 20 -T 1 -O staticroutes -s {0} 2>/dev/null",
        script.display()
    ));
    assert_eq!(route, "10.9.0.0/24 10.8.0.1");
    db.sh("ip link set eth0 mtu 1200; ip route add 10.9.0.0/24 via 10.8.0.1");
    let (listener, client) = (db.listen("0.0.0.0:80"), web.connect("10.8.0.2:80").unwrap());
    transfer(&client, &listener.accept().unwrap().0, 1 << 20, "to the smaller MTU");
    web.sh("busybox ping -c 1 -W 20 -s 3000 10.8.0.2");

    // The router is no way out for a network without NAT.
    db.sh("ip route add default via 10.8.0.1");
    assert_eq!(db.connect(format!("{INTERNET}:80")).unwrap_err().kind(), ErrorKind::NetworkUnreachable);
}

#[test]
fn two_projects_use_the_same_addresses_on_the_same_hosts() {
    let mut site = Site::new();
    let pairs = ["red", "blue"].map(|name| {
        let clusters = Some(site.state().clusters.iter().map(|(id, _)| *id).collect());
        let change = ProjectChange { clusters, ..Default::default() };
        site.cluster.root(ProjectCommand::Create { name: name.to_owned(), change }.into()).unwrap();
        let (subnet, project) = ("10.8.0.0/24".parse().ok(), site.state().project_by_name(name).unwrap());
        let settings = NetworkSettings { subnet, mtu: Some(MTU), encrypted: Some(false), ..Default::default() };
        site.cluster.root(Command::NetworkCreate { name: name.to_owned(), settings }.in_project(project)).unwrap();
        site.project = Some(project);
        [0, 1].map(|host| site.boot_with(&format!("{name}{host}"), host, Nic::on_network("net0", name)))
    });
    let outside = site.router.udp(&format!("{INTERNET}:7"));
    let sockets = pairs.each_ref().map(|pair| pair.each_ref().map(|guest| guest.udp("0.0.0.0:7")));
    for (name, [client, server]) in ["red", "blue"].into_iter().zip(&sockets) {
        client.send_to(name.as_bytes(), "10.8.0.3:7").unwrap();
        assert_eq!(receive(server), (name.to_owned(), "10.8.0.2:7".parse().unwrap()));
        client.send_to(name.as_bytes(), (INTERNET, 7)).unwrap();
        outside.send_to(name.as_bytes(), receive(&outside).1).unwrap();
        assert_eq!(receive(client).0, name);
    }
    assert!(!sockets.iter().flatten().any(has_data));
}

/// The rules would reject a range that lacks a host, but a host can join later.
#[test]
fn outbound_traffic_has_the_address_of_its_network_and_never_that_of_the_host() {
    let mut site = Site::new();
    let guests = [0, 1, 2].map(|host| site.boot(&format!("vm{host}"), host));
    let set_range = |site: &mut Site, range: Option<[u8; 2]>| {
        let range =
            range.map(|ends| ends.map(|it| [10, 0, 0, it].into())).map(|[first, last]| AddressRange { first, last });
        let options = OverlayOptions { outbound_addresses: range, ..Default::default() };
        let at = BatchPosition { seq: site.cluster.fold.head.seq, at_ms: 0 };
        evolve(&mut site.cluster.fold.state, &OverlayOptionsChanged { network: "lan".to_owned(), options }.into(), at);
        site.update();
    };
    set_range(&mut site, Some([200, 201]));
    let (listener, socket) = (site.router.listen("0.0.0.0:80"), site.router.udp("0.0.0.0:7"));
    guests[2].udp("0.0.0.0:0").send_to(b"without an address", (INTERNET, 7)).unwrap();
    for (guest, source) in guests.iter().zip(["10.0.0.200", "10.0.0.201"]) {
        let (client, (server, from)) = (guest.connect(format!("{INTERNET}:80")).unwrap(), listener.accept().unwrap());
        assert_eq!(from.ip().to_string(), source);
        transfer(&server, &client, 1 << 20, "download");
    }
    assert!(!has_data(&socket));

    // The address is no further way to the host's services, and the host does not use it.
    let (host, service) = (&site.hosts[0].machine, site.hosts[0].machine.udp("0.0.0.0:53"));
    site.router.udp("0.0.0.0:0").send_to(b"request", "10.0.0.200:53").unwrap();
    flush(&site.router, host, [10, 0, 0, 1].into());
    assert!(!has_data(&service));
    assert_eq!(guests[1].connect("10.0.0.200:22").unwrap_err().kind(), ErrorKind::HostUnreachable);
    assert_eq!(host.connect(format!("{INTERNET}:80")).unwrap().local_addr().unwrap().ip().to_string(), "10.0.0.1");

    let flow = guests[0].udp("0.0.0.0:0");
    let source = || flow.send_to(b"", (INTERNET, 7)).map(|_| receive(&socket).1.ip().to_string()).unwrap();
    assert_eq!(source(), "10.0.0.200");
    set_range(&mut site, None);
    assert_eq!(source(), "10.0.0.1");
    guests[2].udp("0.0.0.0:0").send_to(b"", (INTERNET, 7)).unwrap();
    assert_eq!(receive(&socket).1.ip().to_string(), "10.0.0.3");
    assert!(!site.hosts[0].machine.sh("ip address").contains("10.0.0.200"));
}
