//! Applies events to the state. Total and without validation: an event about a missing entity changes nothing, and
//! nothing here can fail.
//!
//! [`evolve`] handles simple events inline, and delegates the others to the module of their family.

mod affinity;
mod backup;
mod devices;
mod drill;
mod host;
mod host_device;
mod host_network;
mod image_source;
mod inbound;
mod inventory;
mod migration;
mod network;
mod path_binding;
mod power_saving;
mod project;
mod site;
mod storage;
mod suspension;
mod totp;
pub(crate) mod usage;
mod users;
mod vm;

use crate::event::Event;
use crate::ids::Seq;
use crate::network::ApiPhase;
use crate::state::{EntryOwner, Liveness, Pause, SpmPermit, State, TokenStatus, UpgradeStep, VmScheduling};
use crate::storage::reservation::Registration;

/// The position of an event in the log.
#[derive(Debug, Clone, Copy)]
pub struct BatchPosition {
    pub seq: Seq,
    pub at_ms: u64,
}

pub fn evolve(state: &mut State, event: &Event, at: BatchPosition) {
    match event {
        Event::SiteInitialised(e) => site::initialised(state, e),
        Event::FeatureLevelActivated(e) => {
            site::update(state, |site| site.feature_level = e.level);
            usage::recompute(state);
            host::record_lost_hosts(state, at);
            inventory::assign_all_disks_to_clusters(state);
        }
        Event::VoterCountChanged(e) => site::update(state, |site| site.voters = e.voters),
        Event::SiteRecovered(e) => site::recovered(state, e, at),
        Event::FencingSwitched(e) => site::fencing_switched(state, e, at),
        Event::HostWatchdogChanged(e) => site::watchdog_changed(state, e),
        Event::FailoverProfileChanged(e) => site::failover_profile_changed(state, e, at),
        Event::HostFailoverConfirmed(e) => site::failover_confirmed(state, e),
        Event::EventsTrimmed(e) => site::update(state, |site| site.trimmed_upto = e.upto),
        Event::DataCenterCreated(e) => site::data_center_created(state, e),
        Event::ClusterCreated(e) => site::cluster_created(state, e),
        Event::ClusterSchedulingChanged(e) => site::cluster_scheduling_changed(state, e),
        Event::ClusterMigrationPolicyChanged(e) => state.migration_policies.insert(e.cluster, e.policy),
        Event::TokenCreated(e) => site::token_created(state, e, at),
        Event::TokenRevoked(e) => state.tokens.update(&e.token, |token| token.status = TokenStatus::Revoked),
        Event::SignedIn(e) => site::signed_in(state, e, at),
        Event::TokenUsed(e) => state.tokens.update(&e.token, |token| token.status = TokenStatus::UsedBy(e.host)),
        Event::SpmGranted(e) => state.data_centers.update(&e.data_center, |data_center| {
            data_center.spm = Some(SpmPermit { host: e.host, fencing_token: at.seq });
        }),
        Event::SpmReleased(e) => state.data_centers.update(&e.data_center, |data_center| data_center.spm = None),

        Event::UserDefined(e) => state.users.insert(e.user.clone(), e.definition.clone()),
        Event::UserRemoved(e) => users::user_removed(state, e),
        Event::TotpEnabled(e) => totp::enabled(state, e),
        Event::TotpDisabled(e) => drop(state.totp.remove(&e.user)),
        Event::TotpCodeAccepted(e) => totp::code_accepted(state, e),
        Event::TotpCodeRejected(e) => totp::code_rejected(state, e),
        Event::RecoveryCodeUsed(e) => totp::recovery_code_used(state, e),
        Event::RecoveryCodesReplaced(e) => totp::recovery_codes_replaced(state, e),
        Event::SiteCertificateChanged(e) => state.site_certificates.insert(e.site, e.certificate.clone()),
        Event::SiteCertificateRemoved(e) => drop(state.site_certificates.remove(&e.site)),
        Event::TokenCreatorRecorded(e) => state.token_creators.insert(e.token, e.user.clone()),
        Event::TokenIssuerRecorded(e) => users::token_issuer_recorded(state, e),
        Event::DirectoryEntryChanged(e) => state.directory_entries.insert(e.user.clone(), e.entry.clone()),
        // Audit records change no state.
        Event::UserAccessRevoked(_)
        | Event::RequestFailed(_)
        | Event::SignInFailed(_)
        | Event::GuestAccessRequested(_)
        | Event::AuditRecordsDropped(_) => {}
        Event::TokenAssigned(e) => state.token_users.insert(e.token, e.user.clone()),
        Event::RoleGranted(e) => state.roles.insert((e.principal.clone(), e.scope), e.role),
        Event::RoleRevoked(e) => drop(state.roles.remove(&(e.principal.clone(), e.scope))),
        Event::DirectoryFiltersChanged(e) => users::directory_filters_changed(state, e),
        Event::GroupMadeCaseSensitive(e) => state.exact_groups.insert(e.group.clone(), ()),
        Event::DirectoryDefined(e) => state.directories.insert(e.name.clone(), e.directory.clone()),
        Event::DirectoryRemoved(e) => users::directory_removed(state, e),

        Event::HostJoined(e) => host::joined(state, e),
        Event::CertificateIssued(e) => host::certificate_issued(state, e),
        Event::HostReported(e) => host::reported(state, e),
        Event::HostProcessorReported(e) => host::cpu_reported(state, e),
        Event::HostMachineReported(e) => host::machine_reported(state, e),
        Event::HostCapabilitiesReported(e) => state.host_capabilities.insert(e.host, e.capabilities.clone()),
        Event::VmPathsRecorded(e) => path_binding::recorded(state, e),
        Event::VmPathsRebound(e) => path_binding::rebound(state, e),
        Event::HostTopologyReported(e) => state.topologies.insert(e.host, e.topology.clone()),
        Event::LeaderChanged(e) => site::leader_changed(state, e),
        Event::WebhookDefined(e) => {
            if !state.webhook_cursors.contains(&e.name) {
                state.webhook_cursors.insert(e.name.clone(), at.seq);
            }
            state.webhooks.insert(e.name.clone(), e.webhook.clone());
        }
        Event::WebhookRemoved(e) => {
            state.webhooks.remove(&e.name);
            state.remove_owned_by(EntryOwner::Webhook(&e.name));
        }
        Event::WebhookDelivered(e) => state.webhook_cursors.insert(e.name.clone(), e.upto),
        Event::HostLoadReported(e) => host::load_reported(state, e, at),
        Event::HostRebooted(e) => host::rebooted(state, e),
        Event::HostSuspected(e) => host::set_liveness(state, e.host, Liveness::Suspected, at),
        Event::HostUnreachable(e) => host::set_liveness(state, e.host, Liveness::Unreachable, at),
        Event::HostRecovered(e) => host::set_liveness(state, e.host, Liveness::Alive, at),
        Event::HostMaintenanceRequested(e) => host::maintenance_requested(state, e),
        Event::HostActivated(e) => host::activated(state, e),
        Event::HostGuestsCalledBack(e) => migration::failback_requested(state, e),
        Event::HostRenamed(e) => state.hosts.update(&e.host, |host| host.name = e.name.clone()),
        Event::HostAddressChanged(e) => state.hosts.update(&e.host, |host| host.address = e.address.clone()),
        Event::HostFailureDomainChanged(e) => state.hosts.update(&e.host, |it| it.failure_domain = e.domain.clone()),
        Event::HostSpmPriorityChanged(e) => state.hosts.update(&e.host, |host| host.spm_priority = e.priority),
        Event::HostFenced(e) => host::fenced(state, e, at),
        Event::FenceDevicesChanged(e) => host::fence_devices_changed(state, e, at),
        Event::FenceDeviceChecked(e) => host::fence_device_checked(state, e, at),
        Event::FenceDeviceHealthChanged(e) => host::fence_device_health_changed(state, e),
        Event::HostServiceChanged(e) if e.is_stopped => state.stopped_services.insert(e.host, at.seq),
        Event::HostServiceChanged(e) => drop(state.stopped_services.remove(&e.host)),
        Event::HostPowerOrdered(e) => host::power_requested(state, e, at),
        Event::ClusterPowerSavingChanged(e) => state.power_saving_settings.insert(e.cluster, e.settings),
        Event::HostPowerSavingBegan(e) => power_saving::began(state, e, at),
        Event::HostWentOffline(e) => host::set_liveness(state, e.host, Liveness::Unreachable, at),
        Event::HostWakeRequested(e) => power_saving::wake_requested(state, e, at),
        Event::HostPowerSavingFailed(e) => power_saving::failed(state, e, at),
        Event::HostPowerSavingEnded(e) => drop(state.power_saving_hosts.remove(&e.host)),
        Event::HostPowerAnswered(e) => {
            state.power_orders.update(&e.host, |order| order.outcome = Some(e.outcome.clone()));
        }
        Event::HostLabelsChanged(e) if e.labels.is_empty() => drop(state.host_labels.remove(&e.host)),
        Event::HostLabelsChanged(e) => state.host_labels.insert(e.host, e.labels.clone()),
        Event::HostShutdownBegan(e) => state.host_shutdowns.insert(e.host, e.boot),
        Event::HostRemoved(e) => host::removed(state, e, at),
        Event::SiteUpgradeOrdered(e) => site::upgrade_requested(state, e),
        Event::HostUpgradeBegan(e) => state.upgrades.update(&e.host, |upgrade| {
            upgrade.step = UpgradeStep::InProgress { started_seq: at.seq, boot: e.boot };
        }),
        Event::HostUpgradeEnded(e) => state.upgrades.update(&e.host, |upgrade| {
            upgrade.step = e.failure.clone().map_or(UpgradeStep::Done, UpgradeStep::Failed);
        }),

        Event::VmDefined(e) => vm::defined(state, e, at),
        Event::VmRenamed(e) => vm::renamed(state, e),
        Event::VmSpecChanged(e) => vm::spec_changed(state, e),
        Event::VmRunOnceChanged(e) => vm::run_once_changed(state, e),
        Event::VmRunOnceInitialized(e) => vm::run_once_initialized(state, e),
        Event::VmRunStrategyChanged(e) => vm::run_strategy_changed(state, e),
        Event::VmGenerationChanged(e) => state.vm_generations.insert(e.vm, e.generation),
        Event::VmDeleted(e) => vm::deleted(state, e),
        Event::VmSchedulingChanged(e) if e.scheduling == VmScheduling::default() => {
            state.vm_scheduling.remove(&e.vm);
        }
        Event::VmSchedulingChanged(e) => state.vm_scheduling.insert(e.vm, e.scheduling.clone()),
        Event::AffinityGroupDefined(e) => state.affinity_groups.insert(e.group, e.definition.clone()),
        Event::AffinityGroupRemoved(e) => drop(state.affinity_groups.remove(&e.group)),
        Event::VmDesiredChanged(e) => vm::desired_changed(state, e, at),
        Event::VmDesiredReset(e) => state.vms.update(&e.vm, |vm| vm.reset_at = Some(at.seq)),
        Event::VmDesiredPause(e) => state.pauses.insert(e.vm, Pause { is_requested: e.paused, at: at.seq }),
        Event::VmDesiredMemory(e) => state.memory_targets.insert(e.vm, e.mib),
        Event::VmDesiredSize(e) => devices::resize_requested(state, e),
        Event::VmDesiredDevices(e) => devices::hotplug_requested(state, e),
        Event::VmPlaced(e) => state.vms.update(&e.vm, |vm| vm.placement = Some(e.explanation.clone())),
        Event::VmPermitGranted(e) => vm::permit_granted(state, e, at),
        Event::VmPinned(e) => state.pinnings.insert((e.host, e.vm), e.pinning.clone()),
        Event::HostDevicesReported(e) => state.host_devices.insert(e.host, e.devices.clone()),
        Event::HostVfCountChanged(e) => state.vf_counts.insert((e.host, e.address.clone()), e.count),
        Event::DeviceMappingDefined(e) => state.device_mappings.insert(e.name.clone(), e.definition.clone()),
        Event::DeviceMappingRemoved(e) => drop(state.device_mappings.remove(&e.name)),
        Event::LunDefined(e) => state.luns.insert(e.lun, e.definition.clone()),
        Event::LunRemoved(e) => drop(state.luns.remove(&e.lun)),
        Event::ImageSourceDefined(e) => image_source::defined(state, e),
        Event::ImageSourceRemoved(e) => image_source::removed(state, &e.name),
        Event::ImageRefreshRequested(e) => image_source::update(state, &e.name, |it| it.is_requested = true),
        Event::ImageRefreshStarted(e) => {
            image_source::update(state, &e.name, |it| (it.is_requested, it.staged) = (false, Some(e.disk)))
        }
        Event::ImageRefreshEnded(e) => image_source::update(state, &e.name, |it| {
            (it.staged, it.checked_ms, it.failure) = (None, Some(at.at_ms), e.failure.clone());
        }),
        Event::ImageVersionDefined(e) => state.image_versions.insert(e.disk, e.version.clone()),
        Event::VfProfileDefined(e) => host_device::vf_profile_defined(state, e),
        Event::VmHostDevicesBooked(e) => host_device::assigned(state, e),
        Event::VmPermitReleased(e) => vm::permit_released(state, e),
        Event::VmObservedStatus(e) => vm::observed_status(state, e, at),
        Event::VmObservedExit(e) => vm::observed_exit(state, e, at),
        // The reset is a separate event in the same batch.
        Event::VmObservedUnwell(_) => {}
        Event::VmObservedGuest(e) => vm::observed_guest(state, e),
        Event::VmPermitChanged(e) => vm::permit_changed(state, e),
        Event::VmObservedDiskFault(e) => devices::observed_disk_fault(state, e),
        Event::VmObservedDevice(e) => devices::device_reported(state, e),

        Event::MigrationStarted(e) => migration::started(state, e, at),
        Event::MigrationProgressed(e) => migration::progressed(state, e),
        Event::MigrationCommitted(e) => migration::committed(state, e, at),
        Event::MigrationAborted(e) => migration::aborted(state, e),

        Event::SuspensionStarted(e) => suspension::started(state, e, at),
        Event::SuspensionCompleted(e) => suspension::completed(state, e),
        Event::SuspensionAborted(e) => drop(state.suspensions.remove(&e.vm)),
        Event::SuspensionDiscarded(e) => {
            state.suspensions.remove(&e.vm);
            vm::end_run_once(state, e.vm);
        }

        Event::NetworkDefined(e) => network::defined(state, e),
        Event::NetworkRemoved(e) => network::removed(state, e),
        Event::AddressAssigned(e) => network::address_assigned(state, e),
        Event::AddressReleased(e) => network::address_released(state, e),
        Event::HostOverlayChanged(e) => network::overlay_changed(state, e),
        Event::HostFirewallRestored(_) => {}
        Event::NetworkPathsReported(e) if e.failures.is_empty() => drop(state.path_failures.remove(&e.host)),
        Event::NetworkPathsReported(e) => state.path_failures.insert(e.host, e.failures.clone()),
        Event::HostAddressesReported(e) => state.host_addresses.insert(e.host, e.addresses.clone()),
        Event::DhcpOptionsChanged(e) => network::dhcp_options_changed(state, e),
        Event::OverlayOptionsChanged(e) => network::overlay_options_changed(state, e),
        Event::ProfileOptionsChanged(e) => network::profile_options_changed(state, e),
        Event::FurtherAddressesChanged(e) => network::further_addresses_changed(state, e),
        Event::NicNetworkChanged(e) => network::change_nic(state, e.vm, &e.nic, |nic| {
            (nic.network, nic.profile, nic.ip) = (e.network.clone(), e.profile.clone(), e.ip);
        }),
        Event::PhysicalNetworkDefined(e) => network::physical_defined(state, e),
        Event::VmLinkChanged(e) => network::change_nic(state, e.vm, &e.nic, |nic| nic.link_down = !e.is_up),
        Event::MacPoolChanged(e) => network::mac_pool_changed(state, e),
        Event::MacAssigned(e) => network::mac_assigned(state, e),
        Event::SecurityGroupDefined(e) => state.security_groups.insert(e.name.clone(), e.definition.clone()),
        Event::SecurityGroupRemoved(e) => {
            state.security_groups.remove(&e.name);
            state.extended_rules.remove(&e.name);
        }
        Event::ExtendedRulesDefined(e) if e.rules.is_empty() => drop(state.extended_rules.remove(&e.name)),
        Event::ExtendedRulesDefined(e) => {
            state.extended_rules.insert(e.name.clone(), e.rules.iter().cloned().collect())
        }
        Event::AddressSetDefined(e) => state.address_sets.insert(e.name.clone(), e.definition.clone()),
        Event::AddressSetRemoved(e) => drop(state.address_sets.remove(&e.name)),
        Event::NicPolicyChanged(e) => network::change_nic(state, e.vm, &e.nic, |nic| nic.set_policy(e.policy.clone())),
        Event::NicCaptureStarted(_) | Event::MigrationNetworkBypassed(_) => {}
        Event::HostNetworkChangeRequested(e) => host_network::change_requested(state, e, at.seq),
        Event::HostNetworkChangeAdvanced(e) => host_network::change_advanced(state, e),
        Event::HostNetworkChangeEnded(e) => host_network::change_ended(state, e),
        Event::HostNetworkReported(e) => host_network::status_reported(state, e),
        Event::HostNetworkOptionsRequested(e) => host_network::options_requested(state, e),
        Event::HostNetworkOptionsReported(e) => host_network::options_reported(state, e),
        Event::NetworkRoleChanged(e) => host_network::role_changed(state, e),
        Event::PortForwardCreated(e) => inbound::forward_created(state, e),
        Event::PortForwardRemoved(e) => inbound::forward_removed(state, e),
        Event::FloatingRangeChanged(e) => inbound::range_changed(state, e),
        Event::FloatingIpCreated(e) => inbound::floating_created(state, e, at.seq),
        Event::FloatingIpAttached(e) => inbound::floating_attached(state, e),
        Event::FloatingIpDetached(e) => inbound::floating_detached(state, e),
        Event::FloatingIpRemoved(e) => drop(state.floating_ips.remove(&e.ip)),
        Event::ApiAddressChanged(e) => inbound::api_address_changed(state, e, at.seq),
        Event::ApiAddressAssigned(e) => inbound::api_address_assigned(state, Some(e.host), at.seq),
        Event::ApiAddressReleased(_) => inbound::set_api_phase(state, ApiPhase::Released),
        Event::ApiAddressActivated(_) => inbound::set_api_phase(state, ApiPhase::Active),
        Event::ApiAddressFailed(e) => inbound::set_api_phase(state, ApiPhase::Failed(e.why.clone())),

        Event::ProjectDefined(e) => state.projects.insert(e.project, e.definition.clone()),
        Event::ProjectRemoved(e) => project::removed(state, e.project),
        Event::OwnerChanged(e) => project::owner_changed(state, e, at),
        Event::RequiredGroupChanged(e) => match &e.group {
            Some(group) => state.required_groups.insert(e.network.clone(), group.clone()),
            None => drop(state.required_groups.remove(&e.network)),
        },

        Event::ClusterChanged(e) => inventory::cluster_changed(state, e),
        Event::ClusterRemoved(e) => inventory::cluster_removed(state, e),
        Event::QuotaChanged(e) => inventory::quota_changed(state, e),
        Event::ClusterMemoryPolicyChanged(e) => state.memory_policies.insert(e.cluster, e.policy),
        Event::HostClusterChanged(e) => inventory::host_moved(state, e),
        Event::VmClusterChanged(e) => inventory::vm_moved(state, e),
        Event::VmMetadataChanged(e) => inventory::metadata_changed(state, e),
        Event::VmRebootRequested(e) => state.reboots.insert(e.vm, ()),
        Event::VmShutdownConfigured(e) => state.shutdown_options.insert(e.vm, e.options),
        Event::VmShutdownTimedOut(e) => vm::shutdown_timed_out(state, e, at),
        Event::ExternalEventRecorded(e) => inventory::external_event_recorded(state, e, at),
        Event::AnnotationsChanged(e) => inventory::annotations_changed(state, e),
        Event::DiskClusterAssigned(e) => {
            state.disk_clusters.insert(e.disk, e.cluster);
            state.mark_disk_changed(e.disk);
        }
        Event::DataCenterChanged(e) => state.data_centers.update(&e.data_center, |it| it.name = e.name.clone()),
        Event::DataCenterRemoved(e) => inventory::data_center_removed(state, e),
        Event::InstanceTypeDefined(e) => state.instance_types.insert(e.name.clone(), e.definition.clone()),
        Event::InstanceTypeRemoved(e) => drop(state.instance_types.remove(&e.name)),
        Event::CustomRoleDefined(e) => state.custom_roles.insert(e.name.clone(), e.definition.clone()),
        Event::CustomRoleRemoved(e) => drop(state.custom_roles.remove(&e.name)),
        Event::CustomRoleGranted(e) => state.custom_grants.insert((e.principal.clone(), e.scope, e.role.clone()), ()),
        Event::CustomRoleRevoked(e) => {
            state.custom_grants.remove(&(e.principal.clone(), e.scope, e.role.clone())).unwrap_or_default()
        }
        Event::TpmResetOrdered(e) => state.tpm_resets.insert(e.job, ()),
        Event::JobOwnerRecorded(e) => state.job_owners.insert(e.job, e.user.clone()),

        Event::DomainDefined(e) => storage::domain_defined(state, e),
        Event::DomainRemoved(e) => storage::domain_removed(state, e),
        Event::DomainObserved(e) => storage::domain_observed(state, e),
        Event::DomainSpaceReported(e) => storage::update_facts(state, e.domain, |facts| facts.space = Some(e.space)),
        Event::DomainKeeperChanged(e) => storage::update_facts(state, e.domain, |facts| {
            (facts.generation, facts.metadata_owner) = (e.generation, Some((e.host, at.seq)));
        }),
        Event::DomainReservationsChanged(e) => storage::reservations_changed(state, e, at),
        Event::HostRegistrationGranted(e) => {
            state.registrations.insert((e.domain, e.host), Registration::Granted(at.seq))
        }
        Event::HostRegistrationReported(e) => match &e.status {
            Some(status) => state.registrations.insert((e.domain, e.host), Registration::Reported(status.clone())),
            None => drop(state.registrations.remove(&(e.domain, e.host))),
        },
        Event::HostEvicted(e) => state.registrations.insert((e.domain, e.host), Registration::Evicted),
        Event::StaleWriteRefused(e) => storage::update_facts(state, e.domain, |facts| facts.stale_writes += 1),
        Event::DomainEncryptionChanged(e) if e.by_default => state.encrypting_domains.insert(e.domain, ()),
        Event::DomainEncryptionChanged(e) => state.encrypting_domains.remove(&e.domain).unwrap_or_default(),
        Event::DomainKeyDefined(e) => state.domain_keys.insert(e.domain, e.definition.clone()),
        Event::DomainKeyConfirmed(e) => state.confirmed_domain_keys.insert(e.domain, e.fingerprint.clone()),
        Event::HostSealingKeysStored(e) => state.sealing_key_holders.insert(e.host, ()),
        Event::DiskEncryptionOrdered(e) => state.encrypted_disks.insert(e.disk, ()),
        Event::DiskDefined(e) => storage::disk_defined(state, e),
        Event::DiskSettingsChanged(e) => storage::disk_settings_changed(state, e),
        Event::DiskRemoved(e) => storage::disk_removed(state, e),
        Event::DiskOverwriteBegan(e) => storage::disk_overwrite_began(state, e, at),
        Event::DiskRecreated(e) => state.recreated_disks.insert(e.disk, ()),
        Event::VolumeDefined(e) => state.volumes.insert(e.volume, e.definition.clone()),
        Event::VolumeRemoved(e) => {
            state.volumes.remove(&e.volume);
            state.remove_owned_by(EntryOwner::Volume(&e.volume));
        }
        Event::SnapshotDefined(e) => state.snapshots.insert((e.vm, e.snapshot), e.definition.clone()),
        Event::SnapshotRemoved(e) => drop(state.snapshots.remove(&(e.vm, e.snapshot))),
        Event::SnapshotRestored(e) => storage::snapshot_restored(state, e),
        Event::SnapshotScheduleChanged(e) => match e.schedule {
            Some(schedule) => state.snapshot_schedules.insert(e.vm, schedule),
            None => drop(state.snapshot_schedules.remove(&e.vm)),
        },
        Event::TemplateDefined(e) => state.templates.insert(e.template, e.definition.clone()),
        Event::TemplateRemoved(e) => storage::template_removed(state, e),
        Event::TemplateDomainLost(e) => state.lost_template_domains.insert(e.template, e.domain_name.clone()),
        Event::PoolDefined(e) => state.pools.insert(e.name.clone(), e.pool),
        Event::PoolTpmPolicyChanged(e) if e.keep_tpm => state.pool_tpm_resets.remove(&e.name).unwrap_or_default(),
        Event::PoolTpmPolicyChanged(e) => state.pool_tpm_resets.insert(e.name.clone(), ()),
        Event::PoolRemoved(e) => {
            state.pools.remove(&e.name);
            users::pool_removed(state, e);
            state.remove_owned_by(EntryOwner::Pool(&e.name));
        }
        Event::PoolMemberChanged(e) => state.pool_members.insert(e.vm, e.member.clone()),
        Event::JobOrdered(e) => state.jobs.insert(e.job, (*e.definition).clone()),
        Event::JobProgressed(e) => state.jobs.update(&e.job, |job| job.progress = e.progress),
        Event::JobAdvanced(e) => storage::job_advanced(state, e),
        Event::JobEnded(e) => storage::job_ended(state, e, at),
        Event::AttemptBegan(e) => storage::attempt_began(state, e, at),
        Event::AttemptFenced(e) => storage::attempt_fenced(state, e),
        Event::AttemptEnded(e) => storage::attempt_ended(state, e),

        Event::SiteBackupChanged(e) => state.site_backups.insert(e.repository.clone(), e.status.clone()),
        Event::SiteRestored(e) => {
            state.restored_sites.insert(e.site, e.at_ms);
            state.site_backups.retain(|_, _| false);
            state.claim_checks.retain(|_, _| false);
        }
        Event::SiteResumed(e) => drop(state.restored_sites.remove(&e.site)),
        Event::ReplicaChanged(e) => state.replicas.insert(e.vm, (*e.replica).clone()),
        Event::ReplicaRemoved(e) => drop(state.replicas.remove(&e.vm)),
        Event::ClaimsChecked(e) => state.claim_checks.insert(e.repository.clone(), e.check.clone()),
        // The checkpoints of the VM's last backups would keep its old disks allocated.
        Event::VmFailedOver(e) if e.kind == crate::backup::FailoverKind::Superseded => {
            state.protections.retain(|(vm, _), _| *vm != e.vm)
        }
        Event::VmFailedOver(_) => {}
        Event::VmImportChanged(e) => state.vm_imports.insert(e.vm, e.record.clone()),
        Event::VmImportProgressed(e) => vm::import_progressed(state, e, at),
        Event::VmImportRemoved(e) => drop(state.vm_imports.remove(&e.vm)),
        Event::SiteImportRunRequested(_) => {}
        Event::FailoverPointRecorded(e) => backup::failover_point_recorded(state, e),
        Event::RepositoryReadabilityChanged(e) if e.is_readable => {
            _ = state.unreadable_repositories.remove(&e.repository)
        }
        Event::RepositoryReadabilityChanged(e) => state.unreadable_repositories.insert(e.repository.clone(), ()),

        Event::RepositoryDefined(e) => backup::repository_defined(state, e, at),
        Event::RepositoryRemoved(e) => backup::repository_removed(state, e),
        Event::BackupScheduleDefined(e) => state.backup_schedules.insert(e.name.clone(), e.definition.clone()),
        Event::BackupScheduleRemoved(e) => backup::schedule_removed(state, e),
        Event::BackupTaskOrdered(e) => backup::task_requested(state, e),
        Event::BackupTaskAdvanced(e) => state.backup_tasks.update(&e.task, |task| task.phase = e.phase.clone()),
        Event::BackupCompleted(e) => backup::backup_completed(state, e, at),
        Event::BackupFailed(e) => backup::backup_failed(state, e, at),
        Event::RepositoryMaintained(e) => backup::repository_maintained(state, e, at),
        Event::BackupDeleted(e) => backup::backup_deleted(state, e),
        Event::RepositoryConfigured(e) => backup::repository_configured(state, e),
        Event::BackupTaskOptionSet(e) => state.backup_task_options.insert(e.task, e.option.clone()),
        Event::BackupAnnotated(_) => {}
        Event::BackupsCopied(e) => backup::backups_copied(state, e, at),
        Event::ObjectBackupOrdered(e) => backup::object_requested(state, e),
        Event::ObjectBackupCompleted(e) => backup::object_completed(state, e, at),
        Event::ObjectBackupFailed(e) => backup::object_failed(state, e, at),
        Event::BackupGroupOrdered(e) => state.backup_groups.insert(e.group, e.definition.clone()),
        Event::BackupGroupAdvanced(e) => backup::group_advanced(state, e),
        Event::BackupGroupHeld(e) => {
            state.backup_groups.update(&e.group, |group| group.consistency_point_ms = Some(e.at_ms))
        }
        Event::BackupScheduleGroupingChanged(e) => backup::grouping_changed(state, e),
        Event::BackupVolumeDefined(e) => state.backup_volumes.insert(e.volume, e.source.clone()),
        Event::DrillOrdered(e) => state.drills.insert(e.vm, e.definition.clone()),
        Event::DrillStarted(e) => state.drills.update(&e.vm, |drill| drill.temporary_vm = Some(e.guest)),
        Event::DrillPassed(e) => drill::ended(state, e.vm, &e.result),
        Event::DrillFailed(e) => drill::ended(state, e.vm, &e.result),
        Event::DrillDismissed(e) => drop(state.last_drills.remove(&e.vm)),
    }
    project::cascade(state, event);
    host_device::cascade(state, event);
}
