//! Measures the paths of one network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use statemachine::network::{NetworkPath, PathResult, PathStatus};
use statemachine::{HostId, reasons};

use super::bridge::BridgeProbe;
use super::exchange::{Outcome, Probe, exchange};
use super::hints::Hints;
use super::trial::{PathAttempts, ProbeAttempt};
use crate::error::{OperationContext, Result};
use crate::namespace::Namespace;
use crate::probe::ProbeRound;

/// For three probes.
const TIMEOUT: Duration = Duration::from_millis(1200);
/// Long enough for a target that has exhausted its ICMP rate limit to respond again.
const RETRY_TIMEOUT: Duration = Duration::from_millis(2400);

/// The probes of a check through the tunnels to all hosts, of which the synthetic guest reaches only a sample.
pub(super) struct TunnelProbe {
    pub(super) round: ProbeRound,
    /// The names of the hosts outside that sample.
    pub(super) unsampled_hosts: BTreeMap<HostId, String>,
}

impl TunnelProbe {
    fn failures(self) -> Result<Vec<PathResult>> {
        let failure = |name: &String| PathResult {
            path: NetworkPath::Guests,
            target: name.clone(),
            status: PathStatus::Failed,
            detail: reasons::PROBES_LOST.to_owned(),
        };
        Ok(self
            .round
            .find_unreachable_hosts()?
            .iter()
            .filter_map(|host| self.unsampled_hosts.get(host))
            .map(failure)
            .collect())
    }
}

/// One host's measurement of one network. It holds no lock while it runs.
pub struct PathProbe {
    pub(super) guest: Arc<Namespace>,
    pub(super) mtu: u16,
    /// Of several outbound paths, only the first with a conclusive result is reported.
    pub(super) paths: Vec<PathAttempts>,
    /// The paths that have no target.
    pub(super) untested: Vec<PathResult>,
    pub(super) bridge: Option<BridgeProbe>,
    pub(super) tunnels: Option<TunnelProbe>,
    pub(super) hints: Hints,
}

impl PathProbe {
    /// Blocks for several seconds if a probe gets no response.
    pub fn run(mut self) -> Result<Vec<PathResult>> {
        // These come first, so that no other probe waits for a WireGuard handshake.
        let tunnel_failures = self.tunnels.take().map_or(Ok(Vec::new()), TunnelProbe::failures)?;
        self.send(TIMEOUT, |_, _| true)?;
        self.send_control_probes()?;
        self.send(RETRY_TIMEOUT, |path, attempt| {
            path != NetworkPath::Isolation && attempt.outcome != Outcome::Responded && !attempt.has_control_failed
        })?;
        let (mut outbound, mut results): (Vec<_>, Vec<_>) =
            self.paths.iter().map(|path| path.result(self.mtu)).partition(|it| it.path == NetworkPath::Outbound);
        outbound.sort_by_key(|it| (it.status == PathStatus::Untested, it.detail == reasons::PROBES_WITHOUT_CONTROL));
        results.extend(outbound.into_iter().take(1).chain(self.untested).chain(tunnel_failures));
        if let Some(bridge) = &self.bridge {
            results.push(bridge.run(&self.guest, RETRY_TIMEOUT)?);
        }
        results.sort_by_key(|result| result.path);
        self.hints.add_to(&mut results);
        Ok(results)
    }

    fn attempts(&mut self) -> impl Iterator<Item = (NetworkPath, &mut ProbeAttempt)> {
        self.paths
            .iter_mut()
            .flat_map(|PathAttempts { path, attempts, .. }| attempts.iter_mut().map(|attempt| (*path, attempt)))
    }

    fn send(&mut self, timeout: Duration, is_due: impl Fn(NetworkPath, &ProbeAttempt) -> bool) -> Result {
        let guest = self.guest.clone();
        let due_attempts = self.attempts().filter(|(path, attempt)| is_due(*path, attempt)).map(|(_, attempt)| attempt);
        let (host_attempts, guest_attempts): (Vec<_>, Vec<_>) =
            due_attempts.partition(|attempt| attempt.is_from_host());
        let run = |attempts: Vec<&mut ProbeAttempt>| {
            let probes: Vec<&Probe> = attempts.iter().map(|attempt| &attempt.probe).collect();
            let outcomes = exchange(&probes, timeout).with_operation("send network probes")?;
            attempts.into_iter().zip(outcomes).for_each(|(attempt, outcome)| attempt.outcome = outcome);
            Ok(())
        };
        guest.run(|| run(guest_attempts)).and_then(|()| run(host_attempts))
    }

    /// A response to a probe with a TTL can come from the wrong hop, so that needs its control in any case.
    fn send_control_probes(&mut self) -> Result {
        let attempts = self.attempts().map(|(_, attempt)| attempt);
        let attempts: Vec<_> = attempts.filter(|it| it.outcome != Outcome::Responded || it.is_from_host()).collect();
        let mut controls: Vec<Probe> = attempts.iter().filter_map(|attempt| attempt.control_probe.clone()).collect();
        controls.dedup();
        let outcomes = exchange(&Vec::from_iter(&controls), TIMEOUT).with_operation("send network probes")?;
        for attempt in attempts {
            let position = controls.iter().position(|control| attempt.control_probe.as_ref() == Some(control));
            attempt.has_control_failed = position.is_some_and(|index| outcomes[index] != Outcome::Responded);
        }
        Ok(())
    }
}
