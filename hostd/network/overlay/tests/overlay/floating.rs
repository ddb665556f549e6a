//! Floating IP addresses, and the site's API address. The router is the client, and judges who responds.

use std::io::{ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, Shutdown};
use std::time::{Duration, Instant};

use overlay::SiteAddress;
use statemachine::command::{Command, InboundCommand, NicSelector};
use statemachine::network::FloatingRange;

use crate::machine::{DEADLINE, receive, transfer, until};
use crate::site::{INTERNET, Site};

const ALL: &[usize] = &[0, 1, 2];
const IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);

/// The overlay `lan`, and [`IP`] on the physical network `office`.
fn site() -> Site {
    let mut site = super::physical::site();
    site.hosts.iter().for_each(|host| _ = host.machine.sh("ip route add default via 10.0.0.254"));
    site.create_network("lan", "10.9.0.0/24");
    let (subnet, gateway) = ("10.0.0.0/24".parse().unwrap(), "10.0.0.254".parse().ok());
    let range = Some(FloatingRange { subnet, gateway, first: IP, last: IP });
    site.inbound(InboundCommand::RangeSet { network: "office".to_owned(), range });
    site.inbound(InboundCommand::FloatingCreate { network: None, ip: None, to: None });
    site.set_leases(10 * DEADLINE);
    site
}

impl Site {
    fn set_leases(&mut self, lease: Duration) {
        self.hosts.iter_mut().for_each(|host| host.with(|overlay| overlay.set_lease_expiry(Instant::now() + lease)));
    }

    fn attach_floating(&mut self, vm: &str, current: &[usize]) {
        let to = Some(NicSelector { vm: self.cluster.vm(vm), nic: None });
        self.cluster.root(InboundCommand::FloatingAttach { ip: IP, to }.into()).unwrap();
        self.update_hosts(current);
    }

    fn has_floating(&self, host: usize) -> bool {
        let pin = self.hosts[host].config.run_dir.join("netns/10.0.0.100.floating");
        let shown = self.router.try_sh(&format!("nsenter --net={} ip -4 address", pin.display()));
        shown.is_ok_and(|shown| shown.contains("10.0.0.100/24"))
    }

    /// Runs the host's periodic step, and returns its error.
    fn hold(&mut self, host: usize) -> Option<String> {
        self.hosts[host].with(|overlay| {
            overlay.renew_floating_claims();
            overlay.inbound_errors().remove("10.0.0.100")
        })
    }

    fn wait_for_floating(&mut self, host: usize) {
        until("the host has the address", || self.hold(host).is_none() && self.has_floating(host));
    }
}

#[test]
fn floating_connections_outlive_the_old_host() {
    let mut site = site();
    let mut guest = site.boot("web", 0);
    site.attach_floating("web", ALL);
    site.wait_for_floating(0);
    let (own, outside) = (guest.listen("0.0.0.0:80"), site.router.listen("0.0.0.0:80"));
    let mut connections = Vec::new();
    for _ in 0..3 {
        let (client, (server, from)) = (site.router.connect("10.0.0.100:80").unwrap(), own.accept().unwrap());
        assert_eq!(from, client.local_addr().unwrap());
        connections.push((server, client));
        let (client, (server, from)) = (guest.connect(format!("{INTERNET}:80")).unwrap(), outside.accept().unwrap());
        assert_eq!(from, (IP, client.local_addr().unwrap().port()).into());
        connections.push((client, server));
    }
    let idle = connections.split_off(4);
    let (udp_client, udp_server) = (guest.udp("0.0.0.0:5000"), site.router.udp(&format!("{INTERNET}:1194")));
    for (round, (to, current)) in [(1, ALL), (0, ALL), (2, ALL), (1, &[1, 2])].into_iter().enumerate() {
        site.migrate("web", &mut guest, to, current);
        assert_eq!([0, 1, 2].map(|host| site.has_floating(host)), [0, 1, 2].map(|host| host == to));
        if round == 2 {
            site.router.sh("ip link set port1 down");
        }
        for (index, (near, far)) in connections.iter().enumerate() {
            let (first, second) = if index < 2 { (near, far) } else { (far, near) };
            transfer(first, second, 500_000, &format!("connection {index} in round {round}"));
            transfer(second, first, 500_000, &format!("connection {index} in round {round}, back"));
        }
        udp_client.send_to(&[b'x'; 2000], (INTERNET, 1194)).unwrap();
        assert_eq!(receive(&udp_server), ("x".repeat(2000), (IP, 5000).into()));
    }
    // The first packet that the new host sees of these is a FIN.
    for (closing, mut other) in [(&idle[0].0, &idle[0].1), (&idle[1].1, &idle[1].0)] {
        closing.shutdown(Shutdown::Write).and_then(|()| other.set_read_timeout(Some(DEADLINE))).unwrap();
        assert_eq!(other.read(&mut [0]).unwrap(), 0);
    }
    let too_large = site.router.try_sh("ping -c1 -W5 -Mdo -s1450 10.0.0.100").unwrap_err();
    assert!(too_large.contains("mtu = 1390"), "{too_large}");
}

