//! `State::explain_traffic` against the kernel: random security groups, and real connections between all machines.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};
use statemachine::network::{Endpoint, IpProtocol, Verdict};

use super::security_groups::SENTINEL_RULES;
use crate::machine::{DEADLINE, Machine, receive, transfer, until};
use crate::site::{INTERNET, Site};

const PORTS: [u16; 3] = [80, 443, 40_000];
const GROUPS: [&str; 3] = ["a", "b", "c"];
/// All but the first two spare the port of the sentinel, so deny rules can have them.
const SERVICES: [&str; 9] =
    ["any", "udp", "icmp", "tcp", "tcp 80", "udp 443", "tcp 81-40000", "udp 80-442", "udp 40000-65535"];
const ROUNDS: u64 = 12;
/// Further rounds, whose groups also have deny rules.
const DENY_ROUNDS: u64 = 8;

/// A machine that listens on all of [`PORTS`].
struct Node<'a> {
    machine: &'a Machine,
    vm: Option<&'a str>,
    ip: IpAddr,
    tcp: [TcpListener; 3],
    udp: [UdpSocket; 3],
}

impl<'a> Node<'a> {
    fn new(machine: &'a Machine, vm: Option<&'a str>, ip: &str) -> Node<'a> {
        let ip: IpAddr = ip.parse().unwrap();
        let addresses = PORTS.map(|port| SocketAddr::new(ip, port).to_string());
        machine.sh("echo 0 0 >/proc/sys/net/ipv4/ping_group_range");
        Node {
            machine,
            vm,
            ip,
            tcp: addresses.each_ref().map(|it| machine.listen(it)),
            udp: addresses.each_ref().map(|it| machine.udp(it)),
        }
    }
}

/// The first packet of a connection, which has been sent.
enum Attempt {
    Tcp(TcpStream, usize),
    Udp(UdpSocket, usize, String),
    Ping(UdpSocket),
}

impl Attempt {
    fn start(from: &Node<'_>, to: &Node<'_>, protocol: IpProtocol, index: usize, label: &str) -> Attempt {
        let (family, icmp, echo) = match to.ip {
            IpAddr::V4(_) => (AddressFamily::INET, ipproto::ICMP, 8),
            IpAddr::V6(_) => (AddressFamily::INET6, ipproto::ICMPV6, 128),
        };
        let open = |kind, flags, protocol| {
            from.machine.run(|| socket_with(family, kind, flags | SocketFlags::CLOEXEC, protocol)).unwrap()
        };
        let target = SocketAddr::new(to.ip, PORTS[index]);
        if protocol == IpProtocol::Tcp {
            let socket = open(SocketType::STREAM, SocketFlags::NONBLOCK, None);
            let _ = rustix::net::connect(&socket, &target);
            return Attempt::Tcp(socket.into(), index);
        }
        let is_ping = protocol == IpProtocol::Icmp;
        let socket = UdpSocket::from(open(SocketType::DGRAM, SocketFlags::empty(), is_ping.then_some(icmp)));
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        let request = [echo, 0, 0, 0, 0, 0, 0, 1];
        socket.send_to(if is_ping { &request } else { label.as_bytes() }, target).unwrap();
        if is_ping { Attempt::Ping(socket) } else { Attempt::Udp(socket, index, label.to_owned()) }
    }

    /// Requires that data passes in both directions.
    fn complete(self, to: &Node<'_>, label: &str) {
        match self {
            Attempt::Tcp(client, index) => {
                until(&format!("{label} connects"), || client.peer_addr().is_ok());
                client.set_nonblocking(false).unwrap();
                let server = to.tcp[index].accept().unwrap().0;
                transfer(&server, &client, 2000, label);
                transfer(&client, &server, 2000, label);
            }
            Attempt::Udp(client, index, text) => {
                let (request, source) = receive(&to.udp[index]);
                assert_eq!(request, text, "a blocked datagram has arrived");
                to.udp[index].send_to(b"response", source).unwrap();
                assert_eq!(receive(&client).0, "response", "{label}");
            }
            Attempt::Ping(client) => drop(receive(&client)),
        }
    }

    fn has_arrived(&self, to: &Node<'_>) -> bool {
        let has_datagram =
            |socket: &UdpSocket| rustix::net::recv(socket, &mut [0; 64], rustix::net::RecvFlags::DONTWAIT).is_ok();
        match self {
            Attempt::Tcp(client, _) => client.peer_addr().is_ok(),
            Attempt::Udp(_, index, _) => has_datagram(&to.udp[*index]),
            Attempt::Ping(client) => has_datagram(client),
        }
    }
}

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        choices[(self.0 >> 33) as usize % choices.len()]
    }

    fn rule(&mut self, services: &[&str], ranges: &[&str]) -> String {
        let (direction, keyword) = self.pick(&["in from", "out to"]).split_once(' ').unwrap();
        let peers = [&["any", "any", "group a", "group b", "group c", "set x", "set y"], ranges].concat();
        format!("{direction} {} {keyword} {}", self.pick(services), self.pick(&peers))
    }
}

