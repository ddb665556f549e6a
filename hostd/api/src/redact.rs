//! Removes secrets from state entries and events before they leave the API.
//!
//! Both matches list every variant, without a wildcard, so that a new entry or event does not compile until its author has decided whether it
//! holds a secret.
#![deny(clippy::wildcard_enum_match_arm)]

use std::sync::Arc;

use statemachine::Event;
use statemachine::state::{FenceDevice, Sealed, StateEntry};

use crate::host::clear_fence_device;

/// `None` for an entry that clients must not receive at all.
pub(crate) fn entry(mut entry: StateEntry) -> Option<StateEntry> {
    match &mut entry {
        // Results of idempotent requests, which only hosts use.
        StateEntry::Remembered(..) => return None,
        StateEntry::Token(_, token) => token.secret_hash = [0; 32],
        StateEntry::Webhook(_, webhook) => clear([&mut webhook.secret]),
        StateEntry::FenceDevices(_, devices) => clear_fence_devices(devices),
        StateEntry::User(_, user) => clear(&mut user.password),
        StateEntry::Directory(_, directory) => clear(&mut Arc::make_mut(directory).secret),
        StateEntry::Domain(_, domain) => clear(&mut domain.secret),
        // No secrets.
        StateEntry::Site(..)
        | StateEntry::DataCenter(..)
        | StateEntry::Cluster(..)
        | StateEntry::Host(..)
        | StateEntry::RemovedHost(..)
        | StateEntry::Vm(..)
        | StateEntry::VmName(..)
        | StateEntry::Guest(..)
        | StateEntry::Migration(..)
        | StateEntry::Pause(..)
        | StateEntry::DiskFault(..)
        | StateEntry::Plugs(..)
        | StateEntry::MemoryTarget(..)
        | StateEntry::Processor(..)
        | StateEntry::MigrationPolicy(..)
        | StateEntry::Suspension(..)
        | StateEntry::Shutdown(..)
        | StateEntry::Setback(..)
        | StateEntry::Loss(..)
        | StateEntry::Disarmed(..)
        | StateEntry::FenceDeviceChecks(..)
        | StateEntry::FailingFenceDevices(..)
        | StateEntry::StoppedService(..)
        | StateEntry::SuspendedWatchdog(..)
        | StateEntry::PowerOrder(..)
        | StateEntry::AffinityGroup(..)
        | StateEntry::VmScheduling(..)
        | StateEntry::HostLabels(..)
        | StateEntry::ClusterOptions(..)
        | StateEntry::BusyHost(..)
        | StateEntry::Evacuee(..)
        | StateEntry::Upgrade(..)
        | StateEntry::Fencings(..)
        | StateEntry::Machine(..)
        | StateEntry::Leader(..)
        | StateEntry::WebhookCursor(..)
        | StateEntry::Begun(..)
        | StateEntry::History(..)
        | StateEntry::VmGeneration(..)
        | StateEntry::RunOnce(..)
        | StateEntry::Network(..)
        | StateEntry::LastVni(..)
        | StateEntry::Address(..)
        | StateEntry::VmAddresses(..)
        | StateEntry::AddressCursor(..)
        | StateEntry::HostOverlay(..)
        | StateEntry::FormerGateways(..)
        | StateEntry::PhysicalNetwork(..)
        | StateEntry::MacPool(..)
        | StateEntry::SecurityGroup(..)
        | StateEntry::HostNetwork(..)
        | StateEntry::NetworkRole(..)
        | StateEntry::Session(..)
        | StateEntry::TokenUser(..)
        | StateEntry::TokenCreator(..)
        | StateEntry::DirectoryEntry(..)
        | StateEntry::DirectoryFilters(..)
        | StateEntry::ExactGroup(..)
        | StateEntry::Role(..)
        | StateEntry::DomainFacts(..)
        | StateEntry::DomainTrouble(..)
        | StateEntry::Disk(..)
        | StateEntry::DiskName(..)
        | StateEntry::Volume(..)
        | StateEntry::Snapshot(..)
        | StateEntry::SnapshotSchedule(..)
        | StateEntry::Template(..)
        | StateEntry::Pool(..)
        | StateEntry::PoolMember(..)
        | StateEntry::Job(..)
        | StateEntry::Attempt(..)
        | StateEntry::EndedJob(..) => {}
    }
    Some(entry)
}

