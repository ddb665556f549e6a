//! Restarts, other software on the host, blocked ports and missing parts.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use overlay::{Overlay, Reachability, Warning};
use statemachine::HostId;
use statemachine::command::{Command, NetworkSettings};
use statemachine::state::ExitReason;

use crate::machine::{receive, transfer, until};
use crate::site::{INTERNET, MTU, Site, cover, nic};

#[test]
fn a_restart_loses_no_packet_and_catches_up() {
    let mut site = Site::new();
    let (web, db, gone) = (site.boot("web", 0), site.boot("db", 1), site.boot("gone", 2));
    let server = || std::fs::read_to_string(site.hosts[0].config.run_dir.join("netd/1/lock")).unwrap();
    let before = server();
    let gone_mac = gone.mac.to_string();
    let entries = |site: &Site| site.hosts[0].in_network("sh -c 'bridge fdb; ip neigh'");
    assert!(entries(&site).contains(&gone_mac) && entries(&site).contains("dst 10.0.0.3"));
    site.cluster.exit("gone", ExitReason::GuestPoweredOff);
    let (sender, receiver) = (web.udp("0.0.0.0:0"), db.udp("0.0.0.0:9"));
    std::thread::scope(|scope| {
        let restarts = scope.spawn(|| {
            for _ in 0..3 {
                site.hosts.iter_mut().for_each(crate::site::Host::restart);
                site.update();
            }
        });
        for number in (0..).take_while(|_| !restarts.is_finished()) {
            sender.send_to(format!("{number}").as_bytes(), "10.9.0.3:9").unwrap();
            assert_eq!(receive(&receiver).0, number.to_string());
        }
    });
    assert_eq!(std::fs::read_to_string(site.hosts[0].config.run_dir.join("netd/1/lock")).unwrap(), before);
    assert!(!entries(&site).contains(&gone_mac) && !entries(&site).contains("dst 10.0.0.3"), "{}", entries(&site));
    assert!(!site.hosts[2].config.run_dir.join("netns/lan.1").exists());
    assert!(!site.hosts[0].with(Overlay::take_firewall_restored));
}

#[test]
fn a_flushed_ruleset_is_restored_and_opens_nothing() {
    let mut site = Site::new();
    let guest = site.boot("web", 0);
    let _listeners = [site.router.listen("0.0.0.0:80"), site.hosts[0].machine.listen("0.0.0.0:80")];
    site.hosts[0].machine.sh("nft add table ip other");
    site.hosts[0].with(Overlay::repair);
    assert!(
        !site.hosts[0].with(Overlay::take_firewall_restored),
        "the tables of other software are no reason to reload"
    );
    site.hosts[0]
        .machine
        .sh("nft flush ruleset; echo 1 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv4/ip_forward");
    assert_eq!(guest.connect("10.0.0.1:80").unwrap_err().kind(), std::io::ErrorKind::HostUnreachable);
    site.hosts[0].with(Overlay::repair);
    assert!(site.hosts[0].with(Overlay::take_firewall_restored));
    guest.connect(format!("{INTERNET}:80")).unwrap();

    let rules = site.hosts[0].in_network("nft list set bridge quorate senders");
    site.hosts[0].in_network("nft flush ruleset");
    site.hosts[0].with(Overlay::repair);
    assert_eq!(site.hosts[0].in_network("nft list set bridge quorate senders"), rules);
}

#[test]
fn deleted_devices_and_a_killed_server_are_replaced() {
    let mut site = Site::new();
    let (web, db) = (site.boot("web", 0), site.boot("db", 1));
    let host = &mut site.hosts[0];
    host.machine.sh("ip link delete qnat1");
    host.in_network("ip link delete qvxlan");
    let lock = host.config.run_dir.join("netd/1/lock");
    let pid = std::fs::read_to_string(&lock).unwrap();
    host.machine.sh(&format!("kill -KILL {pid}"));
    until("the server is replaced", || {
        host.with(|overlay| {
            overlay.request_full_repair();
            overlay.repair();
        });
        std::fs::read_to_string(&lock).unwrap() != pid
    });
    assert!(site.request_lease(&web).starts_with("10.9.0.2/24"));
    for (machine, address) in [(&site.router, INTERNET), (&db, "10.9.0.3")] {
        let listener = machine.listen("0.0.0.0:80");
        transfer(&web.connect(format!("{address}:80")).unwrap(), &listener.accept().unwrap().0, 100_000, address);
    }
}

