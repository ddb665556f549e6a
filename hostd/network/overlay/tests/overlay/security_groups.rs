//! The connections that security groups track, and the packets that no rule describes.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};

use pnet_base::MacAddr;
use rustix::net::{AddressFamily, RecvFlags, SocketType};
use statemachine::command::{NicPolicyChange, ProfileSettings, TrafficCommand};
use statemachine::network::{FilterRule, NicFilter};

use crate::guest::{Guest, next_frame};
use crate::machine::{DEADLINE, Machine, receive, transfer};
use crate::site::{INTERNET, Site};

/// The rules that [`flush`] needs.
pub(crate) const SENTINEL_RULES: [&str; 2] = ["in udp 9", "out udp 9"];
const ALL: &[usize] = &[0, 1, 2];

fn parse(rules: &[impl AsRef<str>]) -> Vec<FilterRule> {
    rules.iter().flat_map(|rule| FilterRule::parse(rule.as_ref()).unwrap()).collect()
}

impl Site {
    pub(crate) fn create_group(&mut self, name: &str, rules: &[&str]) {
        self.cluster.root(TrafficCommand::GroupCreate { name: name.to_owned(), rules: Vec::new() }.into()).unwrap();
        let command = TrafficCommand::GroupRulesChange { name: name.to_owned(), add: parse(rules), remove: Vec::new() };
        self.cluster.root(command.into()).unwrap();
    }

    pub(crate) fn replace_rules(&mut self, name: &str, rules: &[impl AsRef<str>]) {
        let remove = self.state().rules_of(name).into_iter().collect();
        let command = TrafficCommand::GroupRulesChange { name: name.to_owned(), add: parse(rules), remove };
        self.cluster.root(command.into()).unwrap();
        self.update();
    }

    /// Creates an address set, or replaces its entries.
    pub(crate) fn define_set(&mut self, name: &str, entries: &[&str]) {
        let known = self.state().address_sets.get(name).map(|set| set.addresses.iter().copied().collect());
        let parse = |text: &&str| text.parse().or_else(|_| text.parse::<IpAddr>().map(Into::into)).unwrap();
        let (name, add) = (name.to_owned(), entries.iter().map(parse).collect());
        let command = match known {
            Some(remove) => TrafficCommand::AddressSetChange { name, add, remove },
            None => TrafficCommand::AddressSetCreate { name, addresses: add },
        };
        self.cluster.root(command.into()).unwrap();
        self.update();
    }

    pub(crate) fn change_nic(&mut self, vm: &str, change: NicPolicyChange) {
        let command = TrafficCommand::NicChange { vm: self.cluster.vm(vm), nic: "net0".to_owned(), change };
        self.cluster.root(command.into()).unwrap();
        self.update();
    }

    pub(crate) fn set_groups(&mut self, vm: &str, groups: &[&str]) {
        let security_groups = Some(groups.iter().map(|group| (*group).to_owned()).collect());
        self.change_nic(vm, NicPolicyChange { security_groups, ..Default::default() });
    }
}

/// Two round trips, after which the packets that were sent earlier and their responses have arrived or were dropped.
pub(crate) fn flush(from: &Machine, to: &Machine, ip: IpAddr) {
    let target = SocketAddr::new(ip, 9);
    let (client, server) = (from.udp(if ip.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" }), to.udp(&target.to_string()));
    for _ in 0..2 {
        client.send_to(b"sentinel", target).unwrap();
        server.send_to(b"sentinel", receive(&server).1).unwrap();
        receive(&client);
    }
}

/// Connects from a fixed port.
pub(crate) fn connect_from(machine: &Machine, port: u16, target: &str) -> TcpStream {
    let socket = machine.run(|| rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None)).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))).unwrap();
    rustix::net::connect(&socket, &target.parse::<SocketAddr>().unwrap()).unwrap();
    socket.into()
}

pub(crate) fn has_data(socket: impl std::os::fd::AsFd) -> bool {
    rustix::net::recv(socket, &mut [0; 1], RecvFlags::DONTWAIT | RecvFlags::PEEK).is_ok()
}

