//! Addresses, names, outbound access, and the life cycle of a network on a host.

use std::io::ErrorKind;

use statemachine::command::{Command, NetworkSettings, TrafficCommand, VmChange};
use statemachine::network::DhcpOptions;
use statemachine::state::{ExitReason, Nic};

use crate::guest::Guest;
use crate::machine::{receive, transfer, until};
use crate::site::{INTERNET, MTU, Site, nic};

#[test]
fn guests_get_addresses_and_reach_each_other_by_name() {
    let mut site = Site::new();
    let (web, db) = (site.boot("web", 0), site.boot("DB_1", 1));
    assert_eq!(site.request_lease(&db), "10.9.0.3/24 10.9.0.1 10.9.0.1 lan.internal 1390");
    assert!(web.sh("busybox nslookup -type=a db-1.lan.internal 10.9.0.1").ends_with("Address: 10.9.0.3"));
    let listener = db.listen("0.0.0.0:80");
    let client = web.connect("10.9.0.3:80").unwrap();
    let (server, from) = listener.accept().unwrap();
    assert_eq!(from.ip().to_string(), "10.9.0.2");
    transfer(&client, &server, 4 << 20, "between hosts");

    let change = VmChange { name: Some("db2".to_owned()), ..VmChange::default() };
    site.cluster.root(Command::VmChange { vm: site.cluster.vm("DB_1"), change }).unwrap();
    site.update();
    assert!(web.sh("busybox nslookup -type=a db2.lan.internal 10.9.0.1").ends_with("Address: 10.9.0.3"));
}

#[test]
fn a_broadcast_reaches_each_other_guest_once() {
    let mut site = Site::new();
    let guests = [("a", 0), ("b", 0), ("c", 1), ("d", 2)].map(|(name, host)| site.boot(name, host));
    let sockets = guests.each_ref().map(|guest| guest.udp("0.0.0.0:9000"));
    sockets[0].set_broadcast(true).unwrap();
    for text in ["first", "second"] {
        sockets[0].send_to(text.as_bytes(), "10.9.0.255:9000").unwrap();
        sockets[1..].iter().for_each(|socket| assert_eq!(receive(socket).0, text));
    }
}

#[test]
fn outbound_traffic_has_the_address_of_the_host_and_no_privileged_port() {
    let mut site = Site::new();
    let guest = site.boot("web", 1);
    let listener = site.router.listen("0.0.0.0:80");
    let client = guest.connect(format!("{INTERNET}:80")).unwrap();
    let (server, from) = listener.accept().unwrap();
    assert_eq!(from.ip().to_string(), "10.0.0.2");
    // The server's MTU is 1500.
    transfer(&server, &client, 4 << 20, "download");
    transfer(&client, &server, 4 << 20, "upload");
    let nfs = site.router.udp("0.0.0.0:2049");
    guest.udp("0.0.0.0:700").send_to(b"mount", (INTERNET, 2049)).unwrap();
    assert!(receive(&nfs).1.port() >= 1024);
    guest.sh(&format!("busybox ping -c 1 -W 20 -s 3000 {INTERNET}"));

    site.change_network(NetworkSettings { nat: Some(false), ..NetworkSettings::default() });
    assert_eq!(guest.connect(format!("{INTERNET}:80")).unwrap_err().kind(), ErrorKind::NetworkUnreachable);
    assert_eq!(site.request_lease(&guest), "10.9.0.2/24  10.9.0.1 lan.internal 1390");
}

