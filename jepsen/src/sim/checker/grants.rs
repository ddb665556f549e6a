//! Checks leases: each must be based on the host's own heartbeat and on a log that is no older, in which the host is
//! not unreachable.

use consensus::decider::Leadership;
use statemachine::Seq;

use super::Checker;
use crate::sim::STEP_MS;
use crate::sim::host::{Host, Hostd, LEASE};
use crate::sim::network::Network;

impl Checker {
    /// R4 (docs/design/permits.md, *Grant*): a lease ends one lease duration after its heartbeat was sent, on the
    /// host's clock. The grant's log position is no older than that heartbeat, and the host was not unreachable at that
    /// position.
    pub(super) fn check_lease(&mut self, host: &Host, hostd: &Hostd, network: &Network) {
        let Some(observation) = self.observations.get_mut(&host.id) else { return };
        // A leader's own heartbeats do not cross the network. A leader that was stopped may be deposed just as it
        // receives the grant that it requested as leader.
        let is_leader = matches!(*hostd.node.leadership().borrow(), Leadership::Leading { .. });
        if is_leader {
            observation.last_leader_ms = Some(self.now_ms);
        }
        let last_led_ms = observation.last_leader_ms;
        let Some(grant) = hostd.lease.grant().borrow().clone() else { return };
        let deadline = grant.deadline;
        if deadline.as_ns() == observation.granted_deadline_ns {
            return;
        }
        observation.granted_deadline_ns = deadline.as_ns();
        let unreachable = observation.unreachable_ranges.clone();
        let sent_ns = deadline.as_ns().saturating_sub(LEASE.as_nanos() as u64);
        let is_self_granted =
            last_led_ms.is_some_and(|last_led_ms| host.clock.true_ms(sent_ns) <= last_led_ms + STEP_MS);
        if !is_self_granted && !network.was_heartbeat_sent(host.id, sent_ns) {
            let message =
                format!("host {} holds a lease until {deadline} that matches none of its heartbeats", host.id);
            return self.record_violation("R4", message);
        }
        let grant_seq = grant.applied;
        if unreachable.iter().any(|(from, to)| *from <= grant_seq && to.is_none_or(|to| grant_seq < to)) {
            let message =
                format!("host {} was granted a lease at {grant_seq}, where the log marks it unreachable", host.id);
            return self.record_violation("R4", message);
        }
        let head = self.head_at(host.clock.true_ms(sent_ns));
        if grant_seq < head {
            let message = format!(
                "host {} was granted a lease as of {grant_seq}, but requested it when the log was at {head}",
                host.id
            );
            return self.record_violation("R4", message);
        }
        self.granted_epochs.extend(grant.epochs.iter().map(|epoch| (host.id, *epoch)));
    }

    /// The highest seq that was certainly committed before this time.
    fn head_at(&self, at_ms: u64) -> Seq {
        let older_count = self.head_history.partition_point(|(seen_ms, _)| seen_ms + STEP_MS <= at_ms);
        older_count.checked_sub(1).and_then(|last| self.head_history.get(last)).map_or(Seq(0), |(_, seq)| *seq)
    }
}