#[test]
fn a_foreign_firewall_and_an_overlapping_route_are_named() {
    let mut site = Site::new();
    let _guest = site.boot("web", 0);
    let host = &mut site.hosts[0];
    let mut warnings_after = |command: &str| {
        host.machine.sh(command);
        host.with(|overlay| {
            overlay.repair();
            overlay.warnings()
        })
    };
    assert_eq!(warnings_after("ip route add 10.0.0.0/8 via 10.0.0.254"), []);
    let docker =
        "nft 'add table ip filter; add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }'";
    assert_eq!(warnings_after(docker), [Warning::Firewall { chain: "ip filter FORWARD".to_owned() }]);
    assert_eq!(warnings_after("nft 'add rule ip filter FORWARD iifname \"qnat*\" accept'"), []);
    let (subnet, route) = ("10.9.0.0/24".parse().unwrap(), "10.9.0.128/25".parse().unwrap());
    let overlap = Warning::Overlap { network: "lan".to_owned(), subnet, route };
    assert_eq!(warnings_after("ip route add 10.9.0.128/25 via 10.0.0.254"), [overlap]);
}

fn unreachable(site: &mut Site, host: usize) -> BTreeSet<HostId> {
    let mut reachability = Reachability::default();
    for _ in 0..3 {
        let round = site.hosts[host].with(|overlay| overlay.probe_round()).unwrap();
        reachability.record(&round.run(Duration::from_millis(300)).unwrap());
    }
    reachability.unreachable(false)
}

#[test]
fn probes_name_the_host_that_blocks_the_overlay_port() {
    let mut site = Site::new();
    let ids: Vec<_> = site.hosts.iter().map(|host| host.id).collect();
    until("all probes succeed", || unreachable(&mut site, 0).is_empty());
    site.hosts[2].machine.sh(
        "nft 'add table ip admin; add chain ip admin input { type filter hook input priority 0; }; add rule ip admin input udp dport 7445 drop'",
    );
    until("host 1 names host 3", || unreachable(&mut site, 0) == BTreeSet::from([ids[2]]));
    assert_eq!(unreachable(&mut site, 2), BTreeSet::from([ids[0], ids[1]]));
}

#[test]
fn probes_fail_exactly_where_a_switch_drops_the_largest_frames_of_guests() {
    let mut site = Site::new();
    site.router.sh("for port in port1 port2 port3; do ip link set $port mtu 9000; done");
    site.hosts.iter().for_each(|host| _ = host.machine.sh("ip link set eth0 mtu 9000"));
    // A host of 0.3 leaves its probe device at the default MTU.
    let underlay = site.hosts[1].config.run_dir.join("netns/underlay");
    let as_released = format!("nsenter --net={} ip link set qprobe mtu 1500", underlay.display());
    let behind_switch = BTreeSet::from([site.hosts[2].id]);
    for mtu in [MTU, 8950] {
        if mtu != MTU {
            let settings = NetworkSettings { mtu: Some(mtu), encrypted: Some(false), ..encrypted() };
            site.cluster.root(Command::NetworkCreate { name: "jumbo".to_owned(), settings }).unwrap();
            site.update();
        }
        site.hosts[1].machine.sh(&as_released);
        // A port also passes 4 bytes more than its MTU, for a VLAN tag.
        let pass = |site: &Site, bytes: u16| site.router.sh(&format!("ip link set port3 mtu {}", bytes - 4));
        pass(&site, mtu + 50);
        until("all probes succeed", || unreachable(&mut site, 0).is_empty());
        pass(&site, mtu + 49);
        until("host 1 names host 3", || unreachable(&mut site, 0) == behind_switch);
    }
}

