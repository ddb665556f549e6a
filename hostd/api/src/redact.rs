//! Removes secrets from state entries and events before they leave the API.
//!
//! Both matches list every variant, without a wildcard, so that a new entry or event does not compile until its author has decided whether it
//! holds a secret.
#![deny(clippy::wildcard_enum_match_arm)]

use std::sync::Arc;

use statemachine::Event;
use statemachine::backup::Replica;
use statemachine::state::{FenceDevice, GuestDocument, GuestSecret, Sealed, StateEntry, SuspensionPhase, VmSpec};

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
        StateEntry::DomainKey(_, key) => clear(&mut key.secret),
        StateEntry::Lun(_, lun) => clear(&mut lun.secret),
        StateEntry::ImageSource(_, source) => clear_urls(&mut source.settings),
        StateEntry::Repository(_, it) => clear(it.secret_access_key.iter_mut().chain([&mut it.key])),
        // It describes the source, so only a site admin reads it.
        StateEntry::VmImport(_, record) => record.progress.clear(),
        StateEntry::SiteCertificate(_, certificate) => clear([&mut certificate.key]),
        StateEntry::Totp(_, totp) => clear(totp.recovery_codes.iter_mut().chain([&mut totp.secret])),
        StateEntry::Vm(_, vm) => vm.granted_spec.iter_mut().chain([&mut vm.spec]).for_each(mask_spec),
        StateEntry::Suspension(_, suspension) => match &mut suspension.phase {
            SuspensionPhase::Saving { .. } => {}
            SuspensionPhase::Suspended(saved) | SuspensionPhase::Resuming { saved, .. } => mask_spec(&mut saved.spec),
        },
        StateEntry::Snapshot(_, snapshot) => mask_spec(&mut snapshot.spec),
        StateEntry::Template(_, template) => mask_spec(&mut template.spec),
        StateEntry::Replica(_, replica) => mask_replica(replica),
        // No secrets.
        StateEntry::Site(..)
        | StateEntry::DataCenter(..)
        | StateEntry::Cluster(..)
        | StateEntry::Host(..)
        | StateEntry::RemovedHost(..)
        | StateEntry::VmName(..)
        | StateEntry::Guest(..)
        | StateEntry::Migration(..)
        | StateEntry::Pause(..)
        | StateEntry::DiskFault(..)
        | StateEntry::Plugs(..)
        | StateEntry::MemoryTarget(..)
        | StateEntry::Processor(..)
        | StateEntry::MigrationPolicy(..)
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
        | StateEntry::HostTopology(..)
        | StateEntry::Pinning(..)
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
        | StateEntry::HostNetworkOptions(..)
        | StateEntry::NetworkRole(..)
        | StateEntry::PortForward(..)
        | StateEntry::FloatingRange(..)
        | StateEntry::FloatingIp(..)
        | StateEntry::FloatingAttachment(..)
        | StateEntry::ApiAddress(..)
        | StateEntry::ClusterSettings(..)
        | StateEntry::Quota(..)
        | StateEntry::MemoryPolicy(..)
        | StateEntry::PowerSavingSettings(..)
        | StateEntry::PowerSavingHost(..)
        | StateEntry::ExplicitGuarantees(..)
        | StateEntry::Annotations(..)
        | StateEntry::ExternalEventId(..)
        | StateEntry::Project(..)
        | StateEntry::Owner(..)
        | StateEntry::ProjectObject(..)
        | StateEntry::RequiredGroup(..)
        | StateEntry::DiskCluster(..)
        | StateEntry::VmMetadata(..)
        | StateEntry::VmTimes(..)
        | StateEntry::PathBindings(..)
        | StateEntry::Reboot(..)
        | StateEntry::ShutdownOptions(..)
        | StateEntry::FailedShutdown(..)
        | StateEntry::InstanceType(..)
        | StateEntry::HostCapabilities(..)
        | StateEntry::PathFailures(..)
        | StateEntry::HostAddresses(..)
        | StateEntry::DhcpOptions(..)
        | StateEntry::OverlayOptions(..)
        | StateEntry::ProfileOptions(..)
        | StateEntry::FurtherAddresses(..)
        | StateEntry::HostDevices(..)
        | StateEntry::VfCount(..)
        | StateEntry::DeviceMapping(..)
        | StateEntry::VfProfiles(..)
        | StateEntry::DeviceBookings(..)
        | StateEntry::CustomRole(..)
        | StateEntry::CustomGrant(..)
        | StateEntry::JobOwner(..)
        | StateEntry::TpmReset(..)
        | StateEntry::PoolTpmReset(..)
        | StateEntry::Session(..)
        | StateEntry::TokenUser(..)
        | StateEntry::TokenCreator(..)
        | StateEntry::TokenIssuers(..)
        | StateEntry::DirectoryEntry(..)
        | StateEntry::DirectoryFilters(..)
        | StateEntry::ExactGroup(..)
        | StateEntry::Role(..)
        | StateEntry::DomainFacts(..)
        | StateEntry::DomainTrouble(..)
        | StateEntry::DomainReservations(..)
        | StateEntry::Registration(..)
        | StateEntry::EncryptingDomain(..)
        | StateEntry::EncryptedDisk(..)
        | StateEntry::SealingKeyHolder(..)
        | StateEntry::ConfirmedDomainKey(..)
        | StateEntry::Disk(..)
        | StateEntry::DiskName(..)
        | StateEntry::ImageVersion(..)
        | StateEntry::Volume(..)
        | StateEntry::SnapshotSchedule(..)
        | StateEntry::Pool(..)
        | StateEntry::PoolMember(..)
        | StateEntry::Job(..)
        | StateEntry::Attempt(..)
        | StateEntry::SiteBackup(..)
        | StateEntry::RestoredSite(..)
        | StateEntry::LostTemplateDomain(..)
        | StateEntry::RecreatedDisk(..)
        | StateEntry::DiskOverwrite(..)
        | StateEntry::FailoverSetting(..)
        | StateEntry::FailoverConfirmation(..)
        | StateEntry::ClaimCheck(..)
        | StateEntry::RepositoryHealth(..)
        | StateEntry::RepositorySettings(..)
        | StateEntry::CopyStatus(..)
        | StateEntry::UnplannedFailover(..)
        | StateEntry::UnreadableRepository(..)
        | StateEntry::ExtendedRules(..)
        | StateEntry::AddressSet(..)
        | StateEntry::BackupTaskOption(..)
        | StateEntry::ObjectProtection(..)
        | StateEntry::BackupGroup(..)
        | StateEntry::GroupSchedule(..)
        | StateEntry::BackupSchedule(..)
        | StateEntry::BackupTask(..)
        | StateEntry::EndedBackupTask(..)
        | StateEntry::Protection(..)
        | StateEntry::BackupVolume(..)
        | StateEntry::Drill(..)
        | StateEntry::LastDrill(..)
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
        Event::DomainKeyDefined(e) => clear(&mut e.definition.secret),
        Event::LunDefined(e) => clear(&mut e.definition.secret),
        Event::ImageSourceDefined(e) => clear_urls(&mut e.settings),
        Event::RepositoryDefined(e) => clear(e.definition.secret_access_key.iter_mut().chain([&mut e.definition.key])),
        Event::SiteCertificateChanged(e) => clear([&mut e.certificate.key]),
        Event::TotpEnabled(e) => clear(e.recovery_codes.iter_mut().chain([&mut e.secret])),
        Event::VmImportChanged(e) => e.record.progress.clear(),
        Event::VmImportProgressed(e) => e.progress.clear(),
        Event::RecoveryCodesReplaced(e) => clear(&mut e.recovery_codes),
        Event::VmDefined(e) => mask_spec(&mut e.spec),
        Event::VmSpecChanged(e) => mask_spec(&mut e.spec),
        Event::VmRunOnceInitialized(e) => {
            mask(GuestDocument::among(e.first_boot.as_deref_mut(), Some(&mut e.unattend)))
        }
        Event::SnapshotDefined(e) => mask_spec(&mut e.definition.spec),
        Event::TemplateDefined(e) => mask_spec(&mut e.definition.spec),
        Event::ReplicaChanged(e) => mask_replica(&mut e.replica),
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
        | Event::FailoverProfileChanged(_)
        | Event::HostFailoverConfirmed(_)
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
        | Event::ClusterPowerSavingChanged(_)
        | Event::HostPowerSavingBegan(_)
        | Event::HostWentOffline(_)
        | Event::HostWakeRequested(_)
        | Event::HostPowerSavingFailed(_)
        | Event::HostPowerSavingEnded(_)
        | Event::HostPowerAnswered(_)
        | Event::VmRenamed(_)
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
        | Event::VmDesiredSize(_)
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
        | Event::HostTopologyReported(_)
        | Event::VmPinned(_)
        | Event::HostCapabilitiesReported(_)
        | Event::HostDevicesReported(_)
        | Event::HostVfCountChanged(_)
        | Event::DeviceMappingDefined(_)
        | Event::DeviceMappingRemoved(_)
        | Event::LunRemoved(_)
        | Event::ImageSourceRemoved(_)
        | Event::ImageRefreshRequested(_)
        | Event::ImageRefreshStarted(_)
        | Event::ImageRefreshEnded(_)
        | Event::ImageVersionDefined(_)
        | Event::VfProfileDefined(_)
        | Event::VmHostDevicesBooked(_)
        | Event::LeaderChanged(_)
        | Event::UserRemoved(_)
        | Event::TokenAssigned(_)
        | Event::TokenCreatorRecorded(_)
        | Event::TokenIssuerRecorded(_)
        | Event::DirectoryEntryChanged(_)
        | Event::DirectoryFiltersChanged(_)
        | Event::GroupMadeCaseSensitive(_)
        | Event::UserAccessRevoked(_)
        | Event::SiteCertificateRemoved(_)
        | Event::TotpDisabled(_)
        | Event::TotpCodeAccepted(_)
        | Event::TotpCodeRejected(_)
        | Event::RecoveryCodeUsed(_)
        | Event::RequestFailed(_)
        | Event::SignInFailed(_)
        | Event::GuestAccessRequested(_)
        | Event::ExternalEventRecorded(_)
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
        | Event::NetworkPathsReported(_)
        | Event::HostAddressesReported(_)
        | Event::DhcpOptionsChanged(_)
        | Event::OverlayOptionsChanged(_)
        | Event::ProfileOptionsChanged(_)
        | Event::FurtherAddressesChanged(_)
        | Event::NicNetworkChanged(_)
        | Event::PhysicalNetworkDefined(_)
        | Event::VmLinkChanged(_)
        | Event::MacPoolChanged(_)
        | Event::MacAssigned(_)
        | Event::SecurityGroupDefined(_)
        | Event::SecurityGroupRemoved(_)
        | Event::ExtendedRulesDefined(_)
        | Event::AddressSetDefined(_)
        | Event::AddressSetRemoved(_)
        | Event::NicPolicyChanged(_)
        | Event::NicCaptureStarted(_)
        | Event::HostNetworkChangeRequested(_)
        | Event::HostNetworkChangeAdvanced(_)
        | Event::HostNetworkChangeEnded(_)
        | Event::HostNetworkReported(_)
        | Event::HostNetworkOptionsRequested(_)
        | Event::HostNetworkOptionsReported(_)
        | Event::NetworkRoleChanged(_)
        | Event::MigrationNetworkBypassed(_)
        | Event::PortForwardCreated(_)
        | Event::PortForwardRemoved(_)
        | Event::FloatingRangeChanged(_)
        | Event::FloatingIpCreated(_)
        | Event::FloatingIpAttached(_)
        | Event::FloatingIpDetached(_)
        | Event::FloatingIpRemoved(_)
        | Event::ApiAddressChanged(_)
        | Event::ApiAddressAssigned(_)
        | Event::ApiAddressReleased(_)
        | Event::ApiAddressActivated(_)
        | Event::ApiAddressFailed(_)
        | Event::ClusterChanged(_)
        | Event::ClusterRemoved(_)
        | Event::QuotaChanged(_)
        | Event::ClusterMemoryPolicyChanged(_)
        | Event::HostClusterChanged(_)
        | Event::VmClusterChanged(_)
        | Event::VmMetadataChanged(_)
        | Event::VmRebootRequested(_)
        | Event::VmShutdownConfigured(_)
        | Event::VmShutdownTimedOut(_)
        | Event::VmPathsRecorded(_)
        | Event::VmPathsRebound(_)
        | Event::AnnotationsChanged(_)
        | Event::ProjectDefined(_)
        | Event::ProjectRemoved(_)
        | Event::OwnerChanged(_)
        | Event::RequiredGroupChanged(_)
        | Event::DiskClusterAssigned(_)
        | Event::DataCenterChanged(_)
        | Event::DataCenterRemoved(_)
        | Event::InstanceTypeDefined(_)
        | Event::InstanceTypeRemoved(_)
        | Event::CustomRoleDefined(_)
        | Event::CustomRoleRemoved(_)
        | Event::CustomRoleGranted(_)
        | Event::CustomRoleRevoked(_)
        | Event::JobOwnerRecorded(_)
        | Event::TpmResetOrdered(_)
        | Event::PoolTpmPolicyChanged(_)
        | Event::DomainRemoved(_)
        | Event::DomainObserved(_)
        | Event::DomainSpaceReported(_)
        | Event::DomainKeeperChanged(_)
        | Event::StaleWriteRefused(_)
        | Event::DomainReservationsChanged(_)
        | Event::HostRegistrationGranted(_)
        | Event::HostRegistrationReported(_)
        | Event::HostEvicted(_)
        | Event::DiskDefined(_)
        | Event::DomainEncryptionChanged(_)
        | Event::DiskEncryptionOrdered(_)
        | Event::DomainKeyConfirmed(_)
        | Event::HostSealingKeysStored(_)
        | Event::DiskRemoved(_)
        | Event::DiskRecreated(_)
        | Event::DiskOverwriteBegan(_)
        | Event::VolumeDefined(_)
        | Event::VolumeRemoved(_)
        | Event::SnapshotRemoved(_)
        | Event::SnapshotRestored(_)
        | Event::SnapshotScheduleChanged(_)
        | Event::TemplateDomainLost(_)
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
        | Event::SiteBackupChanged(_)
        | Event::SiteRestored(_)
        | Event::SiteResumed(_)
        | Event::ReplicaRemoved(_)
        | Event::ClaimsChecked(_)
        | Event::VmFailedOver(_)
        | Event::VmImportRemoved(_)
        | Event::SiteImportRunRequested(_)
        | Event::RepositoryRemoved(_)
        | Event::BackupScheduleDefined(_)
        | Event::BackupScheduleRemoved(_)
        | Event::BackupTaskOrdered(_)
        | Event::BackupTaskAdvanced(_)
        | Event::BackupCompleted(_)
        | Event::BackupFailed(_)
        | Event::RepositoryMaintained(_)
        | Event::BackupDeleted(_)
        | Event::RepositoryConfigured(_)
        | Event::BackupTaskOptionSet(_)
        | Event::BackupAnnotated(_)
        | Event::BackupsCopied(_)
        | Event::FailoverPointRecorded(_)
        | Event::RepositoryReadabilityChanged(_)
        | Event::ObjectBackupOrdered(_)
        | Event::ObjectBackupCompleted(_)
        | Event::ObjectBackupFailed(_)
        | Event::BackupGroupOrdered(_)
        | Event::BackupGroupAdvanced(_)
        | Event::BackupGroupHeld(_)
        | Event::BackupScheduleGroupingChanged(_)
        | Event::BackupVolumeDefined(_)
        | Event::DrillOrdered(_)
        | Event::DrillStarted(_)
        | Event::DrillPassed(_)
        | Event::DrillFailed(_)
        | Event::DrillDismissed(_)
        | Event::AttemptEnded(_) => {}
    }
    event
}

/// Masks the user data and the unattend file, whether they are plain text from an earlier release or sealed.
pub(crate) fn mask_spec(spec: &mut Arc<VmSpec>) {
    if spec.documents().next().is_some() {
        mask(Arc::make_mut(spec).documents_mut());
    }
}

fn mask_replica(replica: &mut Replica) {
    replica.update.iter_mut().flat_map(|update| &mut update.spec).for_each(mask_spec);
}

fn mask(documents: Vec<(GuestDocument, &mut String)>) {
    documents.into_iter().for_each(|(_, text)| GuestSecret::MASK.clone_into(text));
}

fn clear_urls(settings: &mut statemachine::storage::ImageSourceSettings) {
    clear(settings.checksum_url.iter_mut().chain([&mut settings.url]).map(|url| &mut url.sealed));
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
