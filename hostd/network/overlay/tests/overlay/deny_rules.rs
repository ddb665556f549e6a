//! What deny rules and address sets do to open connections, and to packets without readable ports. `explain` covers
//! new connections.

use std::io::{Read, Write};
use std::net::TcpStream;

use statemachine::command::{Command, ProfileSettings};
use statemachine::network::NicFilter;

use super::security_groups::{Content, flush, has_data, ipv4_frame, segment};
use crate::guest::{Guest, next_frame};
use crate::machine::{DEADLINE, receive, transfer};
use crate::site::Site;

#[test]
fn a_deny_rule_of_another_group_stops_open_connections_and_no_others() {
    let mut site = Site::new();
    site.create_group("open", &["in any", "out any"]);
    site.create_group("blocklist", &[]);
    let (guest, peer) = (site.boot("web", 0), site.boot("peer", 1));
    site.set_groups("web", &["blocklist", "open"]);
    let connect = |from: &Guest, to: &Guest, address: &str| {
        let listener = to.listen(address);
        (from.connect(address).unwrap(), listener.accept().unwrap().0)
    };
    let denied = [
        connect(&peer, &guest, "10.9.0.2:22"),
        connect(&peer, &guest, "10.9.0.2:40000"),
        connect(&guest, &peer, "10.9.0.3:80"),
    ];
    // The same ports in the other direction.
    let kept = [connect(&guest, &peer, "10.9.0.3:22"), connect(&peer, &guest, "10.9.0.2:80")];
    let (client, server) = (peer.udp("0.0.0.0:0"), guest.udp("0.0.0.0:53"));
    client.send_to(b"request", "10.9.0.2:53").unwrap();
    let source = receive(&server).1;

    site.replace_rules("blocklist", &["deny in tcp 22,40000", "deny out tcp 80", "deny in udp 53"]);
    server.send_to(b"response", source).unwrap();
    let ends: Vec<&TcpStream> = denied.iter().flat_map(|(client, server)| [server, client]).collect();
    for mut end in ends.iter().copied() {
        end.write_all(b"x").unwrap();
        flush(&peer, &guest, [10, 9, 0, 2].into());
    }
    assert_eq!((ends.iter().map(has_data).collect::<Vec<_>>(), has_data(&client)), (vec![false; 6], false));
    kept.iter().for_each(|(client, server)| transfer(server, client, 100_000, "not denied"));

    site.replace_rules("blocklist", &[""; 0]);
    for mut end in ends {
        end.set_read_timeout(Some(DEADLINE)).and_then(|()| end.read_exact(&mut [0])).unwrap();
    }
}

#[test]
fn a_port_that_has_served_a_flood_does_not_bypass_a_deny_rule() {
    let mut site = Site::new();
    site.create_group("open", &["in any", "out any", "deny out udp 53"]);
    let (guest, peer) = (site.boot("web", 0), site.boot("peer", 0));
    site.set_groups("web", &["open"]);
    let sets = site.hosts[0].in_network("nft --terse list sets bridge");
    let served = sets.split_whitespace().find(|word| word.contains("served")).unwrap();
    site.hosts[0].in_network(&format!("nft add element bridge quorate_groups {served} {{ 17 . 5000 }}"));
    let (client, denied, allowed) = (guest.udp("0.0.0.0:5000"), peer.udp("0.0.0.0:53"), peer.udp("0.0.0.0:54"));
    for port in [53, 54] {
        client.send_to(b"request", ("10.9.0.3", port)).unwrap();
    }
    assert_eq!((receive(&allowed).0.as_str(), has_data(&denied)), ("request", false));
}