#[test]
fn a_floating_address_opens_no_host_to_the_guest() {
    let mut site = site();
    let (guest, neighbor) = (site.boot("web", 0), site.boot("other", 0));
    site.create_group("web", &["in tcp 80", "out any"]);
    site.set_groups("web", &["web"]);
    site.attach_floating("web", ALL);
    site.wait_for_floating(0);
    let (_listener, _nfs) = (guest.listen("0.0.0.0:80"), site.hosts[1].machine.listen("0.0.0.0:2049"));
    assert_eq!(guest.connect("10.0.0.2:2049").unwrap_err().kind(), ErrorKind::HostUnreachable);
    assert!(guest.try_sh("ping -c1 -W5 10.0.0.1").unwrap_err().contains("Packet filtered"));
    let services = [80, 8080].map(|port| site.router.listen(&format!("10.0.0.254:{port}")));
    site.add_webhook("alerts", "http://10.0.0.254:8080/...");
    assert_eq!(guest.connect("10.0.0.254:8080").unwrap_err().kind(), ErrorKind::HostUnreachable);
    guest.connect("10.0.0.254:80").unwrap();
    for client in [&site.hosts[0].machine, &site.hosts[1].machine, &*neighbor, &*guest] {
        client.connect("10.0.0.100:80").unwrap();
    }
    guest.sh("busybox nslookup -type=a other.lan.internal 10.9.0.1");

    site.hosts[0].restart();
    site.update();
    site.router.connect("10.0.0.100:80").unwrap();
    site.inbound(InboundCommand::FloatingAttach { ip: IP, to: None });
    assert!(!site.has_floating(0));
    drop(services);
    let outside = site.router.listen("0.0.0.0:80");
    let _client = guest.connect(format!("{INTERNET}:80")).unwrap();
    assert_eq!(outside.accept().unwrap().1.ip().to_string(), "10.0.0.1");
}

#[test]
fn a_floating_address_is_not_taken_while_another_machine_has_it() {
    let mut site = site();
    let (_old, new) = (site.boot("old", 0), site.boot("new", 1));
    site.router.sh("ip link set lan address 02:00:00:00:00:99; ip address add 10.0.0.100/32 dev lan");
    let set_link = |site: &mut Site, state: &str| {
        site.router.sh(&format!("ip link set port1 {state}"));
        until("the host has noticed", || {
            site.hosts[0].with(|overlay| {
                overlay.repair();
                overlay.networks_without_link().is_empty() == (state == "up")
            })
        });
    };
    set_link(&mut site, "down");
    site.attach_floating("old", ALL);
    // Unanswered probes would have ended within this time.
    let began = Instant::now();
    until("a second has passed", || {
        site.hold(0).is_some_and(|why| why.contains("no link")) && began.elapsed().as_secs() > 0
    });
    set_link(&mut site, "up");
    until("the router is found", || site.hold(0).is_some_and(|why| why.contains("02:00:00:00:00:99 has 10.0.0.100")));
    assert!(!site.has_floating(0));
    site.router.sh("ip address delete 10.0.0.100/32 dev lan");
    site.wait_for_floating(0);

    site.attach_floating("new", &[1, 2]);
    until("the frozen host is found", || site.hold(1).is_some_and(|why| why.contains("its former host still has")));
    assert!(!site.has_floating(1));
    site.update();
    site.wait_for_floating(1);
    let (listener, client) = (new.listen("0.0.0.0:80"), site.router.connect("10.0.0.100:80").unwrap());
    assert_eq!(listener.accept().unwrap().1, client.local_addr().unwrap());
}

