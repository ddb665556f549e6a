//! The log of the packets that security groups drop.

use std::time::Instant;

use overlay::DropLogEntry;
use statemachine::network::TrafficDirection;

use super::security_groups::{SENTINEL_RULES, flush};
use crate::site::Site;

pub(crate) fn read(site: &mut Site, vm: &str) -> Vec<DropLogEntry> {
    let vm = site.cluster.vm(vm);
    site.hosts[0].with(|overlay| overlay.read_drop_log(vm)()).unwrap()
}

#[test]
fn dropped_packets_of_both_ip_versions_are_logged_for_their_nic() {
    let mut site = super::physical::site();
    site.create_group("closed", &[SENTINEL_RULES[0], "out any", "deny out udp 25"]);
    let (guest, _other) = (site.boot_static("web", 0, "10.0.0.11"), site.boot_static("other", 0, "10.0.0.12"));
    guest.sh("ip address add fd00::11/64 dev eth0 nodad");
    site.router.sh("ip address add fd00::254/64 dev lan nodad");
    ["web", "other"].into_iter().for_each(|vm| site.set_groups(vm, &["closed"]));
    for (any, own, peer) in [("0.0.0.0:0", "10.0.0.11", "10.0.0.254"), ("[::]:0", "fd00::11", "fd00::254")] {
        flush(&site.router, &guest, own.parse().unwrap());
        (0..3).for_each(|_| _ = site.router.udp(any).send_to(b"request", (own, 53)).unwrap());
        guest.udp(any).send_to(b"request", (peer, 25)).unwrap();
        flush(&site.router, &guest, own.parse().unwrap());
    }
    site.router.sh("echo 0 0 >/proc/sys/net/ipv4/ping_group_range");
    let (family, kind) = (rustix::net::AddressFamily::INET, rustix::net::SocketType::DGRAM);
    let ping = site.router.run(|| rustix::net::socket(family, kind, Some(rustix::net::ipproto::ICMP))).unwrap();
    let ping = std::net::UdpSocket::from(ping);
    (1..=2).for_each(|number| _ = ping.send_to(&[8, 0, 0, 0, 0, 0, 0, number], "10.0.0.11:0").unwrap());
    flush(&site.router, &guest, [10, 0, 0, 11].into());
    // The LAN's own multicast packets can add entries.
    let mut lines = |vm| {
        let unicast = read(&mut site, vm).into_iter().filter(|it| !it.destination.is_multicast());
        let mut lines: Vec<String> = unicast
            .inspect(|it| assert!(it.nic == "net0" && it.age_seconds < 300, "{it:?}"))
            .map(|it| {
                format!(
                    "{:?} {} {} {} {:?} {}",
                    it.direction, it.protocol, it.source, it.destination, it.port, it.packets
                )
            })
            .collect();
        lines.sort();
        lines
    };
    let expected = [
        "In 1 10.0.0.254 10.0.0.11 None 2",
        "In 17 10.0.0.254 10.0.0.11 Some(53) 3",
        "In 17 fd00::254 fd00::11 Some(53) 3",
        "Out 17 10.0.0.11 10.0.0.254 Some(25) 1",
        "Out 17 fd00::11 fd00::254 Some(25) 1",
    ];
    assert_eq!(lines("web"), expected);
    assert_eq!(lines("other"), [""; 0]);
}

#[test]
fn a_port_scan_adds_few_entries_and_hides_no_drop_of_another_nic() {
    let mut site = Site::new();
    site.create_group("closed", &SENTINEL_RULES);
    let [web, other, peer] = ["web", "other", "peer"].map(|name| site.boot(name, 0));
    ["web", "other"].into_iter().for_each(|vm| site.set_groups(vm, &["closed"]));
    flush(&peer, &web, [10, 9, 0, 2].into());
    let (scanner, start) = (peer.udp("0.0.0.0:0"), Instant::now());
    // A tap queues 1000 packets, and loses the rest if its reader waits for a CPU.
    for batch in Vec::from_iter((1000..2000).chain([1000])).chunks(200) {
        batch.iter().for_each(|port| _ = scanner.send_to(b"scan", ("10.9.0.2", *port)).unwrap());
        flush(&peer, &web, [10, 9, 0, 2].into());
    }
    scanner.send_to(b"request", "10.9.0.3:53").unwrap();
    flush(&peer, &other, [10, 9, 0, 3].into());
    let mut inbound =
        |vm| Vec::from_iter(read(&mut site, vm).into_iter().filter(|it| it.direction == TrafficDirection::In));
    let (scanned, allowance) = (inbound("web"), 101 + start.elapsed().as_secs() as usize);
    assert!((100..=allowance).contains(&scanned.len()), "{} entries", scanned.len());
    assert_eq!(scanned.iter().find(|it| it.port == Some(1000)).unwrap().packets, 2, "counted beyond the rate");
    assert_eq!(Vec::from_iter(inbound("other").iter().map(|it| it.port)), [Some(53)]);
}
