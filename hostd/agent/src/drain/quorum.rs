//! Decides whether a drained host must stay up for the guests of other hosts. Without a quorum their leases expire, so
//! an HA guest would be paused in the middle of its shutdown, and then powered off.
//!
//! The log orders the shutdowns. A voter that leaves has seen its own, so every later one counts it as down, and
//! voters that drain at the same time never rely on each other.

use std::time::Duration;

use statemachine::ids::HostId;
use statemachine::state::{Liveness, ReleaseClass, State};
use statemachine::view;

/// How long after the latest shutdown another is expected. A UPS or a script reaches the hosts seconds apart.
const NEXT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// Leaves time to power off within the 30 minutes that systemd allows for a shutdown.
const HOLD_TIMEOUT: Duration = Duration::from_secs(25 * 60);

#[derive(Debug, Clone, Copy)]
pub(super) struct Elapsed {
    pub since_drain_began: Duration,
    /// Since any host began to shut down, including this one.
    pub since_last_shutdown: Duration,
}

/// The names of the hosts for whose guests `own` stays up. `state` must include the shutdown of `own`.
pub(super) fn dependent_hosts(state: &State, voters: &[HostId], local_host: HostId, elapsed: Elapsed) -> Vec<String> {
    if elapsed.since_drain_began >= HOLD_TIMEOUT || !is_needed_for_quorum(state, voters, local_host) {
        return Vec::new();
    }
    let other_hosts = || state.hosts.iter().filter(|(id, _)| **id != local_host);
    let is_site_shutdown = other_hosts().any(|(id, _)| state.host_shutdowns.contains(id));
    let is_dependent = |host: HostId| {
        let mut permits = state.permits_on(host).map(|(.., permit)| permit);
        if state.host_shutdowns.contains(&host) {
            return permits.next().is_some();
        }
        // A guest without a lease needs the quorum only to record that it stops with its host, and so restarts later.
        elapsed.since_last_shutdown < NEXT_SHUTDOWN_TIMEOUT
            && permits.any(|permit| is_site_shutdown || permit.release == ReleaseClass::Lease)
    };
    let dependent = other_hosts().filter(|(id, host)| host.liveness != Liveness::Unreachable && is_dependent(**id));
    dependent.map(|(_, host)| host.name.clone()).collect()
}

/// Whether the voters that stay up are no majority without `own`.
fn is_needed_for_quorum(state: &State, voters: &[HostId], local_host: HostId) -> bool {
    let remaining_voters = voters.iter().filter(|voter| **voter != local_host && view::is_up(state, **voter)).count();
    // The single voter of two hosts passes its vote on when it shuts down, so that vote may be about to arrive.
    let may_get_vote = state.hosts.len() == 2 && !state.is_witness(local_host);
    (voters.contains(&local_host) || may_get_vote) && 2 * remaining_voters <= voters.len()
}

#[cfg(test)]
mod tests {
    use statemachine::command::{Actor, Command};
    use statemachine::ids::{Epoch, VmId};

    use super::*;
    use crate::test_site::{Site, spec};

    const AT_ONCE: Duration = Duration::ZERO;
    const LATER: Duration = Duration::from_secs(60);

    /// A site whose first host, `h1`, runs a guest.
    struct Scenario {
        site: Site,
        voters: usize,
        guest: (VmId, Epoch),
    }

    impl Scenario {
        fn new(hosts: usize, voters: usize, release: ReleaseClass) -> Scenario {
            let site = Site::with_hosts(hosts);
            site.report_watchdog(site.hosts[0]);
            let vm = site.define("db", spec(release));
            let guest = (vm, site.start(vm, site.hosts[0]));
            Scenario { site, voters, guest }
        }

        fn shut_down(&self, indexes: &[usize]) {
            for host in indexes.iter().map(|index| self.site.hosts[*index]) {
                self.site
                    .expect_accepted(Actor::Host(host), Command::HostShutDown { host, boot: self.site.boot_of(host) });
            }
        }

        fn lose(&self, index: usize) {
            let mut fold = self.site.fold.lock().unwrap();
            fold.state.hosts.update(&self.site.hosts[index], |host| host.liveness = Liveness::Unreachable);
        }

        fn stays(&self, index: usize, after: Duration) -> bool {
            let elapsed = Elapsed { since_drain_began: after, since_last_shutdown: after };
            let hosts = &self.site.hosts;
            let names = dependent_hosts(&self.site.current_fold().state, &hosts[..self.voters], hosts[index], elapsed);
            assert!(names.iter().all(|name| name == "h1"), "{names:?}");
            !names.is_empty()
        }
    }

    #[test]
    fn voters_stay_until_the_last_guest_of_a_draining_host_has_exited() {
        let scenario = Scenario::new(4, 3, ReleaseClass::Lease);
        scenario.shut_down(&[0, 1, 2, 3]);
        assert_eq!([0, 1, 2, 3].map(|host| scenario.stays(host, LATER)), [false, true, true, false]);
        assert!(!scenario.stays(1, HOLD_TIMEOUT), "a guest that never exits");
        scenario.site.report_exit(scenario.guest.0, scenario.guest.1, scenario.site.hosts[0]);
        assert!(!scenario.stays(1, AT_ONCE));
    }

    #[test]
    fn only_a_minority_of_the_voters_leaves_at_once() {
        for (voters, expected) in [(3, vec![false, true]), (5, vec![false, false, true, true])] {
            let scenario = Scenario::new(voters, voters, ReleaseClass::Operator);
            let drain = |host| {
                scenario.shut_down(&[host]);
                scenario.stays(host, AT_ONCE)
            };
            assert_eq!((1..voters).map(drain).collect::<Vec<_>>(), expected);
            assert!(!scenario.stays(voters - 1, LATER), "h1 does not shut down");
        }
    }

    #[test]
    fn no_voter_waits_for_a_host_that_died_during_its_drain() {
        let scenario = Scenario::new(3, 3, ReleaseClass::Lease);
        scenario.shut_down(&[0, 1, 2]);
        scenario.lose(0);
        assert!(!scenario.stays(1, AT_ONCE));
    }

    #[test]
    fn a_reboot_beside_a_failed_voter_waits_briefly_and_only_for_leases() {
        for (release, waits) in [(ReleaseClass::Lease, true), (ReleaseClass::Operator, false)] {
            let scenario = Scenario::new(3, 3, release);
            scenario.lose(2);
            scenario.shut_down(&[1]);
            assert_eq!([AT_ONCE, LATER].map(|after| scenario.stays(1, after)), [waits, false]);
        }
    }

    #[test]
    fn the_second_of_two_hosts_stays_only_if_the_voter_drains_too() {
        let scenario = Scenario::new(2, 1, ReleaseClass::Lease);
        scenario.shut_down(&[1]);
        assert!(!scenario.stays(1, AT_ONCE));
        scenario.shut_down(&[0]);
        assert!(scenario.stays(1, LATER));
    }
}
