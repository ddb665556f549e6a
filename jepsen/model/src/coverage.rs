//! What the scripts have reached, so that a generator cannot stop working unnoticed.

use std::collections::BTreeMap;

use statemachine::{Event, Rejection};

use crate::checks::round_trips;
use crate::kinds;

/// No script has to write these events, which are left to the tests of their rules.
const OPTIONAL_EVENTS: &[&str] = &[
    // Sign-ins through the API, with a second factor or a directory.
    "DirectoryEntryChanged",
    "GroupMadeCaseSensitive",
    "RequestFailed",
    "SignInFailed",
    "TotpCodeAccepted",
    "TotpCodeRejected",
    "RecoveryCodeUsed",
    "RecoveryCodesReplaced",
    // Reports that the simulated hosts do not send.
    "ApiAddressReleased",
    "RepositoryReadabilityChanged",
    "HostRegistrationGranted",
    "HostRegistrationReported",
    "HostEvicted",
    "ImageVersionDefined",
    // The scripts reach these too rarely for a quick test.
    "AttemptFenced",
    "CustomRoleRevoked",
    "JobProgressed",
    "ObjectBackupFailed",
    "StaleWriteRefused",
    "FailoverPointRecorded",
    "HostPowerSavingEnded",
];

#[derive(Default, Clone)]
pub(crate) struct CommandCounts {
    /// Counts only commands that wrote a batch.
    pub accepted: u64,
    pub rejected: u64,
    pub last_rejection: Option<Rejection>,
}

#[derive(Default)]
pub(crate) struct Coverage {
    /// By kind of command or round trip.
    pub commands: BTreeMap<String, CommandCounts>,
    pub events: BTreeMap<&'static str, u64>,
}

impl Coverage {
    fn counts(&self, kind: &str) -> CommandCounts {
        self.commands.get(kind).cloned().unwrap_or_default()
    }

    /// One line for each kind of command, round trip or event that is missing.
    pub(crate) fn gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        for kind in kinds::all().iter().map(String::as_str).chain(round_trips::ALL.map(|(name, _)| name)) {
            match self.counts(kind) {
                CommandCounts { accepted: 1.., .. } => {}
                CommandCounts { last_rejection: Some(rejection), .. } => {
                    gaps.push(format!("never accepted: {kind}: {rejection}"))
                }
                _ => gaps.push(format!("never generated, or never with an effect: {kind}")),
            }
        }
        let required = Event::KINDS.iter().map(|(_, name)| name).filter(|name| !OPTIONAL_EVENTS.contains(name));
        let unwritten = required.filter(|name| !self.events.contains_key(*name));
        gaps.extend(unwritten.map(|name| format!("never written: {name}")));
        gaps
    }

    pub(crate) fn summary(&self) -> String {
        let counts: Vec<_> = kinds::all().iter().map(|kind| self.counts(kind)).collect();
        format!(
            "{} of {} kinds of commands accepted, {} of {} kinds of events written; {} commands accepted, {} rejected, \
             {} round trips",
            counts.iter().filter(|it| it.accepted > 0).count(),
            counts.len(),
            self.events.len(),
            Event::KINDS.len(),
            counts.iter().map(|it| it.accepted).sum::<u64>(),
            counts.iter().map(|it| it.rejected).sum::<u64>(),
            round_trips::ALL.iter().map(|(name, _)| self.counts(name).accepted).sum::<u64>(),
        )
    }
}
