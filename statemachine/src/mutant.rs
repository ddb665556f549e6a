//! Deliberate faults, to show that the simulation would see them (what is never caught is not tested).
//!
//! A build without the feature `mutants` has none of them: [`is_on`] is the constant `false`. With it, one can be switched on
//! for the thread that runs a simulation, and nowhere else: no file, flag or environment of a daemon reaches it.

/// One deliberately broken rule. docs/design/hazards.md describes what most of the rules prevent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutant {
    /// A vote response is sent before the vote is on disk.
    VoteNotSynced,
    /// A log entry is reported as durable before it is synced.
    AppendNotSynced,
    /// A request is acknowledged when the leader has decided it, before a majority has stored it.
    AcknowledgeBeforeQuorum,
    /// A rejection is returned before the batches that it depends on are applied.
    RejectBeforeApply,
    /// A decider starts from the currently applied state, without a barrier.
    DeciderWithoutBarrier,
    /// A snapshot installs one segment less than it names.
    SegmentDroppedAtInstall,
    /// The marker of a used epoch is not checked.
    EpochStartedTwice,
    /// A guest is started on a permit without a grant that names it.
    StartWithoutGrant,
    /// A leader issues grants based on the age of its last contact, without a quorum round.
    GrantByAge,
    /// A host keeps getting grants while it is being fenced.
    GrantWhileFencing,
    /// A lease is counted from the arrival of the response.
    LeaseFromReceive,
    /// The id of a removed host is given to the next.
    HostIdReused,
    /// The memory of guests that are placed but not up yet is not allocated.
    CapacityIgnoresPending,
    /// A late report about an ended epoch is accepted.
    StaleReportAccepted,
    /// A guest runs on the target as soon as its state is loaded, before the log commits the migration.
    RunBeforeCommit,
    /// A guest that is paused for a migration resumes on the source without an abort.
    ResumeWithoutAbort,
    /// An unreachable host's guests restart elsewhere before its last lease has expired.
    FencedWithinLease,
    /// A fence device is trusted while a lease of its host may still be valid.
    DeviceTrustedWithinLease,
    /// The result of a storage attempt is accepted regardless of its token.
    TokenNotCompared,
    /// A host takes over a job while another may still be working on it.
    TakeoverBeforeEvidence,
    /// Volumes that a fenced host may still write are reused.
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
    /// An address is released when its NIC leaves the definition, although the running guest still has it.
    AddressReleasedUnderGuest,
    /// The target of a migration gets the filter of a NIC only at the commit, after it has created the tap.
    IncomingTapWithoutFilter,
    /// The target of a migration passes on frames for a guest that it has run before.
    TargetForwardsFrames,
    /// The target of a migration loads the security groups of a NIC only at the commit.
    IncomingTapWithoutPolicy,
}

impl Mutant {
    /// Those that the simulation of storage has to catch.
    pub const STORAGE_MUTANTS: [Mutant; 3] =
        [Mutant::TokenNotCompared, Mutant::TakeoverBeforeEvidence, Mutant::FencedVolumesReused];

    /// Those that the simulation of networks has to catch.
    pub const NETWORK_MUTANTS: [Mutant; 4] = [
        Mutant::AddressReleasedUnderGuest,
        Mutant::IncomingTapWithoutFilter,
        Mutant::TargetForwardsFrames,
        Mutant::IncomingTapWithoutPolicy,
    ];

    /// Those that the failover scenarios of the simulation have to catch.
    pub const FAILOVER_MUTANTS: [Mutant; 5] = [
        Mutant::UnverifiedDeviceTrusted,
        Mutant::DuplicateDeviceAccepted,
        Mutant::WitnessSchedulable,
        Mutant::WitnessManagesStorage,
        Mutant::VoteKeptInMaintenance,
    ];

    /// Those that the simulation of a whole site has to catch.
    pub const ALL: [Mutant; 18] = [
        Mutant::VoteNotSynced,
        Mutant::AppendNotSynced,
        Mutant::AcknowledgeBeforeQuorum,
        Mutant::RejectBeforeApply,
        Mutant::DeciderWithoutBarrier,
        Mutant::SegmentDroppedAtInstall,
        Mutant::EpochStartedTwice,
        Mutant::StartWithoutGrant,
        Mutant::GrantByAge,
        Mutant::GrantWhileFencing,
        Mutant::LeaseFromReceive,
        Mutant::HostIdReused,
        Mutant::CapacityIgnoresPending,
        Mutant::StaleReportAccepted,
        Mutant::RunBeforeCommit,
        Mutant::ResumeWithoutAbort,
        Mutant::FencedWithinLease,
        Mutant::DeviceTrustedWithinLease,
    ];
}

/// A deliberate fault between features, which the whole-site model has to catch (ADR 65).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SiteMutant {
    /// A preview releases the addresses and port forwards of the NICs that its snapshot lacks.
    PreviewReleasesAddresses,
    /// The layers of a moved disk lose their backing volumes.
    MoveDropsBackingVolume,
    /// A copy has the SMBIOS serial number of its source.
    CopyKeepsSerial,
    /// A copy has the TPM keys of its source.
    CopyKeepsTpm,
    /// A deleted VM stays in its affinity groups.
    DeletedVmStaysInGroup,
    /// A merge repeats its step when no layer is left.
    MergeNeverEnds,
    /// The cleanup skips the volumes that have to be wiped.
    WipedVolumesNotSwept,
    /// Loading a snapshot of the state does not rebuild the index of permits.
    PermitIndexNotRestored,
    /// Stopping a VM needs no role.
    AnyUserStopsVm,
    /// The rejection of a used address names the VM of another tenant.
    AddressConflictNamesVm,
    /// A NIC is assigned an address that other NICs share as a further address.
    FurtherAddressAssigned,
    /// A router connects the networks of different owners.
    RouterSpansProjects,
    /// Two networks of one project can overlap.
    OverlapWithinProject,
    /// The rollback of an import begins while the guest runs.
    ImportSkipsStopCheck,
}

impl SiteMutant {
    #[cfg(feature = "mutants")]
    pub(crate) fn is_on(self) -> bool {
        switch::ON_SITE.get() == Some(self)
    }

    #[cfg(not(feature = "mutants"))]
    pub(crate) const fn is_on(self) -> bool {
        false
    }
}

/// For this thread.
#[cfg(feature = "mutants")]
pub fn switch_on_site_mutant(mutant: Option<SiteMutant>) {
    switch::ON_SITE.set(mutant);
}

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;

    use super::{Mutant, SiteMutant};

    thread_local! {
        static ON: Cell<Option<Mutant>> = const { Cell::new(None) };
        pub(super) static ON_SITE: Cell<Option<SiteMutant>> = const { Cell::new(None) };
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