/// The guest uses a low port, so that only the copied state can pass the peer's segments.
#[test]
fn a_silent_connection_survives_migrations_and_restarts_on_an_overlay() {
    let mut site = Site::new();
    site.create_group("client", &["out any", "in tcp 22"]);
    let (mut guest, peer) = (site.boot("web", 0), site.boot("peer", 1));
    site.set_groups("web", &["client"]);
    let listeners = [site.router.listen("0.0.0.0:80"), peer.listen("0.0.0.0:80"), guest.listen("0.0.0.0:22")];
    let connections = [
        (connect_from(&guest, 700, &format!("{INTERNET}:80")), listeners[0].accept().unwrap().0),
        (connect_from(&guest, 701, "10.9.0.3:80"), listeners[1].accept().unwrap().0),
    ];
    let ssh = (peer.connect("10.9.0.2:22").unwrap(), listeners[2].accept().unwrap().0);
    let (udp_client, udp_server) = (guest.udp("0.0.0.0:0"), peer.udp("0.0.0.0:1194"));
    udp_client.send_to(b"request", "10.9.0.3:1194").unwrap();
    let udp_source = receive(&udp_server).1;
    for to in [2, 1, 0] {
        site.migrate("web", &mut guest, to, ALL);
        site.hosts[to].restart();
        site.update();
        let set = format!("nft list set bridge quorate_groups q{}_opened", guest.mac.to_string().replace(':', ""));
        let opened = site.hosts[to].in_network(&set);
        assert_eq!(opened.matches("expires 4d").count() + opened.matches("expires 5d").count(), 2, "{opened}");
        connections
            .iter()
            .for_each(|(near, far)| transfer(far, near, 100_000, &format!("the peer sends first on {to}")));
        transfer(&ssh.1, &ssh.0, 100_000, "inbound, the guest sends first");
        udp_server.send_to(b"response", udp_source).unwrap();
        assert_eq!(receive(&udp_client).0, "response");
    }
}

#[test]
fn a_silent_connection_survives_a_migration_on_a_physical_network() {
    let mut site = super::physical::site();
    site.create_group("client", &["out tcp 80"]);
    let mut guest = site.boot_static("web", 0, "10.0.0.11");
    site.set_groups("web", &["client"]);
    let listener = site.router.listen("0.0.0.0:80");
    let (near, far) = (connect_from(&guest, 700, "10.0.0.254:80"), listener.accept().unwrap().0);
    transfer(&near, &far, 1000, "before");
    site.migrate("web", &mut guest, 1, ALL);
    // The VMM's announcement, from which the switches learn the new port.
    guest.send_frame(&[&[0xff; 6][..], &guest.mac.octets(), &[0x80, 0x35], &[0; 46]].concat());
    transfer(&far, &near, 100_000, "the peer sends first");
}

#[test]
fn the_first_group_keeps_allowed_connections_and_a_revoked_rule_stops_its_own() {
    let mut site = Site::new();
    let open = ["out any", "in tcp 22,40000", "in udp 53", SENTINEL_RULES[0]];
    site.create_group("server", &open);
    let (guest, peer) = (site.boot("web", 0), site.boot("peer", 1));
    let connect = |from: &Guest, to: &Guest, address: &str| {
        let listener = to.listen(address);
        (from.connect(address).unwrap(), listener.accept().unwrap().0)
    };
    let inbound = ["10.9.0.2:22", "10.9.0.2:40000", "10.9.0.2:23"].map(|address| connect(&peer, &guest, address));
    let outbound = connect(&guest, &peer, "10.9.0.3:80");
    site.set_groups("web", &["server"]);
    transfer(&outbound.0, &outbound.1, 100_000, "outbound");
    inbound[..2].iter().for_each(|(client, server)| transfer(server, client, 100_000, "inbound"));
    let (client, server) = (peer.udp("0.0.0.0:0"), guest.udp("0.0.0.0:53"));
    client.send_to(b"request", "10.9.0.2:53").unwrap();
    let source = receive(&server).1;

    site.replace_rules("server", &["out any", SENTINEL_RULES[0]]);
    // The guest sends first, which must not count as a new outbound connection.
    server.send_to(b"response", source).unwrap();
    let ends: Vec<&TcpStream> = inbound.iter().flat_map(|(client, server)| [server, client]).collect();
    for mut end in ends.iter().copied() {
        end.write_all(b"x").unwrap();
        flush(&peer, &guest, [10, 9, 0, 2].into());
    }
    assert_eq!((ends.iter().map(has_data).collect::<Vec<_>>(), has_data(&client)), (vec![false; 6], false));
    transfer(&outbound.1, &outbound.0, 100_000, "outbound, after the revocation");

    site.set_groups("web", &[]);
    for mut end in ends {
        end.set_read_timeout(Some(DEADLINE)).and_then(|()| end.read_exact(&mut [0])).unwrap();
    }
}