#[test]
fn a_changed_address_set_applies_at_once_and_is_repaired() {
    let mut site = Site::new();
    site.define_set("blocked", &[]);
    site.create_group("dns", &["in any", "out any", "deny in udp 53 from set blocked"]);
    let (guest, peer) = (site.boot("web", 0), site.boot("peer", 0));
    site.set_groups("web", &["dns"]);
    let (client, server) = (peer.udp("0.0.0.0:0"), guest.udp("0.0.0.0:53"));
    let passes = || {
        client.send_to(b"request", "10.9.0.2:53").unwrap();
        flush(&peer, &guest, [10, 9, 0, 2].into());
        has_data(&server) && receive(&server).0 == "request"
    };
    assert!(passes(), "an empty set");
    let others: Vec<String> = (0..1022).map(|it| format!("172.16.{}.{}", it / 100, it % 100 * 2)).collect();
    let full: Vec<&str> = others.iter().map(String::as_str).chain(["10.9.0.0/24", "10.9.0.3"]).collect();
    site.define_set("blocked", &full);
    assert!(!passes(), "a full set, with entries that overlap");

    let sets = site.hosts[0].in_network("nft --terse list sets bridge");
    let name = sets.split_whitespace().find(|word| word.starts_with("addresses_")).unwrap().to_owned();
    site.hosts[0].in_network(&format!("nft flush set bridge quorate_groups {name}"));
    site.hosts[0].with(|overlay| overlay.repair());
    assert!(!passes(), "after another program has emptied it");
    site.hosts[0].restart();
    site.update();
    assert!(!passes(), "after a restart");
    let log = super::drop_log::read(&mut site, "web");
    let counts: Vec<u64> = log.iter().filter(|it| it.port == Some(53)).map(|it| it.packets).collect();
    assert_eq!(counts, [3], "the table was not replaced");

    site.define_set("blocked", &["10.9.0.4", "::/0"]);
    assert!(passes(), "other addresses");
    assert!(!site.hosts[0].in_network("nft --terse list sets bridge").contains(&name));
}

#[test]
fn fragments_icmp_errors_and_flooded_frames_do_not_bypass_a_deny_rule() {
    let mut site = super::physical::site();
    let settings = Some(ProfileSettings { filter: Some(NicFilter::None), trunk: None });
    let (network, name) = ("office".to_owned(), "default".to_owned());
    site.cluster.root(Command::NicProfileSet { network, name, settings }).unwrap();
    site.create_group("db", &[]);
    site.create_group(
        "web",
        &["out any", "deny out udp 53", "deny out any to 10.0.0.99", "deny out udp 55 to group db"],
    );
    let taps = ["web", "peer"].map(|name| site.raw_tap(name, 0, ""));
    site.set_groups("web", &["web"]);
    let macs = ["web", "peer"].map(|name| crate::site::nic().effective_mac(site.cluster.vm(name)));
    let frame = |label, peer, kind: Content| ipv4_frame(macs, &[], [100, peer], kind, label);
    let (later_fragment, unreachable) = ((17, 100, Vec::new()), (1, 0, vec![3, 3]));
    let flooded = |label, port| {
        let mut frame = frame(label, 1, segment(17, [5000, port], 0));
        frame[..6].fill(0xff);
        frame
    };
    // A first fragment that ends within the UDP ports.
    let mut truncated = frame('.', 1, (17, 0x2000, Vec::new()));
    truncated.truncate(14 + 22);
    (truncated[17], truncated[35]) = (22, b'g');
    // An IPv6 first fragment whose destination options continue in the next one.
    let header = [&[0x86, 0xdd, 0x60, 0, 0, 0, 0, 16, 44, 64][..], &[0xfd; 16], &[0xfc; 16]].concat();
    let extensions = [60, 0, 0, 1, 0, 0, 0, 1, 60, 1, 1, 12, 0, 0, 0, b'h'];
    let hidden = [&macs[1].octets()[..], &macs[0].octets(), &header, &extensions].concat();
    let frames = [
        frame('A', 1, segment(17, [5000, 54], 0)),
        frame('b', 1, segment(17, [5000, 53], 0)),
        frame('C', 1, later_fragment.clone()),
        frame('d', 99, later_fragment),
        frame('E', 1, unreachable.clone()),
        frame('f', 99, unreachable),
        truncated,
        hidden,
        flooded('I', 54),
        flooded('j', 55),
        frame('.', 1, segment(17, [5000, 54], 0)),
    ];
    frames.iter().for_each(|frame| (&taps[0]).write_all(&[&[0; 10], &frame[..]].concat()).unwrap());
    let frames = std::iter::repeat_with(|| next_frame(&taps[1], DEADLINE.as_secs() as i64).unwrap());
    let labels = frames.filter(|frame| frame[6..12] == macs[0].octets()).map(|it| char::from(*it.last().unwrap()));
    assert_eq!(labels.take_while(|label| *label != '.').collect::<String>(), "ACEI");
}
