//! Sends probes from the calling thread's namespace, and waits for their responses.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use etherparse::{IcmpEchoHeader, Icmpv4Header, Icmpv4Type, IpNumber, Ipv4HeaderSlice};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto, sockopt};
use statemachine::network::{HostPort, IpProtocol};

const MAX_PACKETS_PER_POLL: usize = 1024;
const ECHO_ID_OFFSET: usize = 4;

/// Linux sends one ICMP error a second to an address, so every second probe can get one.
const SEND_INTERVAL: Duration = Duration::from_millis(550);
/// The IPv4 header, and that of ICMP or UDP.
pub(super) const IP_AND_UDP_HEADER_BYTES: u16 = 28;
const ECHO_REPLY: u8 = 0;
const UNREACHABLE: u8 = 3;
const FRAGMENTATION_NEEDED: u8 = 4;
const TIME_EXCEEDED: u8 = 11;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Probe {
    /// May be unspecified.
    pub(super) source: Ipv4Addr,
    pub(super) target: Ipv4Addr,
    pub(super) kind: ProbeKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ProbeKind {
    /// An ICMP echo request of this total size.
    Echo { bytes: u16 },
    /// Any response of the target counts, also an ICMP error.
    Datagram { port: u16, payload: Vec<u8> },
    /// Only a datagram counts.
    Query { port: u16, payload: Vec<u8> },
    /// The first packet of a connection, whose TTL ends at the target. Only "time exceeded" counts.
    TtlLimited { port: HostPort, ttl: u8 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Responded,
    /// By a firewall or a router.
    Rejected,
    Lost,
}

struct Sender<'a> {
    probe: &'a Probe,
    socket: OwnedFd,
    protocol: IpNumber,
    /// The source port, or the identifier of an echo request.
    id: u16,
    outcome: Outcome,
}

/// Returns when each probe has a response or a rejection, or after `timeout`.
pub(super) fn exchange(probes: &[&Probe], timeout: Duration) -> io::Result<Vec<Outcome>> {
    let listener = open(SocketType::RAW, Some(ipproto::ICMP))?;
    let mut senders = probes.iter().map(|probe| Sender::open(probe)).collect::<io::Result<Vec<_>>>()?;
    let (deadline, mut next_round, mut packet) = (Instant::now() + timeout, Instant::now(), [0; 256]);
    let is_waiting = |sender: &&Sender<'_>| sender.outcome == Outcome::Lost;
    while senders.iter().any(|it| is_waiting(&it)) && Instant::now() < deadline {
        if next_round <= Instant::now() {
            next_round = Instant::now() + SEND_INTERVAL;
            senders.iter().filter(is_waiting).for_each(Sender::send);
        }
        let sockets = senders.iter().filter(is_waiting).filter(|it| it.accepts_datagrams()).map(|it| &it.socket);
        let mut poll_fds: Vec<_> =
            sockets.chain([&listener]).map(|socket| PollFd::new(socket, PollFlags::IN)).collect();
        let _ = poll(&mut poll_fds, Timespec::try_from(next_round.min(deadline) - Instant::now()).ok().as_ref());
        for sender in senders.iter_mut().filter(|it| it.accepts_datagrams()) {
            if net::recv(&sender.socket, &mut packet, RecvFlags::empty()).is_ok() {
                sender.outcome = Outcome::Responded;
            }
        }
        // The bound keeps a flood of other ICMP messages from delaying the deadline.
        for _ in 0..MAX_PACKETS_PER_POLL {
            let Ok((length, _)) = net::recv(&listener, &mut packet, RecvFlags::empty()) else { break };
            for sender in senders.iter_mut().filter(|it| it.outcome != Outcome::Responded) {
                sender.outcome = sender.classify_response(&packet[..length]).unwrap_or(sender.outcome);
            }
        }
    }
    Ok(senders.into_iter().map(|sender| sender.outcome).collect())
}

fn open(kind: SocketType, protocol: Option<net::Protocol>) -> io::Result<OwnedFd> {
    Ok(net::socket_with(AddressFamily::INET, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, protocol)?)
}

impl<'a> Sender<'a> {
    fn open(probe: &'a Probe) -> io::Result<Sender<'a>> {
        let (socket, protocol) = match probe.kind {
            ProbeKind::Echo { .. } => (open(SocketType::RAW, Some(ipproto::ICMP))?, IpNumber::ICMP),
            ProbeKind::TtlLimited { port: HostPort { protocol: IpProtocol::Tcp, .. }, .. } => {
                (open(SocketType::STREAM, None)?, IpNumber::TCP)
            }
            _ => (open(SocketType::DGRAM, None)?, IpNumber::UDP),
        };
        if let ProbeKind::TtlLimited { ttl, .. } = probe.kind {
            sockopt::set_ip_ttl(&socket, ttl.into())?;
        }
        net::bind(&socket, &SocketAddrV4::new(probe.source, 0))?;
        let id = match protocol {
            IpNumber::ICMP => rand::random(),
            _ => SocketAddr::try_from(net::getsockname(&socket)?)?.port(),
        };
        Ok(Sender { probe, socket, protocol, id, outcome: Outcome::Lost })
    }

    fn accepts_datagrams(&self) -> bool {
        matches!(self.probe.kind, ProbeKind::Datagram { .. } | ProbeKind::Query { .. })
    }

    /// A probe that cannot be sent is lost.
    fn send(&self) {
        let (port, payload) = match &self.probe.kind {
            ProbeKind::Echo { bytes } => {
                let padding = vec![0; usize::from(bytes.saturating_sub(IP_AND_UDP_HEADER_BYTES))];
                let request = Icmpv4Type::EchoRequest(IcmpEchoHeader { id: self.id, seq: 0 });
                (0, [&Icmpv4Header::with_checksum(request, &padding).to_bytes()[..], &padding].concat())
            }
            ProbeKind::Datagram { port, payload } | ProbeKind::Query { port, payload } => (*port, payload.clone()),
            ProbeKind::TtlLimited { port, .. } => (port.port, Vec::new()),
        };
        let is_connected = net::connect(&self.socket, &SocketAddrV4::new(self.probe.target, port)).is_ok();
        if is_connected && self.protocol != IpNumber::TCP {
            let _ = net::send(&self.socket, &payload, SendFlags::empty());
        }
    }

    /// `None` unless the ICMP packet is about this probe.
    fn classify_response(&self, packet: &[u8]) -> Option<Outcome> {
        let (header, message) = split_ipv4_header(packet)?;
        let (&[kind, code, _, _, id_high, id_low, _, _], quoted_packet) = message.split_first_chunk()?;
        let is_from_target = header.source_addr() == self.probe.target;
        if kind == ECHO_REPLY {
            let is_reply_to_probe = self.protocol == IpNumber::ICMP && u16::from_be_bytes([id_high, id_low]) == self.id;
            return (is_reply_to_probe && is_from_target).then_some(Outcome::Responded);
        }
        let (original, payload) =
            split_ipv4_header(quoted_packet).filter(|_| [UNREACHABLE, TIME_EXCEEDED].contains(&kind))?;
        let id = payload.get(if self.protocol == IpNumber::ICMP { ECHO_ID_OFFSET.. } else { 0.. })?.first_chunk()?;
        if (original.destination_addr(), original.protocol(), u16::from_be_bytes(*id))
            != (self.probe.target, self.protocol, self.id)
        {
            return None;
        }
        match (&self.probe.kind, kind) {
            // The kernel fragments the next probe, as that of a guest would.
            (_, UNREACHABLE) if code == FRAGMENTATION_NEEDED => None,
            (ProbeKind::Datagram { .. }, UNREACHABLE) | (ProbeKind::TtlLimited { .. }, TIME_EXCEEDED)
                if is_from_target =>
            {
                Some(Outcome::Responded)
            }
            _ => Some(Outcome::Rejected),
        }
    }
}

/// The packet may be truncated.
fn split_ipv4_header(packet: &[u8]) -> Option<(Ipv4HeaderSlice<'_>, &[u8])> {
    let header = Ipv4HeaderSlice::from_slice(packet).ok()?;
    let payload = &packet[header.slice().len()..];
    Some((header, payload))
}
