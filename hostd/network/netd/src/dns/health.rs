//! Tracks which upstream name servers time out, so that queries do not wait for them. No I/O.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::Transport;

/// Lets the third server respond within the 5 s that a guest's resolver usually waits.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// The last server that is expected to respond gets longer, because the likely alternative is SERVFAIL.
const LAST_SERVER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long after its last timeout a server is tried last, unless it responds.
const DEMOTION_DURATION: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) server: SocketAddr,
    pub(super) timeout: Duration,
}

/// Where one query goes.
pub(super) struct QueryPlan {
    /// In order, until one server responds.
    pub(super) attempts: Vec<Attempt>,
    /// The demoted servers that get a copy in the background, which detects their recovery without delaying a guest.
    pub(super) probes: Vec<Attempt>,
}

#[derive(Default)]
struct ServerHealth {
    responded_at: Option<Instant>,
    timed_out_at: Option<Instant>,
    probed_at: Option<Instant>,
}

/// A firewall can drop only TCP, so each transport has its own history.
#[derive(Default)]
pub(super) struct UpstreamHealth {
    by_server: HashMap<(SocketAddr, Transport), ServerHealth>,
}

impl UpstreamHealth {
    /// Keeps the order of `servers` within the responsive and the demoted ones. Forgets all other servers.
    pub(super) fn plan_query(&mut self, servers: &[SocketAddr], transport: Transport, now: Instant) -> QueryPlan {
        self.by_server.retain(|(server, _), _| servers.contains(server));
        let is_within = |time: Option<Instant>, span| time.is_some_and(|time| now.duration_since(time) < span);
        let (mut attempts, mut demoted, mut probes) = (Vec::new(), Vec::new(), Vec::new());
        for &server in servers {
            let is_demoted = self
                .by_server
                .get(&(server, transport))
                .is_some_and(|it| is_within(it.timed_out_at, DEMOTION_DURATION));
            let group = if is_demoted { &mut demoted } else { &mut attempts };
            group.push(Attempt { server, timeout: FAILOVER_TIMEOUT });
        }
        if attempts.is_empty() {
            attempts.append(&mut demoted);
        }
        if let Some(last) = attempts.last_mut() {
            last.timeout = LAST_SERVER_TIMEOUT;
        }
        for attempt in demoted {
            let health = self.by_server.entry((attempt.server, transport)).or_default();
            // One probe at a time bounds the descriptors.
            if !is_within(health.probed_at, attempt.timeout) {
                health.probed_at = Some(now);
                probes.push(attempt);
            }
            attempts.push(attempt);
        }
        QueryPlan { attempts, probes }
    }

    pub(super) fn record_response(&mut self, server: SocketAddr, transport: Transport, now: Instant) {
        let health = self.by_server.entry((server, transport)).or_default();
        (health.responded_at, health.timed_out_at) = (Some(now), None);
    }

    /// A server that has responded to another query since `sent` is not demoted: only that name is slow.
    pub(super) fn record_timeout(&mut self, server: SocketAddr, transport: Transport, sent_at: Instant, now: Instant) {
        let health = self.by_server.entry((server, transport)).or_default();
        if health.responded_at.is_none_or(|responded_at| responded_at < sent_at) {
            health.timed_out_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn server(port: u16) -> SocketAddr {
        ([192, 0, 2, 1], port).into()
    }

    /// `PORT/TIMEOUT` for each attempt, and the ports of the probes.
    fn describe(health: &mut UpstreamHealth, transport: Transport, now: Instant) -> String {
        let QueryPlan { attempts, probes } = health.plan_query(&[1, 2, 3].map(server), transport, now);
        let attempts = attempts.iter().map(|it| format!("{}/{}", it.server.port(), it.timeout.as_secs()));
        attempts.chain(probes.iter().map(|it| format!("probe {}", it.server.port()))).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_demotion_applies_to_one_transport_and_expires() {
        let (mut health, start) = (UpstreamHealth::default(), Instant::now());
        health.record_timeout(server(1), Transport::Udp, start, start);
        assert_eq!(describe(&mut health, Transport::Tcp, start), "1/2 2/2 3/4");
        let schedules = [0, 1, 2, 60].map(|seconds| describe(&mut health, Transport::Udp, start + SECOND * seconds));
        assert_eq!(schedules, ["2/2 3/4 1/2 probe 1", "2/2 3/4 1/2", "2/2 3/4 1/2 probe 1", "1/2 2/2 3/4"]);
    }

    #[test]
    fn a_slow_name_changes_no_order() {
        let (mut health, start) = (UpstreamHealth::default(), Instant::now());
        let end = start + SECOND * 2;
        health.record_response(server(1), Transport::Udp, start + SECOND);
        health.record_timeout(server(1), Transport::Udp, start, end);
        assert_eq!(describe(&mut health, Transport::Udp, end), "1/2 2/2 3/4");
        for port in [1, 2, 3] {
            health.record_timeout(server(port), Transport::Udp, end, end);
        }
        assert_eq!(describe(&mut health, Transport::Udp, end), "1/2 2/2 3/4");
    }
}
