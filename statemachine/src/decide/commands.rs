//! One row for each command: its feature level, who may submit it, and the rule that decides it. [`super::table`]
//! describes the columns. Level 1 marks the commands that every release can decode.

use super::table::command_table;
use super::{
    Context, Decided, affinity, annotations, audit, auth, chosen_id, cluster, composite, custom_role, data_center,
    devices, directory_sync, fencing, host, instance_type, metadata, migration, network, pinning, power, project,
    quota, reboot, recover, run_once, session, shutdown, site, spm, storage, suspension, upgrade, users, validate, vm,
    webhook,
};
use crate::command::{Command, InventoryCommand, NewObject, PlacementCommand, PreflightFailure, VmSubject};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{AnnotatedObject, TokenPurpose};

command_table! {
    pub(super) fn dispatch(context: &Context<'_>, &Command) -> Result<Decided, Rejection>;

    // -- the site
    SiteInit { site, name, ca, first_host }: level 1, role Admin => site::init(context, *site, name, *ca, first_host);
    VoterCount { voters }: level 1, role Admin => site::set_voter_count(context, *voters);
    SiteRecover { generation, ca }: level 1, role Leader => recover::recover_site(context, *generation, *ca);
    FeatureLevelActivate { level }: level 1, role Leader => site::feature_level_activate(context, *level);
    EventsTrim { upto }: level 1, role Leader => site::events_trim(context, *upto);
    LeaderChange { host }: level 7, role Leader => site::leader_change(context, *host);
    SiteUpgrade { hosts, reboot }: level 6, role Admin => upgrade::start_site_upgrade(context, hosts, *reboot);
    SiteUpgradeStop: level 6, role Admin => upgrade::stop(context);
    HostUpgrade { host }: level 6, role Leader => upgrade::begin_host_upgrade(context, *host);
    ReportUpgrade { host, request_seq: order, failure }: level 6, role Host(*host)
        => upgrade::report_ended(context, *host, *order, failure.as_deref());
    WebhookSet { name, webhook }: level 7, role Admin => webhook::set(context, name, webhook);
    WebhookRemove { name }: level 7, role Admin => webhook::remove(context, name);
    WebhookResend { name, after }: level 7, role Admin => webhook::resend(context, name, *after);
    WebhookAdvance { name, from, upto }: level 7, role Leader => webhook::advance(context, name, *from, *upto);
    SpmGrant { data_center, host }: level 1, role Leader => spm::grant(context, *data_center, *host);
    SpmRelease { data_center }: level 1, role Spm(*data_center) => spm::release(context, *data_center);

    // -- tokens, users and roles
    TokenCreate { purpose: TokenPurpose::User, .. }: level 10, role Admin
        => Err(validate::invalid("purpose", reasons::USER_TOKEN_PURPOSE));
    TokenCreate { purpose, secret_hash, ttl_ms, note }: level 1 max(purpose.feature_level()), role Admin
        => site::token_create(context, *purpose, secret_hash, *ttl_ms, note);
    TokenRevoke { token }: level 1, role Admin => site::token_revoke(context, *token);
    TokenIssuersRecover { token, issuers, was_issuer_removed }: level 14, role Leader
        => users::recover_issuers(context, *token, issuers, *was_issuer_removed);
    SignIn { secret_hash }: level 9, role Authenticated => session::sign_in(context, secret_hash);
    SignOut: level 9, role Authenticated => session::sign_out(context);
    UserSignIn { secret_hash, proof }: level 10, role SignedOutUser => users::sign_in(context, secret_hash, proof);
    PasswordChange { old, new }: level 10, role SignedInUser => users::password_change(context, old, new);
    UserAdd { user, change }: level 12, role Admin => users::user_add(context, user, change);
    UserSet { user, change }: level 10, role Admin => users::user_set(context, user, change);
    UserRemove { user }: level 10, role Admin => users::user_remove(context, user);
    UserTokenCreate { user, secret_hash, ttl_ms, note }: level 10, role Admin
        => users::token_create(context, user, secret_hash, *ttl_ms, note);
    RoleSet { principal, scope, role }: level 10 max(scope.feature_level()), role Admin
        => users::role_set(context, principal, *scope, *role);
    DirectorySet { name, directory }: level 10, role Admin => users::directory_set(context, name, directory);
    DirectoryRemove { name }: level 10, role Admin => users::directory_remove(context, name);
    DirectoryFiltersSet { name, filters }: level 12, role Admin
        => users::directory_filters_set(context, name, filters);
    DirectoryUserSync { user, subject, status }: level 12, role Leader
        => directory_sync::sync(context, user, subject.as_deref(), status);
    ReportAudit { host, records, dropped }: level 12, role Host(*host) => audit::report(*host, records, *dropped);

    // -- hosts
    HostJoin { secret_hash, candidate }: level 1, role Joiner => host::join(context, secret_hash, candidate);
    CertificateIssue { host, serial, fingerprint, not_after_ms }: level 1, role Leader
        => host::certificate_issue(context, *host, serial, *fingerprint, *not_after_ms);
    HostMaintenance { host }: level 1, role Admin, permission HostMaintenance => host::enter_maintenance(context, *host);
    HostActivate { host }: level 1, role Admin, permission HostMaintenance => host::activate(context, *host);
    HostFailBack { host }: level 5, role Admin, permission HostMaintenance => host::fail_back(context, *host);
    HostRemove { host }: level 1, role Admin => host::remove(context, *host);
    HostChange { host, change }: level 1, role Admin => host::change(context, *host, change);
    HostRename { host, name }: level 4, role Admin => host::rename(context, *host, name);
    HostSetAddress { host, address }: level 4, role Admin => host::change_address(context, *host, address);
    HostShutDown { host, boot }: level 4, role Host(*host) => host::shut_down(context, *host, *boot);
    ReportHost { report, facts }: level 1, role Host(report.host) => host::report(context, report, facts);
    ReportCpu { report, processor }: level 1, role Host(report.host)
        => host::report_cpu(context, report, processor);
    ReportLoad { report, busy }: level 5, role Host(report.host) => host::report_load(context, report, *busy);
    ReportMachine { report, machine }: level 7, role Host(report.host)
        => host::report_machine(context, report, machine);
    ReportTopology { host, boot, topology }: level 12, role Host(*host)
        => pinning::report_topology(context, *host, *boot, topology);
    ReportCapabilities { host, boot, capabilities }: level 13, role Host(*host)
        => super::host_capability::report(context, *host, *boot, capabilities);
    ReportService { host, boot, is_stopped }: level 12, role Host(*host)
        => host::report_service(context, *host, *boot, *is_stopped);

    // -- liveness and fencing
    HostSuspect { host }: level 1, role Leader => host::mark_suspected(context, *host);
    HostLost { host }: level 1, role Leader => host::mark_unreachable(context, *host);
    HostRecover { host }: level 1, role Leader => host::mark_recovered(context, *host);
    HostFence { host, lost_at, evidence }: level 5 max(evidence.feature_level()), role Leader
        => fencing::fence(context, *host, *lost_at, *evidence);
    HostConfirmOff { host }: level 5, role Admin => fencing::confirm_off(context, *host);
    FencingSwitch { armed }: level 5, role Admin => fencing::set_armed(context, *armed);
    ReportWatchdog { host, disarmed_at, is_suspended }: level 12, role Host(*host)
        => fencing::report_watchdog(context, *host, *disarmed_at, *is_suspended);
    FailoverProfileSet { profile }: level 13, role Admin => fencing::set_profile(context, *profile);
    ReportFailoverTimers { host, boot, setting_seq: setting, watchdog_timeout_ms }: level 13, role Host(*host)
        => fencing::confirm_timers(context, *host, *boot, *setting, *watchdog_timeout_ms);
    FenceDeviceSet { host, device }: level 5, role Admin => power::set_device(context, *host, device);
    FenceDeviceRemove { host, name }: level 5, role Admin => power::remove_device(context, *host, name);
    FenceDeviceCheck { host, device, power }: level 12, role Leader
        => power::record_device_check(context, *host, device, *power);
    FenceDeviceHealth { host, device, is_failing }: level 12, role Leader
        => power::record_device_health(context, *host, device, *is_failing);
    HostPower { host, action, proxy_host: by }: level 5, role AdminOrLeader, permission HostPower
        => power::request_power_action(context, *host, *action, *by);
    ReportPower { proxy_host: by, host, request_seq: order, outcome }: level 5, role Host(*by)
        => power::record_power_result(context, *by, *host, *order, outcome);

    // -- scheduling
    HostLabels { host, labels }: level 5, role Admin => affinity::set_host_labels(context, *host, labels);
    ClusterSchedule { cluster, change }: level 5, role Admin => cluster::change_scheduling(context, *cluster, change);
    AffinityGroupCreate { name, cluster, change }: level 5, role Admin
        => affinity::create(context, name, *cluster, change);
    AffinityGroupChange { group, change }: level 5, role Admin => affinity::change(context, *group, change);
    AffinityGroupRemove { group }: level 5, role Admin => affinity::remove(context, *group);

    // -- VM definitions
    VmDefine { name, cluster, spec, run_strategy }:
        level 1 max(spec.feature_level()), role Admin, permission VmCreate, scope define(*cluster, spec),
        isolation define(*cluster, spec)
        => vm::create(context, name, *cluster, spec, *run_strategy);
    VmChange { vm, change }:
        level 1 max(change.feature_level()), role Admin, permission VmEdit, scope edit(*vm, change),
        isolation change(*vm, |spec| change.spec.applied_to(spec))
        => vm::change(context, *vm, change);
    VmSchedule { subject: subject @ VmSubject::Define { cluster, spec, .. }, scheduling }:
        level 5 max(spec.feature_level()), role Admin, permission VmCreate, scope define(*cluster, spec),
        isolation define_with_probes(*cluster, spec, scheduling)
        => vm::set_scheduling(context, subject, scheduling);
    VmSchedule { subject: subject @ VmSubject::Change { vm, change }, scheduling }:
        level 5 max(change.feature_level()), role Admin, permission VmEdit, scope change(*vm, &change.spec),
        isolation change_with_probes(*vm, &change.spec, scheduling)
        => vm::set_scheduling(context, subject, scheduling);
    VmDelete { vm }: level 1, role Admin, permission VmDelete, scope vm(*vm) => vm::delete(context, *vm);

    // -- wrappers; the rows of the wrapped commands authorize them
    Atomic { parts }: level 13 max(composite::max_feature_level(parts)), role Authenticated => composite::atomic(context, parts);
    InProject { project, command }:
        level 13 max(composite::max_feature_level(std::slice::from_ref(&**command))), role Authenticated
        => project::decide_in_project(context, *project, command);
    Encrypted { project, command }:
        level 13 max(composite::max_feature_level(std::slice::from_ref(&**command))), role Authenticated
        => composite::encrypted(context, *project, command);
    KeepTpm { copy }: level 13 max(composite::max_feature_level(std::slice::from_ref(copy))), role Authenticated
        => composite::keep_tpm(context, copy);

    // -- running guests
    VmStart { vm, host }: level 1, role Operator, permission VmPower, scope vm(*vm) => vm::start(context, *vm, *host);
    PlaceWithPreflight { placement: PlacementCommand::Start { vm, host }, preflight_failures }:
        level 4, role Operator, permission VmPower, scope vm(*vm)
        => vm::start(&with_preflight_failures(context, preflight_failures)?, *vm, *host);
    VmPlace { vm }: level 1, role Leader => vm::place(context, *vm);
    PlaceWithPreflight { placement: PlacementCommand::Place { vm }, preflight_failures }: level 4, role Leader
        => vm::place(&with_preflight_failures(context, preflight_failures)?, *vm);
    VmRunOnce { vm, host, settings, preflight_failures }:
        level 12, role Admin, permission VmEdit, scope run_once(*vm, settings),
        isolation change(*vm, |spec| settings.applied_to(spec))
        => run_once::start(&with_preflight_failures(context, preflight_failures)?, *vm, *host, settings, &Default::default());
    VmRunOnceInitialize { vm, host, settings, initialization, preflight_failures }:
        level 13, role Admin, permission VmEdit, scope run_once(*vm, settings),
        isolation change(*vm, |spec| settings.applied_to(spec))
        => run_once::start(&with_preflight_failures(context, preflight_failures)?, *vm, *host, settings, initialization);
    VmStop { vm, mode }: level 1, role Operator, permission VmPower, scope vm(*vm) => vm::stop(context, *vm, *mode);
    VmShutdown { vm, reboot, timeout_s }: level 14, role Operator, permission VmPower, scope vm(*vm)
        => shutdown::with_timeout(context, *vm, *reboot, *timeout_s);
    ReportVmShutdownTimeout { report, vm, epoch, desired_at, timeout_ms }: level 14, role Host(report.host)
        => shutdown::report_timeout(context, report, *vm, *epoch, *desired_at, *timeout_ms);
    VmReset { vm }: level 1, role Operator, permission VmPower, scope vm(*vm) => vm::reset(context, *vm);
    VmPause { vm, paused }: level 1, role Operator, permission VmPower, scope vm(*vm)
        => vm::pause(context, *vm, *paused);
    VmMemory { vm, mib }: level 1, role Admin, permission VmEdit, scope vm(*vm) => devices::set_memory_target(context, *vm, *mib);
    VmProbeFailed { vm, epoch, detail }: level 5, role HostOfVm(*vm) => vm::report_liveness_failure(context, *vm, *epoch, detail);
    ReportVmStatus { report, vm, epoch, status }: level 1, role Host(report.host)
        => vm::report_status(context, report, *vm, *epoch, *status);
    ReportVmExited { report, vm, epoch, reason, detail }: level 1, role Host(report.host)
        => vm::report_exited(context, report, *vm, *epoch, *reason, detail);
    ReportVmGuest { report, vm, epoch, facts }: level 1, role Host(report.host)
        => vm::report_guest(context, report, *vm, *epoch, facts);
    ReportVmDiskFault { report, vm, epoch, fault }: level 1, role Host(report.host)
        => vm::report_disk_fault(context, report, *vm, *epoch, fault.as_ref());
    ReportVmDevice { report, vm, epoch, device, device_report }: level 1, role Host(report.host)
        => devices::report(context, report, *vm, *epoch, device, device_report);
    ReportVmReleaseClass { report, vm, epoch, release }: level 12, role Host(report.host)
        => vm::report_release_class(context, report, *vm, *epoch, *release);

    // -- migration and suspend
    VmMigrate { vm, host }: level 1, role OperatorOrLeader, permission VmMigrate, scope vm(*vm)
        => migration::start(context, *vm, *host);
    PlaceWithPreflight { placement: PlacementCommand::Migrate { vm, host }, preflight_failures }:
        level 4, role OperatorOrLeader, permission VmMigrate, scope vm(*vm)
        => migration::start(&with_preflight_failures(context, preflight_failures)?, *vm, *host);
    VmRebind { vm, host, files }: level 14, role Admin => super::path_binding::rebind(context, *vm, *host, files);
    ReportVmPaths { host, vm, epoch, files }: level 14, role Host(*host)
        => super::path_binding::record(context, *host, *vm, *epoch, files);
    VmCancelMigration { vm }: level 1, role Operator, permission VmMigrate, scope vm(*vm)
        => migration::cancel(context, *vm);
    ClusterMigrationPolicy { cluster, policy }: level 1, role Admin => migration::set_policy(context, *cluster, *policy);
    ReportMigrationProgress { report, vm, migration, progress }: level 1, role Host(report.host)
        => migration::report_progress(context, report, *vm, *migration, *progress);
    ReportMigrationLoaded { report, vm, migration }: level 1, role Host(report.host)
        => migration::report_loaded(context, report, *vm, *migration);
    ReportMigrationFailed { report, vm, migration, detail }: level 1, role Host(report.host)
        => migration::report_failed(context, report, *vm, *migration, detail);
    VmSuspend { vm }: level 1, role Operator, permission VmPower, scope vm(*vm) => suspension::start(context, *vm);
    ReportVmSuspended { report, vm, suspension, bytes }: level 1, role Host(report.host)
        => suspension::report_completed(context, report, *vm, *suspension, *bytes);
    ReportSuspensionFailed { report, vm, suspension, detail }: level 1, role Host(report.host)
        => suspension::report_failed(context, report, *vm, *suspension, detail);

    // -- networks
    NetworkCreate { name, settings }: level 12, role Admin => network::create(context, name, settings);
    NetworkChange { name, settings }: level 12, role Admin => network::change(context, name, settings);
    NetworkRemove { name }: level 12, role Admin => network::remove(context, name);
    PhysicalNetworkCreate { name, settings }: level 12, role Admin
        => network::physical::create(context, name, settings);
    PhysicalNetworkChange { name, settings }: level 12, role Admin
        => network::physical::change(context, name, settings);
    NicProfileSet { network, name, settings }: level 12, role Admin
        => network::profiles::set(context, network, name, settings.as_ref());
    BridgeAdopt { bridge, network, mtu }: level 12, role Admin
        => network::physical::adopt_bridge(context, bridge, network, *mtu);
    MacPoolSet { cluster, ranges }: level 12, role Admin => network::macs::set_pool(context, *cluster, ranges);
    // The admin of a VM must not reconnect a NIC that the admin of its cluster has disconnected.
    VmLink { vm, nic, is_up }: level 12, role Admin, permission VmEdit, scope project_of(*vm)
        => network::links::set(context, *vm, nic, *is_up);
    ReportOverlay { host, boot, status }: level 12, role Host(*host)
        => network::report_overlay(context, *host, *boot, status);
    ReportFirewallRestored { host }: level 12, role Host(*host) => network::report_firewall_restored(context, *host);

    ..Project => project::dispatch;
    ..Auth => auth::dispatch;
    ..Inventory => dispatch_inventory;
    ..HostNetwork => network::hosts::dispatch;
    ..HostDevice => super::host_device::dispatch;
    ..PowerSaving => super::power_saving::dispatch;
    ..Inbound => network::inbound::dispatch;
    ..Traffic => network::policies::dispatch;
    ..Storage => storage::dispatch;
    ..Backup => storage::backup::dispatch;
    ..VmImport => super::vm_import::dispatch;
    ..Lun => storage::registered_lun::dispatch;
}

command_table! {
    fn dispatch_inventory(context: &Context<'_>, &InventoryCommand) -> Result<Decided, Rejection>;

    DataCenterCreate { name }: level 12, role Admin => data_center::create(context, name);
    DataCenterRename { data_center, name }: level 12, role Admin => data_center::rename(context, *data_center, name);
    DataCenterRemove { data_center }: level 12, role Admin => data_center::remove(context, *data_center);
    DomainDataCenterSet { domain, data_center }: level 12, role Admin
        => data_center::move_domain(context, *domain, *data_center);
    ClusterCreate { name, settings, data_center }: level 12, role Admin
        => cluster::create(context, name, settings, *data_center);
    ClusterChange { cluster, name, description, cpu_model, isolated }: level 12, role Admin
        => cluster::change(context, *cluster, name.as_deref(), description.as_deref(), *cpu_model, *isolated);
    ClusterRemove { cluster }: level 12, role Admin => cluster::remove(context, *cluster);
    QuotaSet { cluster, quota }: level 12, role Admin => quota::set(context, *cluster, *quota);
    QuotaChange { cluster, change }: level 13, role Admin
        => quota::set(context, *cluster, change.applied_to(context.state.quotas.get(cluster).copied().unwrap_or_default()));
    MemoryPolicySet { cluster, ballooning, ksm }: level 12, role Admin
        => cluster::set_memory_policy(context, *cluster, *ballooning, *ksm);
    HostClusterSet { host, cluster }: level 12, role Admin => cluster::move_host(context, *host, *cluster);
    InstanceTypeSet { name, is_new, description, vcpus, memory_mib }: level 12, role Admin
        => instance_type::set(context, name, *is_new, description.as_deref(), *vcpus, *memory_mib);
    ExternalEventRecord { event }: level 13, role Admin => super::external_event::record(context, event);
    PoolVmAdd { pool, vm, is_taken, allows_reset }: level 13, role Admin
        => super::pool_member::add(context, pool, *vm, *is_taken, *allows_reset);
    InstanceTypeRemove { name }: level 12, role Admin => instance_type::remove(context, name);
    CustomRoleSet { name, is_new, description, permissions }: level 12, role Admin
        => custom_role::set(context, name, *is_new, description.as_deref(), permissions.as_ref());
    CustomRoleRemove { name }: level 12, role Admin => custom_role::remove(context, name);
    CustomRoleGrant { role, principal, scope, is_granted }: level 12 max(scope.feature_level()), role Admin
        => custom_role::grant(context, role, principal, *scope, *is_granted);

    VmClusterSet { vm, cluster }: level 12, role Admin, scope move_vm(*vm, *cluster), isolation move_vm(*vm, *cluster)
        => cluster::move_vm(context, *vm, *cluster);
    VmMetadataSet { vm, change }: level 12, role Admin, permission VmEdit, scope persistent_change(*vm)
        => metadata::set(context, *vm, change);
    VmReboot { vm }: level 12, role Operator, permission VmPower, scope vm(*vm) => reboot::request(context, *vm);
    GuestAccess { vm, operation, guest_user }: level 13, role Admin, permission VmAgent, scope vm(*vm)
        => audit::record_guest_access(context, *vm, *operation, guest_user.as_deref());
    VmClone { cluster, name, from, full, domain, change }:
        level 12 max(change.feature_level()), role Admin, permission VmCreate,
        scope clone_vm(Some(*cluster), *from, change), isolation clone_vm(Some(*cluster), *from, *domain, change)
        => storage::clone_into(context, Some(*cluster), name, *from, *full, *domain, change);
    CreateWithId { id, object: object @ NewObject::Vm { spec, .. } }: level 12 max(spec.feature_level()), role Admin
        => chosen_id::create(context, *id, object);
    CreateWithId { id, object: object @ NewObject::Clone { change, .. } }:
        level 12 max(change.feature_level()), role Admin
        => chosen_id::create(context, *id, object);
    CreateWithId { id, object: object @ NewObject::Disk { from: crate::command::DiskOrigin::Snapshot { .. }, .. } }:
        level 13, role Admin
        => chosen_id::create(context, *id, object);
    CreateWithId { id, object: object @ NewObject::Disk { .. } }: level 12, role Admin
        => chosen_id::create(context, *id, object);
    Annotate { object: object @ AnnotatedObject::Site, values }: level 12, role Admin
        => annotations::set(context, *object, values);
    Annotate { object: object @ AnnotatedObject::Vm(vm), values }:
        level 12, role Admin, permission VmEdit, scope persistent_change(*vm)
        => annotations::set(context, *object, values);
    Annotate { object: object @ AnnotatedObject::Disk(disk), values }:
        level 12, role Admin, permission DiskManage, scope disk(*disk), storage_roles manage_disk(*disk)
        => annotations::set(context, *object, values);
}

impl Command {
    /// The feature level that a leader needs to decode this command.
    pub fn feature_level(&self) -> u32 {
        self.required_level()
    }
}

fn with_preflight_failures<'a>(
    context: &Context<'a>,
    preflight_failures: &'a [PreflightFailure],
) -> Result<Context<'a>, Rejection> {
    if preflight_failures.len() > PreflightFailure::MAX {
        return Err(validate::invalid("objections", reasons::too_many_items(&PreflightFailure::MAX)));
    }
    preflight_failures
        .iter()
        .try_for_each(|it| validate::text("objection", &it.reason, PreflightFailure::MAX_REASON_LEN))?;
    Ok(Context { preflight_failures, ..*context })
}