#[test]
fn the_source_of_a_migration_loses_the_address_with_its_lease() {
    let mut site = site();
    let _guest = site.boot("web", 0);
    site.attach_floating("web", ALL);
    site.wait_for_floating(0);
    site.set_leases(Duration::from_secs(2));
    site.cluster.root(Command::VmMigrate { vm: site.cluster.vm("web"), host: None }).unwrap();
    site.update();
    until("the kernel has removed the address", || !site.has_floating(0));

    site.cluster.root(Command::VmCancelMigration { vm: site.cluster.vm("web") }).unwrap();
    site.update();
    site.wait_for_floating(0);
    site.router.sh(&format!("ping -c1 -W5 -I {INTERNET} 10.0.0.100"));
}

/// The router's neighbor cache has the first host, so only an announcement leads it to the second.
fn an_api_address_moves(ip: &str) {
    let (site, ip) = (Site::new(), ip.parse::<IpAddr>().unwrap());
    if ip.is_ipv6() {
        site.router.sh("ip address add fd00::254/64 dev lan nodad");
        (1..)
            .zip(&site.hosts)
            .for_each(|(n, host)| _ = host.machine.sh(&format!("ip address add fd00::{n}/64 dev eth0 nodad")));
    }
    let mut addresses = [SiteAddress::default(), SiteAddress::default()];
    let mut hold = |host: usize, seconds| {
        let end = Instant::now() + Duration::from_secs(seconds);
        site.hosts[host]
            .machine
            .run(|| addresses[host].claim_or_renew(ip, end, false))
            .map_err(|error| error.to_string())
    };
    let mac = |host: usize| site.hosts[host].machine.sh("ip -br link show eth0 | awk '{print $3}'");
    until("the first host has it", || hold(0, 300) == Ok(true));
    site.router.sh(&format!("ping -c1 -W5 {ip}"));
    assert!(
        !site.hosts[0]
            .machine
            .sh(&format!("ip route get {}", if ip.is_ipv6() { "fd00::11" } else { "10.0.0.11" }))
            .contains(&ip.to_string())
    );
    until("the second host finds the first", || hold(1, 300).is_err_and(|why| why.contains(&mac(0))));
    hold(0, 2).unwrap();
    until("the address has expired and moved", || hold(1, 300) == Ok(true));
    assert_eq!(site.hosts[0].machine.run(overlay::site_addresses), [].into());
    until("the router knows", || {
        hold(1, 300).is_ok() && site.router.sh(&format!("ip neigh show {ip}")).contains(&mac(1))
    });
    // The same address as a kernel without address protocols stores it.
    let shown = site.hosts[1].machine.sh(&format!("ip -oneline address show to {ip} | grep -o 'metric [0-9]*'"));
    site.hosts[0].machine.sh(&format!("ip address add {ip} dev lo {shown}"));
    assert_eq!(site.hosts[0].machine.run(overlay::site_addresses), [ip].into());
    site.hosts[1].machine.run(|| SiteAddress::default().release()).unwrap();
    assert!(!site.hosts[1].machine.sh("ip address").contains(&format!("{ip}/")));
}

#[test]
fn an_api_address_is_probed_announced_and_expires() {
    an_api_address_moves("10.0.0.10");
}

#[test]
fn an_api_address_is_probed_announced_and_expires_with_ipv6() {
    an_api_address_moves("fd00::10");
}
