//! Rate limits, mirror ports and captures. The oracles are the kernel's TCP stack and tcpdump.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use statemachine::command::NicPolicyChange;

use crate::guest::{Guest, next_frame};
use crate::machine::{DEADLINE, receive, transfer, until};
use crate::site::{INTERNET, MTU, Site};

fn limits(rate_in_kbps: u32, rate_out_kbps: u32) -> NicPolicyChange {
    NicPolicyChange { rate_in_kbps: Some(rate_in_kbps), rate_out_kbps: Some(rate_out_kbps), ..Default::default() }
}

/// Two guests on different hosts, and a connection as the end of `web`, then that of its peer.
fn connected() -> (Site, [Guest; 2], [TcpStream; 2]) {
    let mut site = Site::new();
    let guests = [site.boot("web", 0), site.boot("peer", 1)];
    let listener = guests[1].listen("0.0.0.0:80");
    let ends = [guests[0].connect("10.9.0.3:80").unwrap(), listener.accept().unwrap().0];
    (site, guests, ends)
}

/// The kind of device and the rate of each token bucket on a host.
fn buckets(site: &Site, host: usize) -> Vec<String> {
    let shown = site.hosts[host].in_network("tc qdisc show");
    let after = |line: &str, word: &str| line.split(word).nth(1).unwrap().split(' ').next().unwrap().to_owned();
    let buckets = shown.lines().filter(|line| line.contains("tbf"));
    buckets.map(|line| format!("{} {}", &after(line, " dev ")[..1], after(line, " rate "))).collect()
}

#[test]
fn limits_apply_to_their_direction_and_follow_the_guest() {
    let (mut site, [mut guest, _peer], [near, far]) = connected();
    site.change_nic("web", limits(8000, 4000));
    site.migrate("web", &mut guest, 2, &[0, 1, 2]);
    assert_eq!(buckets(&site, 2), ["q 8Mbit", "r 4Mbit"]);
    // No machine is too slow for this bound: each transfer needs half a second at its limit.
    for (from, to, bytes) in [(&far, &near, 500_000), (&near, &far, 250_000)] {
        let began = Instant::now();
        transfer(from, to, bytes, "limited");
        assert!(began.elapsed() > Duration::from_millis(450), "{bytes} bytes have bypassed the limit");
    }
    site.hosts[2].restart();
    site.change_nic("web", limits(16_000, 0));
    assert_eq!(buckets(&site, 2), ["q 16Mbit"]);
    transfer(&near, &far, 100_000, "without the queue for outbound frames");
    site.hosts[2].restart();
    site.change_nic("web", limits(0, 0));
    assert_eq!(buckets(&site, 2), [""; 0]);
    assert_eq!([0, 2].map(|host| site.hosts[host].in_network("ip link show type ifb")), ["", ""]);
}

#[test]
fn a_multiqueue_tap_has_one_limit_for_all_queues_and_is_never_shared() {
    let mut site = Site::new();
    site.place("web", 0, crate::site::nic());
    site.update();
    let queues = site.attach_queues("web", 0, 4).unwrap();
    let details = site.hosts[0].in_network("ip -d link show type tun");
    assert!(queues.len() == 4 && details.contains("multi_queue numqueues 4"), "{details}");
    assert!(details.contains("qdisc noqueue"), "{details}");
    site.change_nic("web", limits(8000, 4000));
    assert_eq!(buckets(&site, 0), ["q 8Mbit", "r 4Mbit"]);
    site.change_nic("web", limits(0, 0));
    assert_eq!(buckets(&site, 0), [""; 0]);
    assert!(site.hosts[0].in_network("ip link show type tun").contains("qdisc noqueue"));
    for count in [1, 4] {
        site.attach_queues("web", 0, count).expect_err("a stale guest has the tap open");
    }
    drop(queues);
    // A child process of another test thread may hold the descriptors until it calls exec.
    until("the name is free again", || site.attach_queues("web", 0, 4).is_ok());
}

#[test]
fn a_limit_that_cannot_be_set_is_a_warning_and_guests_still_start() {
    let mut site = Site::new();
    let _guest = site.boot("web", 0);
    let tc = std::path::PathBuf::from(site.router.sh("PATH=$PATH:/usr/sbin:/sbin command -v tc"));
    crate::site::cover(&tc, "/bin/false".as_ref());
    site.change_nic("web", limits(1000, 0));
    let _other = site.boot("other", 0);
    let warnings = site.hosts[0].with(|overlay| overlay.warnings());
    assert!(
        matches!(&warnings[..], [overlay::Warning::RateLimitFailed { network, .. }] if network == "lan"),
        "{warnings:?}"
    );
    nix::mount::umount(&tc).unwrap();
    site.hosts[0].with(|overlay| overlay.repair());
    assert_eq!(
        (buckets(&site, 0), site.hosts[0].with(|overlay| overlay.warnings())),
        (vec!["q 1Mbit".to_owned()], vec![])
    );
}