#[test]
fn a_closed_connection_gets_a_short_timeout() {
    let mut site = Site::new();
    site.create_group("client", &["out any", SENTINEL_RULES[0]]);
    let (guest, peer) = (site.boot("web", 0), site.boot("peer", 0));
    site.set_groups("web", &["client"]);
    let listener = peer.listen("0.0.0.0:80");
    let [open, closed] =
        [700, 701].map(|port| (connect_from(&guest, port, "10.9.0.3:80"), listener.accept().unwrap().0));
    drop(closed);
    flush(&peer, &guest, [10, 9, 0, 2].into());
    let list = format!("nft list set bridge quorate_groups q{}_opened", guest.mac.to_string().replace(':', ""));
    let lasts_days =
        |port| site.hosts[0].in_network(&list).lines().find(|it| it.contains(port)).unwrap().contains("expires 4d");
    crate::machine::until("only the open connection lasts days", || {
        [" 700 ", " 701 "].map(lasts_days) == [true, false]
    });
    drop(open);
}

#[test]
fn a_guest_without_rules_still_has_dhcp_and_its_gateway() {
    let mut site = Site::new();
    site.create_group("quarantine", &[]);
    let guest = site.boot("web", 0);
    site.set_groups("web", &["quarantine"]);
    assert!(site.request_lease(&guest).starts_with("10.9.0.2/24"));
    assert!(guest.sh("busybox nslookup -type=a web.lan.internal 10.9.0.1").contains("10.9.0.2"));
    let (_listener, namespace) = (guest.listen("0.0.0.0:22"), site.hosts[0].with(|it| it.namespace("lan")).unwrap());
    namespace.run(|| Ok(TcpStream::connect_timeout(&"10.9.0.2:22".parse().unwrap(), DEADLINE).unwrap())).unwrap();
}

#[test]
fn fragmented_datagrams_pass_in_both_directions() {
    let mut site = Site::new();
    site.create_group("dns", &["in udp 53 from 10.9.0.3"]);
    let (guest, peer) = (site.boot("web", 0), site.boot("peer", 1));
    site.set_groups("web", &["dns"]);
    let (client, server, text) = (peer.udp("0.0.0.0:0"), guest.udp("0.0.0.0:53"), "x".repeat(2000));
    client.send_to(text.as_bytes(), "10.9.0.2:53").unwrap();
    let (request, source) = receive(&server);
    server.send_to(request.as_bytes(), source).unwrap();
    assert_eq!(receive(&client).0, text);
}

/// The protocol, the fragment field and the start of the payload of an IPv4 packet.
pub(crate) type Content = (u8, u16, Vec<u8>);

/// A frame whose last byte is `label`.
pub(crate) fn ipv4_frame(macs: [MacAddr; 2], tag: &[u8], ips: [u8; 2], kind: Content, label: char) -> Vec<u8> {
    let (protocol, fragment, mut payload) = kind;
    payload.resize(39, 0);
    let header = [
        &[0x45, 0, 0, 60, 0, 1][..],
        &fragment.to_be_bytes(),
        &[64, protocol, 0, 0, 10, 0, 0, ips[0], 10, 0, 0, ips[1]],
    ];
    [&macs[1].octets()[..], &macs[0].octets(), tag, &[8, 0], &header.concat(), &payload, &[label as u8]].concat()
}

pub(crate) fn segment(protocol: u8, ports: [u16; 2], flags: u8) -> Content {
    (protocol, 0, [&ports[0].to_be_bytes()[..], &ports[1].to_be_bytes(), &[0; 8], &[0x50, flags]].concat())
}