#[test]
fn a_subnet_grows_without_disconnecting_its_guests() {
    let mut site = Site::new();
    let (web, db) = (site.boot("web", 0), site.boot("db", 1));
    let listener = db.listen("0.0.0.0:80");
    let client = web.connect("10.9.0.3:80").unwrap();
    let (server, _) = listener.accept().unwrap();
    // One host changes its bridge while it runs, and the other when it adopts it.
    site.hosts[1].restart();
    site.change_network(NetworkSettings { subnet: "10.9.0.0/23".parse().ok(), ..NetworkSettings::default() });
    transfer(&client, &server, 1 << 20, "after the change");
    for host in &site.hosts[..2] {
        let addresses = host.in_network("ip -4 -br address show br0");
        assert!(addresses.contains("10.9.0.1/23") && !addresses.contains("/24"), "{addresses}");
    }

    // The former broadcast address, and one beyond it.
    for (name, ip) in [("edge", "10.9.0.255"), ("beyond", "10.9.1.9")] {
        let guest = site.boot_with(name, 0, Nic { ip: ip.parse().ok(), ..nic() });
        guest.sh(&format!("busybox ping -c 1 -W 20 {INTERNET}"));
        db.sh("ip -4 address flush dev eth0");
        assert_eq!(site.request_lease(&db), "10.9.0.3/23 10.9.0.1 10.9.0.1 lan.internal 1390");
        guest.connect("10.9.0.3:80").unwrap();
    }
}

#[test]
fn a_vm_with_two_nics_has_one_default_route_which_follows_the_dhcp_options() {
    let mut site = Site::new();
    site.create_network("wan", "10.8.0.0/24");
    let nics = vec![Nic::on_network("net0", "lan"), Nic::on_network("net1", "wan")];
    site.place_with("web", 0, nics.clone());
    site.update();
    let vm = site.cluster.vm("web");
    let guests = [0, 1].map(|index| {
        let mut guest = Guest::new(nics[index].effective_mac(vm), MTU);
        guest.plug(site.hosts[0].with(|overlay| overlay.attach(vm, &nics[index], 1)).unwrap().0.remove(0));
        guest
    });
    let await_leases = |site: &Site, expected: [&str; 2]| {
        until("the leases have changed", || guests.each_ref().map(|guest| site.request_lease(guest)) == expected);
    };
    await_leases(&site, ["10.9.0.2/24 10.9.0.1 10.9.0.1 lan.internal 1390", "10.8.0.2/24  10.8.0.1 wan.internal 1390"]);

    let (dns_servers, search_domains) = (vec![[10, 9, 0, 53].into()], vec!["corp.example".to_owned()]);
    let options = DhcpOptions { default_route: false, dns_servers, search_domains, ..DhcpOptions::default() };
    site.cluster.root(TrafficCommand::DhcpSet { network: "lan".to_owned(), options }.into()).unwrap();
    site.update();
    await_leases(
        &site,
        ["10.9.0.2/24  10.9.0.53 corp.example 1390", "10.8.0.2/24 10.8.0.1 10.8.0.1 wan.internal 1390"],
    );
}

#[test]
fn a_host_is_left_as_it_was_found() {
    let mut site = Site::new();
    let show = |site: &Site| {
        site.hosts[0].machine.sh("ip -br link; ip -4 route; ip rule; nft list ruleset; ss -Huln
            grep . /proc/sys/net/ipv4/conf/*/forwarding")
    };
    site.cluster.root(Command::NetworkRemove { name: "lan".to_owned() }).unwrap();
    site.update();
    let before = show(&site);
    assert!(!before.contains("quorate") && !before.contains("7445"), "{before}");

    site.create_network("lan", "10.8.0.0/24");
    let guest = site.boot("web", 0);
    let run_dir = site.hosts[0].config.run_dir.clone();
    let server = format!("/proc/{}", std::fs::read_to_string(run_dir.join("netd/2/lock")).unwrap().trim());
    assert!(show(&site).contains("eth0/forwarding:1"));
    drop(guest);
    site.cluster.exit("web", ExitReason::GuestPoweredOff);
    site.cluster.root(Command::VmDelete { vm: site.cluster.vm("web") }).unwrap();
    site.cluster.root(Command::NetworkRemove { name: "lan".to_owned() }).unwrap();
    site.update();
    assert_eq!(show(&site), before);
    assert!(!std::path::Path::new(&server).exists());
    assert_eq!(site.hosts[0].machine.sh(&format!("find {} -mindepth 2", run_dir.display())), "");
}
