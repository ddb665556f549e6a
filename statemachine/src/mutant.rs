//! Deliberate faults, to show that the simulation would see them (what is never caught is not tested).
//!
//! A build without the feature `mutants` has none of them: [`is_on`] is the constant `false`. With it, one can be switched on
//! for the thread that runs a simulation, and nowhere else: no file, flag or environment of a daemon reaches it.

/// One broken rule. docs/design/hazards.md says what most of them prevent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutant {
    /// A vote is answered before it is on disk.
    VoteNotSynced,
    /// A log entry is said to be durable before it is synced.
    AppendNotSynced,
    /// A client is told yes when the leader has decided, before a majority has it.
    AcknowledgeBeforeQuorum,
    /// A rejection is told before what it rests on is applied.
    AnswerBeforeGround,
    /// A decider begins on what happens to be applied.
    DeciderWithoutBarrier,
    /// A restarted leader leads on in its old term.
    LeaderRestore,
    /// A snapshot installs one segment less than it names.
    SegmentDroppedAtInstall,
    /// The mark of a used epoch is not looked at.
    EpochStartedTwice,
    /// A guest is started on a permit without a grant that names it.
    StartWithoutGrant,
    /// A leader grants by the age of what it heard, without a round.
    GrantByAge,
    /// A host whose loss is being decided is granted on.
    GrantWhileFencing,
    /// A lease counts from the answer's arrival.
    LeaseFromReceive,
    /// The id of a removed host is given to the next.
    HostIdReused,
    /// Memory of guests that are placed and not up yet is not booked.
    CapacityIgnoresPending,
    /// An old host's report about an epoch that is over is believed.
    LateReportBelieved,
    /// A guest runs at its target as soon as all of it is there, before the log says whose it is.
    RunBeforeCommit,
    /// A guest that stands for a migration goes on where it was, though nobody gave the migration up.
    GoOnWithoutAbort,
    /// A lost host's guests start elsewhere before its last lease is over.
    FencedWithinLease,
    /// A fence device is believed while a lease of its host may last.
    DeviceBelievedAtOnce,
    /// Storage work counts whatever its token is.
    TokenNotCompared,
    /// A host takes a job while another may still be at it.
    TakeoverBeforeEvidence,
    /// What a fenced host may still write is given to others.
    FencedVolumesReused,
    /// A fence device is used although it has not reported its running host as on.
    UnverifiedDeviceTrusted,
    /// A fence device is accepted although another host has the same one.
    DuplicateDeviceAccepted,
    /// The scheduler's filters pass a witness.
    WitnessSchedulable,
    /// A witness can become SPM.
    WitnessManagesStorage,
    /// The single voter of a two-host site keeps its vote in maintenance.
    VoteKeptInMaintenance,
}

impl Mutant {
    /// Those that the simulation of storage has to catch.
    pub const OF_STORAGE: [Mutant; 3] =
        [Mutant::TokenNotCompared, Mutant::TakeoverBeforeEvidence, Mutant::FencedVolumesReused];

    /// Those that the failover scenarios of the simulation have to catch.
    pub const OF_FAILOVER: [Mutant; 5] = [
        Mutant::UnverifiedDeviceTrusted,
        Mutant::DuplicateDeviceAccepted,
        Mutant::WitnessSchedulable,
        Mutant::WitnessManagesStorage,
        Mutant::VoteKeptInMaintenance,
    ];

    /// Those that the simulation of a whole site has to catch.
    pub const ALL: [Mutant; 19] = [
        Mutant::VoteNotSynced,
        Mutant::AppendNotSynced,
        Mutant::AcknowledgeBeforeQuorum,
        Mutant::AnswerBeforeGround,
        Mutant::DeciderWithoutBarrier,
        Mutant::LeaderRestore,
        Mutant::SegmentDroppedAtInstall,
        Mutant::EpochStartedTwice,
        Mutant::StartWithoutGrant,
        Mutant::GrantByAge,
        Mutant::GrantWhileFencing,
        Mutant::LeaseFromReceive,
        Mutant::HostIdReused,
        Mutant::CapacityIgnoresPending,
        Mutant::LateReportBelieved,
        Mutant::RunBeforeCommit,
        Mutant::GoOnWithoutAbort,
        Mutant::FencedWithinLease,
        Mutant::DeviceBelievedAtOnce,
    ];
}

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        static ON: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    pub fn is_on(mutant: Mutant) -> bool {
        ON.get() == Some(mutant)
    }

    /// For this thread.
    pub fn switch_on(mutant: Option<Mutant>) {
        ON.set(mutant);
    }
}

#[cfg(feature = "mutants")]
pub use switch::is_on;
#[cfg(feature = "mutants")]
pub use switch::switch_on;

#[cfg(not(feature = "mutants"))]
pub const fn is_on(_mutant: Mutant) -> bool {
    false
}
