//! The probes of each path, and what follows from their outcomes. No I/O.

use std::net::{Ipv4Addr, SocketAddrV4};

use statemachine::network::{HostPort, NetworkPath, PathResult, PathStatus};
use statemachine::reasons;

use super::exchange::{IP_AND_UDP_HEADER_BYTES, Outcome, Probe, ProbeKind};

const CONTROL_TTL: u8 = 1;
const GATEWAY_TTL: u8 = 2;
const SMALL_PROBE_COUNT: usize = 2;

const DNS_PORT: u16 = 53;
const DNS_QUERY_HEADER: [u8; 12] = [0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
const DNS_SOA_QUESTION_SUFFIX: [u8; 5] = [0, 0, 6, 0, 1];

const SMALL_PROBE_BYTES: u16 = 64;
/// A gateway often has this MTU although the hosts use jumbo frames. TCP adapts to that.
const MAX_OUTBOUND_BYTES: u16 = 1500;
/// That of traceroute, on which no server listens.
pub(super) const CLOSED_PORT: u16 = 33434;
/// The start of a QUIC packet with a reserved version (RFC 9000, section 15), an 8-byte destination connection ID and
/// no source ID. hostd responds with a version negotiation packet.
const QUIC_HEADER: &[u8] = b"\xc0\x1a\x2a\x3a\x4a\x08quorate?\0";

/// One probe along a path. Without a response it counts against the path only if its control has one.
#[derive(Debug, Clone)]
pub(super) struct ProbeAttempt {
    pub(super) probe: Probe,
    /// Sent by the host itself.
    pub(super) control_probe: Option<Probe>,
    pub(super) outcome: Outcome,
    pub(super) has_control_failed: bool,
}

#[derive(Debug, Clone)]
pub(super) struct PathAttempts {
    pub(super) path: NetworkPath,
    pub(super) target: String,
    pub(super) attempts: Vec<ProbeAttempt>,
}

fn new_attempt(source: Ipv4Addr, target: Ipv4Addr, kind: ProbeKind) -> ProbeAttempt {
    ProbeAttempt {
        probe: Probe { source, target, kind },
        control_probe: None,
        outcome: Outcome::Lost,
        has_control_failed: false,
    }
}

/// Firewalls such as ufw forward ping and nothing else, so ping alone proves little.
fn ping_and_udp(source: Ipv4Addr, target: SocketAddrV4, mtu: u16) -> Vec<ProbeAttempt> {
    let datagram = |bytes: u16| {
        let mut payload = QUIC_HEADER.to_vec();
        payload.resize(usize::from(bytes - IP_AND_UDP_HEADER_BYTES), 0);
        ProbeKind::Datagram { port: target.port(), payload }
    };
    let kinds = [SMALL_PROBE_BYTES, mtu].into_iter().flat_map(|bytes| [ProbeKind::Echo { bytes }, datagram(bytes)]);
    kinds.map(|kind| new_attempt(source, *target.ip(), kind)).collect()
}

impl PathAttempts {
    pub(super) fn guests(source: Ipv4Addr, host: &str, target: Ipv4Addr, mtu: u16) -> PathAttempts {
        let attempts = ping_and_udp(source, SocketAddrV4::new(target, CLOSED_PORT), mtu);
        PathAttempts { path: NetworkPath::Guests, target: host.to_owned(), attempts }
    }

    pub(super) fn gateway(source: Ipv4Addr, gateway: Ipv4Addr, mtu: u16) -> PathAttempts {
        let attempts = vec![new_attempt(source, gateway, ProbeKind::Echo { bytes: mtu })];
        PathAttempts { path: NetworkPath::Gateway, target: gateway.to_string(), attempts }
    }

    /// Queries the SOA record of the network's domain, which the server does not forward.
    pub(super) fn dns(source: Ipv4Addr, gateway: Ipv4Addr, domain: &str) -> PathAttempts {
        let mut payload = DNS_QUERY_HEADER.to_vec();
        payload.extend(domain.split('.').flat_map(|label| [label.len() as u8].into_iter().chain(label.bytes())));
        payload.extend(DNS_SOA_QUESTION_SUFFIX);
        let attempts = vec![new_attempt(source, gateway, ProbeKind::Query { port: DNS_PORT, payload })];
        PathAttempts { path: NetworkPath::Dns, target: gateway.to_string(), attempts }
    }

    pub(super) fn outbound(source: Ipv4Addr, target: SocketAddrV4, mtu: u16) -> PathAttempts {
        let mut attempts = ping_and_udp(source, target, mtu.min(MAX_OUTBOUND_BYTES));
        for attempt in &mut attempts {
            attempt.control_probe = Some(Probe { source: Ipv4Addr::UNSPECIFIED, ..attempt.probe.clone() });
        }
        PathAttempts { path: NetworkPath::Outbound, target: target.ip().to_string(), attempts }
    }

    /// With a TTL of 2, a packet passes the other host's firewall and expires at the network's gateway, so no guest
    /// sees it. The control shows that this host is the next hop; all ports share one, because ICMP errors are limited.
    pub(super) fn port_forward(host: &str, address: Ipv4Addr, port: HostPort, control_port: HostPort) -> PathAttempts {
        let expiring = |port, ttl| new_attempt(Ipv4Addr::UNSPECIFIED, address, ProbeKind::TtlLimited { port, ttl });
        let attempts = vec![ProbeAttempt {
            control_probe: Some(expiring(control_port, CONTROL_TTL).probe),
            ..expiring(port, GATEWAY_TTL)
        }];
        PathAttempts { path: NetworkPath::Forward, target: PathResult::forward_target(port, host), attempts }
    }

    pub(super) fn isolation(source: Ipv4Addr, target: SocketAddrV4, mtu: u16) -> PathAttempts {
        let attempts = ping_and_udp(source, target, mtu).split_off(SMALL_PROBE_COUNT);
        PathAttempts { path: NetworkPath::Isolation, target: target.ip().to_string(), attempts }
    }

    pub(super) fn result(&self, mtu: u16) -> PathResult {
        let mtu = if self.path == NetworkPath::Outbound { mtu.min(MAX_OUTBOUND_BYTES) } else { mtu };
        let valid_attempts = || self.attempts.iter().filter(|attempt| !attempt.has_control_failed);
        let passed_attempts = || valid_attempts().filter(|attempt| attempt.outcome == Outcome::Responded);
        let failed_attempts = || valid_attempts().filter(|attempt| attempt.outcome != Outcome::Responded);
        let (status, detail) = match self.path {
            NetworkPath::Isolation if passed_attempts().next().is_some() => (PathStatus::Failed, String::new()),
            NetworkPath::Isolation => (PathStatus::Ok, String::new()),
            _ if valid_attempts().next().is_none() => {
                (PathStatus::Untested, reasons::PROBES_WITHOUT_CONTROL.to_owned())
            }
            NetworkPath::Outbound
                if failed_attempts().next().is_none() && passed_attempts().all(ProbeAttempt::is_ping) =>
            {
                (PathStatus::Untested, reasons::PROBES_ONLY_PING_TESTED.to_owned())
            }
            // A switch that drops large frames drops those of the host too.
            NetworkPath::Outbound
                if failed_attempts().next().is_none() && passed_attempts().all(ProbeAttempt::is_small) =>
            {
                (PathStatus::Failed, reasons::probes_large_lost(&mtu))
            }
            _ if failed_attempts().next().is_none() => (PathStatus::Ok, String::new()),
            _ if passed_attempts().next().is_none() => (PathStatus::Failed, reasons::PROBES_LOST.to_owned()),
            _ if !failed_attempts().any(ProbeAttempt::is_small) && passed_attempts().all(ProbeAttempt::is_small) => {
                (PathStatus::Failed, reasons::probes_large_lost(&mtu))
            }
            _ if passed_attempts().all(ProbeAttempt::is_ping) => {
                (PathStatus::Failed, reasons::PROBES_ONLY_PING_PASSES.to_owned())
            }
            // A firewall may block ping on purpose.
            _ if failed_attempts().all(ProbeAttempt::is_ping) && self.path == NetworkPath::Outbound => {
                (PathStatus::Ok, String::new())
            }
            _ => (PathStatus::Failed, reasons::PROBES_LOST.to_owned()),
        };
        PathResult { path: self.path, target: self.target.clone(), status, detail }
    }
}

impl ProbeAttempt {
    /// The others are sent by the synthetic guest.
    pub(super) fn is_from_host(&self) -> bool {
        self.probe.source.is_unspecified()
    }

    fn is_ping(&self) -> bool {
        matches!(self.probe.kind, ProbeKind::Echo { .. })
    }

    fn is_small(&self) -> bool {
        match &self.probe.kind {
            ProbeKind::Echo { bytes } => *bytes == SMALL_PROBE_BYTES,
            ProbeKind::Datagram { payload, .. } => {
                payload.len() == usize::from(SMALL_PROBE_BYTES - IP_AND_UDP_HEADER_BYTES)
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter for each of small ping, small UDP, large ping and large UDP: passed, lost, or lost for the host too.
    fn outbound(outcomes: &str) -> (PathStatus, String) {
        let mut path = PathAttempts::outbound([169, 254, 192, 1].into(), "192.0.2.1:33434".parse().unwrap(), 1390);
        for (attempt, letter) in path.attempts.iter_mut().zip(outcomes.chars()) {
            attempt.outcome = if letter == 'p' { Outcome::Responded } else { Outcome::Lost };
            attempt.has_control_failed = letter == '-';
        }
        let result = path.result(1390);
        (result.status, result.detail)
    }

    #[test]
    fn an_overlay_with_jumbo_frames_needs_no_gateway_with_them() {
        let path = PathAttempts::outbound([169, 254, 192, 1].into(), "192.0.2.1:33434".parse().unwrap(), 8890);
        assert_eq!(path.attempts[2].probe.kind, ProbeKind::Echo { bytes: 1500 });
    }

    #[test]
    fn a_lost_probe_counts_only_if_the_host_gets_a_response() {
        use PathStatus::{Failed, Ok, Untested};
        for (outcomes, status, detail) in [
            ("pppp", Ok, ""),
            ("ppp-", Ok, ""),
            ("pp--", Failed, &reasons::probes_large_lost(&1390)),
            ("-p-p", Ok, ""),
            ("lplp", Ok, ""),
            ("p-p-", Untested, reasons::PROBES_ONLY_PING_TESTED),
            ("----", Untested, reasons::PROBES_WITHOUT_CONTROL),
            ("llll", Failed, reasons::PROBES_LOST),
            ("l-l-", Failed, reasons::PROBES_LOST),
            ("plpl", Failed, reasons::PROBES_ONLY_PING_PASSES),
            ("ppll", Failed, &reasons::probes_large_lost(&1390)),
            ("ppl-", Failed, &reasons::probes_large_lost(&1390)),
        ] {
            assert_eq!(outbound(outcomes), (status, detail.to_owned()), "{outcomes}");
        }
    }
}