/// Each list of `families` has the nodes with addresses of one IP version. Returns the numbers of allowed and blocked
/// connections.
fn compare(site: &mut Site, families: &[Vec<Node<'_>>], ranges: &[&str], has_inbound: bool) -> [usize; 2] {
    let (mut random, mut counts) = (Random(39), [0, 0]);
    GROUPS.iter().for_each(|group| site.create_group(group, &[]));
    for round in 0..ROUNDS + DENY_ROUNDS {
        for set in ["x", "y"] {
            let entries: Vec<&str> = (0..round % 4).map(|_| random.pick(ranges)).collect();
            site.define_set(set, &entries);
            println!("round {round}: set {set} has {entries:?}");
        }
        for group in GROUPS {
            let mut rules: Vec<String> =
                (0..4).map(|_| random.rule(&SERVICES, ranges)).chain(SENTINEL_RULES.map(str::to_owned)).collect();
            if round >= ROUNDS {
                // With the wide allow rules, the deny rules decide.
                rules.extend((0..3).map(|_| format!("deny {}", random.rule(&SERVICES[2..], ranges))));
                rules.extend(["in any", "out any"].map(str::to_owned));
            }
            site.replace_rules(group, &rules);
            println!("round {round}: {group} has {rules:?}");
        }
        for vm in families[0].iter().filter_map(|node| node.vm) {
            let groups: BTreeSet<_> =
                (0..2).map(|_| random.pick(&["a", "b", "c", ""])).filter(|it| !it.is_empty()).collect();
            println!("round {round}: {vm} is in {groups:?}");
            site.set_groups(vm, &Vec::from_iter(groups));
        }
        let pairs =
            families.iter().flat_map(|nodes| nodes.iter().flat_map(move |from| nodes.iter().map(move |to| (from, to))));
        for (from, to) in pairs.filter(|(from, to)| from.ip != to.ip && (has_inbound || from.vm.is_some())) {
            let end =
                |node: &Node<'_>| Endpoint { vm: node.vm.map(|vm| site.cluster.vm(vm)), nic: None, ip: Some(node.ip) };
            let (ends, mut blocked) = ((end(from), end(to)), Vec::new());
            let services = (0..PORTS.len()).flat_map(|index| [(IpProtocol::Tcp, index), (IpProtocol::Udp, index)]);
            for (protocol, index) in services.chain([(IpProtocol::Icmp, 0)]) {
                let port = protocol.has_ports().then_some(PORTS[index]);
                let explanation = site.cluster.fold.state.explain_traffic((&ends.0, &ends.1), protocol, port).unwrap();
                let label = format!("round {round}: {protocol} from {} to {} port {port:?}", from.ip, to.ip);
                let attempt = Attempt::start(from, to, protocol, index, &label);
                match explanation.verdict {
                    Verdict::Allowed => attempt.complete(to, &label),
                    Verdict::Blocked => blocked.push((attempt, label)),
                    Verdict::Unknown => panic!("{label}: {explanation:?}"),
                }
                counts[usize::from(explanation.verdict == Verdict::Blocked)] += 1;
            }
            super::security_groups::flush(from.machine, to.machine, to.ip);
            let passed = blocked.iter().filter(|(attempt, _)| attempt.has_arrived(to)).map(|(_, label)| label);
            assert_eq!(passed.collect::<Vec<_>>(), [""; 0], "these should have been blocked");
        }
    }
    println!("allowed and blocked connections: {counts:?}");
    counts
}

#[test]
fn explain_equals_real_packets_on_an_overlay() {
    let mut site = Site::new();
    let guests = [("one", 0), ("two", 0), ("three", 1)].map(|(name, host)| (name, site.boot(name, host)));
    let router = site.router.duplicate();
    let nodes = (2..).zip(&guests).map(|(last, (name, guest))| Node::new(guest, Some(name), &format!("10.9.0.{last}")));
    let nodes = nodes.chain([Node::new(&router, None, INTERNET)]).collect();
    let counts =
        compare(&mut site, &[nodes], &["10.9.0.2", "10.9.0.2/31", "10.9.0.4/30", "198.51.100.0/24", "::/0"], false);
    assert!(counts.iter().all(|count| *count > 100), "{counts:?}");
}

#[test]
fn explain_equals_real_packets_on_a_physical_network_with_ipv6() {
    let mut site = super::physical::site();
    let guests = [("one", 0, 11), ("two", 0, 12), ("three", 1, 13)];
    let guests = guests.map(|(name, host, last)| (name, last, site.boot_static(name, host, &format!("10.0.0.{last}"))));
    let router = site.router.duplicate();
    guests
        .iter()
        .for_each(|(_, last, guest)| drop(guest.sh(&format!("ip address add fd00::{last}/64 dev eth0 nodad"))));
    router.sh("ip address add fd00::254/64 dev lan nodad");
    let machines =
        guests.iter().map(|(name, last, guest)| (&**guest, Some(*name), *last)).chain([(&router, None, 254)]);
    let nodes = |prefix| {
        machines.clone().map(|(machine, vm, last)| Node::new(machine, vm, &format!("{prefix}{last}"))).collect()
    };
    let ranges = ["10.0.0.11", "10.0.0.12/31", "0.0.0.0/0", "fd00::10/126", "fd00::254"];
    let counts = compare(&mut site, &[nodes("10.0.0."), nodes("fd00::")], &ranges, true);
    assert!(counts.iter().all(|count| *count > 400), "{counts:?}");
}