#[test]
fn without_its_filter_a_nic_gets_no_tap() {
    let mut site = Site::new();
    let (web, db) = (site.boot("web", 0), site.boot("db", 1));
    let nft = std::fs::canonicalize(site.router.sh("command -v nft")).unwrap();
    cover(&nft, Path::new("/bin/false"));
    site.place("new", 0, nic());
    let state = site.state();
    site.hosts[0].with(|overlay| overlay.update(&state));
    let error = site.attach("new", 0).unwrap_err().to_string();
    assert!(error.starts_with("network lan is not available on this host: nft cannot load the rules"), "{error}");
    assert_eq!(site.hosts[0].in_network("ip -br link show type tun").lines().count(), 1);
    let listener = db.listen("0.0.0.0:80");
    transfer(&web.connect("10.9.0.3:80").unwrap(), &listener.accept().unwrap().0, 100_000, "a running guest");

    nix::mount::umount(&nft).unwrap();
    site.attach("new", 0).unwrap();
    assert!(site.attach("db", 0).unwrap_err().to_string().contains("no permit here"));
}

#[test]
fn a_port_in_use_is_named() {
    let mut site = Site::new();
    site.cluster.root(Command::NetworkRemove { name: "lan".to_owned() }).unwrap();
    site.update();
    let squatter = site.hosts[0].machine.udp("0.0.0.0:7445");
    site.create_network("lan", "10.9.0.0/24");
    let state = site.state();
    let errors = site.hosts[0].with(|overlay| {
        overlay.update(&state);
        overlay.repair();
        overlay.errors()
    });
    assert!(errors["lan"].starts_with("UDP port 7445 is in use"), "{errors:?}");
    drop(squatter);
    site.hosts[0].with(Overlay::repair);
    site.boot("web", 0);
}

#[test]
fn a_new_guest_does_not_clear_the_error_of_another_network() {
    let mut site = Site::new();
    let _squatter = site.hosts[0].machine.udp("0.0.0.0:7444");
    site.cluster.root(Command::NetworkCreate { name: "encrypted".to_owned(), settings: encrypted() }).unwrap();
    let failed_networks = |site: &mut Site| {
        let state = site.state();
        site.hosts[0].with(|overlay| {
            overlay.update(&state);
            overlay.errors().keys().cloned().collect::<Vec<_>>()
        })
    };
    assert_eq!(failed_networks(&mut site), ["encrypted"]);
    site.place("web", 0, nic());
    assert_eq!(failed_networks(&mut site), ["encrypted"]);
}

fn encrypted() -> NetworkSettings {
    NetworkSettings { subnet: "10.8.0.0/24".parse().ok(), mtu: Some(MTU), ..NetworkSettings::default() }
}

/// Each change of the error is an entry in the log, which all hosts apply.
#[test]
fn the_error_of_a_failing_server_is_steady_until_it_works() {
    let mut site = Site::new();
    let netd = site.hosts[0].config.netd.clone();
    cover(&netd, Path::new("/bin/false"));
    site.place("web", 0, nic());
    let state = site.state();
    let mut has_failed = || {
        site.hosts[0].with(|overlay| {
            overlay.update(&state);
            overlay.repair();
            !overlay.errors().is_empty()
        })
    };
    until("the failure is noticed", &mut has_failed);
    assert_eq!([(); 10].map(|()| has_failed()), [true; 10]);
    nix::mount::umount2(&netd, nix::mount::MntFlags::MNT_DETACH).unwrap();
    until("the error is cleared", || !has_failed());
}

#[test]
fn a_host_that_listens_on_all_ipv6_addresses_reaches_ipv4_peers() {
    let mut site = Site::new();
    site.hosts[0].config.listen = "[::]:7443".parse().unwrap();
    site.hosts[0].restart();
    let _guests = (site.boot("web", 0), site.boot("db", 1));
    let address = site.state().overlay_address(site.hosts[1].id, false).unwrap().ip();
    assert!(site.hosts[0].in_network("bridge fdb").contains(&format!("dst {address}")));
}