#[test]
#[ignore = "a measurement for docs/development/measurements.md"]
fn measure_rate_limits() {
    // A limit counts whole frames: the payload, and 66 bytes of Ethernet, IP and TCP headers.
    let frame_per_payload = f64::from(MTU + 14) / f64::from(MTU - 52);
    for kbps in [256, 1000, 10_000, 100_000, 1_000_000] {
        for (direction, from) in [("in", 1), ("out", 0)] {
            let (mut site, _guests, ends) = connected();
            site.change_nic("web", if from == 1 { limits(kbps, 0) } else { limits(0, kbps) });
            let (mut sender, mut receiver, mut buffer) =
                (ends[from].try_clone().unwrap(), &ends[1 - from], vec![0; 1 << 20]);
            std::thread::spawn(move || while sender.write_all(&[0; 1 << 16]).is_ok() {});
            let mut rate_for = |seconds| {
                let (began, mut bytes) = (Instant::now(), 0);
                while began.elapsed() < Duration::from_secs(seconds) {
                    bytes += receiver.read(&mut buffer).unwrap();
                }
                bytes as f64 * 8.0 / began.elapsed().as_secs_f64() / 1e3 / f64::from(kbps)
            };
            let (_warm_up, payload) = (rate_for(2), rate_for(4));
            println!(
                "{kbps} kbit/s {direction}: payload {payload:.3}, frames {:.3} of the limit",
                payload * frame_per_payload
            );
            ends[from].shutdown(std::net::Shutdown::Both).unwrap();
        }
    }
}

#[test]
fn a_mirror_port_receives_each_frame_of_its_host_once() {
    let mut site = Site::new();
    let one = site.boot("one", 0);
    site.place("ids", 0, statemachine::state::Nic { mirror: true, ..crate::site::nic() });
    site.update();
    let mirror = File::from(site.attach("ids", 0).unwrap());
    rustix::io::ioctl_fionbio(&mirror, true).unwrap();
    let (two, remote) = (site.boot("two", 0), site.boot("remote", 1));
    site.change_nic("one", limits(0, 100_000));
    let client = one.udp("0.0.0.0:0");
    let servers = [
        ("local", two.udp("10.9.0.4:7")),
        ("remote", remote.udp("10.9.0.5:7")),
        ("outside", site.router.udp(&format!("{INTERNET}:7"))),
    ];
    for (name, server) in &servers {
        client.send_to(format!("<to {name}").as_bytes(), server.local_addr().unwrap()).unwrap();
        server.send_to(format!("<from {name}").as_bytes(), receive(server).1).unwrap();
        receive(&client);
    }
    client.set_broadcast(true).and_then(|()| client.send_to(b"<broadcast", "10.9.0.255:8")).unwrap();
    client.send_to(b"<end", "10.9.0.4:8").unwrap();
    let frames = std::iter::repeat_with(|| next_frame(&mirror, DEADLINE.as_secs() as i64).expect("the last frame"));
    let texts =
        frames.filter_map(|frame| Some(String::from_utf8_lossy(frame.get(42..)?.strip_prefix(b"<")?).into_owned()));
    let mut texts: Vec<String> = texts.take_while(|text| text != "end").collect();
    texts.sort();
    let expected = ["broadcast", "from local", "from outside", "from remote", "to local", "to outside", "to remote"];
    assert_eq!(texts, expected);
    site.change_nic("one", limits(0, 0));
    site.change_nic("ids", NicPolicyChange { mirror: Some(false), ..Default::default() });
    assert_eq!(site.hosts[0].in_network("nft list tables"), "table bridge quorate\ntable ip quorate");
}

#[test]
fn tcpdump_reads_a_capture_with_both_directions_and_vlan_tags() {
    let mut site = super::physical::site();
    site.set_profile("default", statemachine::network::NicFilter::None, Vec::new());
    let (mut guest, peer) = (site.boot_static("web", 0, "10.0.0.11"), site.boot_static("peer", 1, "10.0.0.12"));
    let vm = site.cluster.vm("web");
    let mut capture = site.hosts[0].with(|overlay| overlay.capture(vm, "net0", 100, u64::MAX)).unwrap();
    let (client, server) = (guest.udp("10.0.0.11:7001"), peer.udp("10.0.0.12:7002"));
    client.send_to(&[0; 1000], "10.0.0.12:7002").unwrap();
    let source = receive(&server).1;
    peer.send_frame(&[&[0xff; 6][..], &peer.mac.octets(), &[0x81, 0, 0xa0, 20, 0x88, 0xb6], &[0; 200]].concat());
    server.send_to(b"abc", source).unwrap();
    receive(&client);
    drop(guest.unplug());
    let mut file = capture.header("web/net0");
    until("the tap is gone", || {
        file.extend(capture.read());
        capture.is_tap_gone()
    });
    fs::write(site.path("web.pcapng"), [file, capture.trailer("ended")].concat()).unwrap();
    let shown = site
        .router
        .sh(&format!("tcpdump -tqen -r - 'udp portrange 7001-7002 or vlan' <{}", site.path("web.pcapng").display()));
    let (own, other) = (guest.mac, peer.mac);
    let lines: Vec<&str> = shown.lines().filter(|line| line.contains(" > ")).collect();
    let expected = [
        format!("{other} > ff:ff:ff:ff:ff:ff, 802.1Q, length 218: vlan 20, p 5"),
        format!("{own} > {other}, IPv4, length 1042: 10.0.0.11.7001 > 10.0.0.12.7002: UDP, length 1000"),
        format!("{other} > {own}, IPv4, length 45: 10.0.0.12.7002 > 10.0.0.11.7001: UDP, length 3"),
    ];
    assert!(lines.len() == 3 && expected.iter().all(|start| lines.iter().any(|it| it.starts_with(start))), "{shown}");
}
