//! Counters of the situations that a run has reached. A campaign fails if a required counter stays at zero.

use std::collections::BTreeMap;
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoveragePoint {
    LeaderChanges,
    /// A leader that died and returned before another was elected.
    RestoredLeaders,
    /// Decider sessions that ended on a host that still led.
    RejectedProposals,
    SupersededBatches,
    SnapshotInstalls,
    Purges,
    MembershipChanges,
    UnsyncedWritesLost,
    LateResponses,
    ExpiredLeases,
    ResumedLeases,
    // General activity, without which the other counters mean little.
    AcceptedCommands,
    UnknownOutcomes,
    GuestStarts,
    PowerCuts,
    HostdKills,
    DiskFailures,
    DiskHangs,
    /// Hosts whose stream began later than the log at the end.
    TrimmedStreams,
    Pauses,
    Partitions,
    HostsLost,
    /// Unreachable hosts whose guests were released to start elsewhere.
    HostsFenced,
    /// Hosts powered off by their fence devices.
    PowerFences,
    HostsRemoved,
    /// Batches that hosts outside the Raft group took from a member.
    PulledBatches,
    /// Hosts that pulled first and became members.
    PullersJoinedRaft,
    /// Guests that continued on another host.
    Migrations,
    /// Guests that resumed from a file.
    ResumesFromSuspend,
    /// Guests that paused for a migration or suspension and resumed on the same host.
    MigrationsAborted,
}

impl CoveragePoint {
    /// A campaign fails while one of these is zero.
    pub const REQUIRED: [CoveragePoint; 21] = [
        CoveragePoint::LeaderChanges,
        CoveragePoint::RestoredLeaders,
        CoveragePoint::RejectedProposals,
        CoveragePoint::SupersededBatches,
        CoveragePoint::SnapshotInstalls,
        CoveragePoint::Purges,
        CoveragePoint::MembershipChanges,
        CoveragePoint::UnsyncedWritesLost,
        CoveragePoint::LateResponses,
        CoveragePoint::ExpiredLeases,
        CoveragePoint::ResumedLeases,
        CoveragePoint::DiskFailures,
        CoveragePoint::DiskHangs,
        CoveragePoint::TrimmedStreams,
        CoveragePoint::PulledBatches,
        CoveragePoint::PullersJoinedRaft,
        CoveragePoint::Migrations,
        CoveragePoint::ResumesFromSuspend,
        CoveragePoint::MigrationsAborted,
        CoveragePoint::HostsFenced,
        CoveragePoint::PowerFences,
    ];
}

#[derive(Debug, Clone, Default)]
pub struct Coverage(BTreeMap<CoveragePoint, u64>);

impl Coverage {
    pub fn add(&mut self, point: CoveragePoint, count: u64) {
        *self.0.entry(point).or_default() += count;
    }

    pub fn merge(&mut self, other: &Coverage) {
        for (point, count) in &other.0 {
            self.add(*point, *count);
        }
    }

    pub fn count(&self, point: CoveragePoint) -> u64 {
        self.0.get(&point).copied().unwrap_or(0)
    }

    pub fn missing(&self) -> Vec<CoveragePoint> {
        CoveragePoint::REQUIRED.into_iter().filter(|point| self.count(*point) == 0).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (point, count) in &self.0 {
            writeln!(f, "  {:<20} {count:>12}", format!("{point:?}"))?;
        }
        Ok(())
    }
}