pub(crate) fn event(mut event: Event) -> Event {
    match &mut event {
        Event::TokenCreated(e) => e.secret_hash = [0; 32],
        Event::SignedIn(e) => e.secret_hash = [0; 32],
        Event::WebhookDefined(e) => clear([&mut e.webhook.secret]),
        Event::FenceDevicesChanged(e) => clear_fence_devices(&mut e.devices),
        Event::UserDefined(e) => clear(&mut e.definition.password),
        Event::DirectoryDefined(e) => clear(&mut Arc::make_mut(&mut e.directory).secret),
        Event::DomainDefined(e) => clear(&mut e.definition.secret),
        // No secrets.
        Event::SiteInitialised(_)
        | Event::DataCenterCreated(_)
        | Event::ClusterCreated(_)
        | Event::EventsTrimmed(_)
        | Event::FeatureLevelActivated(_)
        | Event::VoterCountChanged(_)
        | Event::SiteRecovered(_)
        | Event::ClusterMigrationPolicyChanged(_)
        | Event::FenceDeviceChecked(_)
        | Event::FenceDeviceHealthChanged(_)
        | Event::HostServiceChanged(_)
        | Event::HostWatchdogChanged(_)
        | Event::FencingSwitched(_)
        | Event::TokenRevoked(_)
        | Event::TokenUsed(_)
        | Event::HostJoined(_)
        | Event::CertificateIssued(_)
        | Event::HostReported(_)
        | Event::HostRebooted(_)
        | Event::HostSuspected(_)
        | Event::HostUnreachable(_)
        | Event::HostRecovered(_)
        | Event::HostMaintenanceRequested(_)
        | Event::HostActivated(_)
        | Event::HostRemoved(_)
        | Event::HostSpmPriorityChanged(_)
        | Event::HostFailureDomainChanged(_)
        | Event::HostProcessorReported(_)
        | Event::HostRenamed(_)
        | Event::HostAddressChanged(_)
        | Event::HostShutdownBegan(_)
        | Event::HostFenced(_)
        | Event::HostPowerOrdered(_)
        | Event::HostPowerAnswered(_)
        | Event::VmDefined(_)
        | Event::VmRenamed(_)
        | Event::VmSpecChanged(_)
        | Event::VmRunStrategyChanged(_)
        | Event::VmGenerationChanged(_)
        | Event::VmRunOnceChanged(_)
        | Event::VmDeleted(_)
        | Event::VmDesiredChanged(_)
        | Event::VmDesiredReset(_)
        | Event::VmPlaced(_)
        | Event::VmPermitGranted(_)
        | Event::VmPermitChanged(_)
        | Event::VmPermitReleased(_)
        | Event::VmObservedStatus(_)
        | Event::VmObservedExit(_)
        | Event::VmObservedGuest(_)
        | Event::VmDesiredPause(_)
        | Event::MigrationStarted(_)
        | Event::MigrationProgressed(_)
        | Event::MigrationCommitted(_)
        | Event::MigrationAborted(_)
        | Event::VmObservedDiskFault(_)
        | Event::SpmGranted(_)
        | Event::SpmReleased(_)
        | Event::VmDesiredDevices(_)
        | Event::VmObservedDevice(_)
        | Event::VmDesiredMemory(_)
        | Event::AffinityGroupDefined(_)
        | Event::AffinityGroupRemoved(_)
        | Event::VmSchedulingChanged(_)
        | Event::HostLabelsChanged(_)
        | Event::ClusterSchedulingChanged(_)
        | Event::HostLoadReported(_)
        | Event::HostGuestsCalledBack(_)
        | Event::VmObservedUnwell(_)
        | Event::SiteUpgradeOrdered(_)
        | Event::HostUpgradeBegan(_)
        | Event::HostUpgradeEnded(_)
        | Event::HostMachineReported(_)
        | Event::LeaderChanged(_)
        | Event::UserRemoved(_)
        | Event::TokenAssigned(_)
        | Event::TokenCreatorRecorded(_)
        | Event::DirectoryEntryChanged(_)
        | Event::DirectoryFiltersChanged(_)
        | Event::GroupMadeCaseSensitive(_)
        | Event::UserAccessRevoked(_)
        | Event::RequestFailed(_)
        | Event::SignInFailed(_)
        | Event::AuditRecordsDropped(_)
        | Event::RoleGranted(_)
        | Event::RoleRevoked(_)
        | Event::DirectoryRemoved(_)
        | Event::WebhookRemoved(_)
        | Event::WebhookDelivered(_)
        | Event::SuspensionStarted(_)
        | Event::SuspensionCompleted(_)
        | Event::SuspensionAborted(_)
        | Event::SuspensionDiscarded(_)
        | Event::NetworkDefined(_)
        | Event::NetworkRemoved(_)
        | Event::AddressAssigned(_)
        | Event::AddressReleased(_)
        | Event::HostOverlayChanged(_)
        | Event::HostFirewallRestored(_)
        | Event::PhysicalNetworkDefined(_)
        | Event::VmLinkChanged(_)
        | Event::MacPoolChanged(_)
        | Event::MacAssigned(_)
        | Event::SecurityGroupDefined(_)
        | Event::SecurityGroupRemoved(_)
        | Event::NicPolicyChanged(_)
        | Event::NicCaptureStarted(_)
        | Event::HostNetworkChangeRequested(_)
        | Event::HostNetworkChangeAdvanced(_)
        | Event::HostNetworkChangeEnded(_)
        | Event::HostNetworkReported(_)
        | Event::NetworkRoleChanged(_)
        | Event::MigrationNetworkBypassed(_)
        | Event::DomainRemoved(_)
        | Event::DomainObserved(_)
        | Event::DomainSpaceReported(_)
        | Event::DomainKeeperChanged(_)
        | Event::StaleWriteRefused(_)
        | Event::DiskDefined(_)
        | Event::DiskRemoved(_)
        | Event::VolumeDefined(_)
        | Event::VolumeRemoved(_)
        | Event::SnapshotDefined(_)
        | Event::SnapshotRemoved(_)
        | Event::SnapshotRestored(_)
        | Event::SnapshotScheduleChanged(_)
        | Event::TemplateDefined(_)
        | Event::TemplateRemoved(_)
        | Event::PoolDefined(_)
        | Event::PoolRemoved(_)
        | Event::PoolMemberChanged(_)
        | Event::JobOrdered(_)
        | Event::JobProgressed(_)
        | Event::JobAdvanced(_)
        | Event::JobEnded(_)
        | Event::AttemptBegan(_)
        | Event::AttemptFenced(_)
        | Event::AttemptEnded(_) => {}
    }
    event
}

fn clear_fence_devices(devices: &mut [FenceDevice]) {
    devices.iter_mut().for_each(clear_fence_device);
}

fn clear<'a>(secrets: impl IntoIterator<Item = &'a mut Sealed>) {
    secrets.into_iter().for_each(|secret| secret.0.clear());
}

#[cfg(test)]
#[path = "redact_tests.rs"]
mod tests;