#[test]
fn unsolicited_and_disguised_packets_are_dropped_and_counted() {
    const SYN: u8 = 2;
    const ACK: u8 = 16;
    let mut site = super::physical::site();
    let settings = Some(ProfileSettings { filter: Some(NicFilter::None), trunk: None });
    let (network, name) = ("office".to_owned(), "default".to_owned());
    site.cluster.root(statemachine::command::Command::NicProfileSet { network, name, settings }).unwrap();
    site.create_group("web", &["in tcp 443 from 10.0.0.0/28", "out udp 53 to 10.0.0.1", "out tcp 80 to 10.0.0.1"]);
    let taps = ["web", "peer"].map(|name| site.raw_tap(name, 0, ""));
    site.set_groups("web", &["web"]);
    let macs = ["web", "peer"].map(|name| crate::site::nic().effective_mac(site.cluster.vm(name)));
    // Returns the labels of the frames that arrive. A label in upper case must pass, and one in lower case must not.
    let passed = |from: usize, cases: Vec<(char, &[u8], u8, Content)>| {
        let ends = [macs[from], macs[1 - from]];
        let frames = cases.into_iter().map(|(label, tag, peer, kind)| {
            ipv4_frame(ends, tag, if from == 0 { [100, peer] } else { [peer, 100] }, kind, label)
        });
        let last = [&ends[1].octets()[..], &ends[0].octets(), &[8, 6], &[b'.'; 46]].concat();
        frames.chain([last]).for_each(|frame| (&taps[from]).write_all(&[&[0; 10], &frame[..]].concat()).unwrap());
        let frames = std::iter::repeat_with(|| next_frame(&taps[1 - from], DEADLINE.as_secs() as i64).unwrap());
        let labels =
            frames.filter(|frame| frame[6..12] == ends[0].octets()).map(|frame| char::from(*frame.last().unwrap()));
        labels.take_while(|label| *label != '.').collect::<String>()
    };
    let (tagged, stacked): (&[u8], &[u8]) = (&[0x81, 0, 0, 20], &[0x81, 0, 0, 20, 0x81, 0, 0, 21]);
    let (later_fragment, unreachable) = ((17, 100, Vec::new()), (1, 0, vec![3, 3]));
    let outbound = vec![
        ('A', &[][..], 1, segment(17, [5000, 53], 0)),
        ('B', &[], 2, segment(6, [443, 5000], SYN | ACK)),
        ('c', &[], 2, segment(6, [443, 5000], SYN)),
        ('d', &[], 2, (6, 0x2000, segment(6, [443, 5000], ACK).2)),
        ('e', &[], 99, segment(6, [443, 5000], ACK)),
        ('F', &[], 1, later_fragment.clone()),
        ('g', &[], 99, later_fragment.clone()),
        ('H', &[], 2, unreachable.clone()),
        ('i', &[], 99, unreachable.clone()),
        ('j', tagged, 99, segment(17, [5000, 53], 0)),
        ('k', stacked, 99, segment(17, [5000, 53], 0)),
    ];
    assert_eq!(passed(0, outbound), "ABFH");
    let inbound = vec![
        ('A', &[][..], 1, segment(17, [53, 5000], 0)),
        ('b', &[], 1, segment(17, [53, 5001], 0)),
        ('c', &[], 1, segment(6, [80, 40_000], ACK)),
        ('d', &[], 1, segment(6, [80, 40_000], SYN | ACK)),
        ('E', tagged, 2, segment(6, [5000, 443], SYN)),
        ('f', tagged, 2, segment(6, [5000, 22], SYN)),
        ('G', &[], 99, unreachable),
        ('h', &[], 99, later_fragment),
        ('i', &[], 1, (1, 0, vec![0, 0])),
    ];
    assert_eq!(passed(1, inbound), "AEG");
    let counts = site.hosts[0].with(|overlay| overlay.count_drops()()).unwrap();
    // The LAN's own multicast packets can add to the inbound count.
    assert!(
        matches!(counts[..], [(mac, count)] if mac == macs[0] && count.outbound == 7 && count.inbound >= 6),
        "{counts:?}"
    );
    site.replace_rules("web", &["in any", "out any"]);
    let types = [[0x88, 0xb6], [8, 6]];
    let frames = types.map(|kind| [&[0; 10][..], &macs[1].octets(), &macs[0].octets(), &kind, &[0; 46]].concat());
    frames.iter().for_each(|frame| (&taps[0]).write_all(frame).unwrap());
    let mut received = std::iter::repeat_with(|| next_frame(&taps[1], DEADLINE.as_secs() as i64).unwrap());
    assert_eq!(received.find(|frame| frame[6..12] == macs[0].octets()).unwrap()[12..14], types[1], "`any` is only IP");
}

#[test]
fn rules_that_another_program_has_changed_are_restored() {
    let mut site = Site::new();
    site.create_group("closed", &SENTINEL_RULES);
    let (guest, peer) = (site.boot("web", 0), site.boot("peer", 0));
    site.set_groups("web", &["closed"]);
    let (client, server) = (peer.udp("0.0.0.0:0"), guest.udp("0.0.0.0:53"));
    for damage in ["delete table bridge quorate_groups", "flush map bridge quorate_groups to_taps", "flush ruleset"] {
        site.hosts[0].in_network(&format!("nft {damage}"));
        site.hosts[0].with(|overlay| overlay.repair());
        client.send_to(b"request", "10.9.0.2:53").unwrap();
        flush(&peer, &guest, [10, 9, 0, 2].into());
        assert!(!has_data(&server), "after `{damage}`");
    }
    site.hosts[0].restart();
    site.set_groups("web", &[]);
    assert!(!site.hosts[0].in_network("nft list tables").contains("quorate_groups"));
}
