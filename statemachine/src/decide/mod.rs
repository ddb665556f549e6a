//! Command validation: turns a request and the current state into events, or into a rejection.
//!
//! The rules are pure functions that only the leader runs. The log stores the events, so replay never runs them again.
//! Each command family has a module: [`site`], [`host`], [`vm`], [`migration`], [`suspension`], ... [`permission`] does
//! authorization, and [`form`] validates names, paths and sizes.

mod affinity;
mod annotations;
mod audit;
mod auth;
mod chosen_id;
mod cluster;
mod context;
mod custom_role;
mod data_center;
mod devices;
mod directory_sync;
mod fencing;
mod form;
mod host;
mod instance_type;
mod metadata;
mod migration;
mod network;
mod people;
mod permission;
mod pinning;
mod power;
mod quota;
mod reboot;
mod recover;
mod release;
mod run_once;
mod session;
mod site;
mod site_restore;
mod size_limit;
mod spm;
mod storage;
mod suspension;
mod upgrade;
mod vm;
mod webhook;

pub use self::affinity::check_scheduling;
pub use self::host::HOSTS_MAX;
pub use self::metadata::changed_metadata;
pub use self::network::addresses::address_problem;
pub use self::permission::{Right, Role};
pub use self::site::FEATURE_LEVEL;
pub use self::site_restore::SiteRestore;

use self::context::Context;
use crate::command::{Command, IdempotencyKey, InventoryCommand, Objection, Placing, Request};
use crate::event::Event;
use crate::ids::Seq;
use crate::rejection::Rejection;
use crate::stamp::Stamp;
use crate::state::{Created, State, TokenPurpose};

/// The events of an accepted request. Empty if the state already matches the request.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Decided {
    pub events: Vec<Event>,
    pub created: Option<Created>,
}

impl Decided {
    fn nothing() -> Decided {
        Decided::default()
    }

    fn one(event: impl Into<Event>) -> Decided {
        Decided { events: vec![event.into()], created: None }
    }

    fn many(events: Vec<Event>) -> Decided {
        Decided { events, created: None }
    }

    fn creating(mut self, created: Created) -> Decided {
        self.created = Some(created);
        self
    }
}

/// Decides `request` as batch `seq` at `stamp`.
pub fn decide(state: &State, request: &Request, seq: Seq, stamp: Stamp) -> Result<Decided, Rejection> {
    let context = Context { state, request, seq, stamp, objections: &[], chosen_id: None };
    check_idempotency_key(request)?;
    match (state.site.is_some(), matches!(request.command, Command::SiteInit { .. })) {
        (false, false) => return Err(Rejection::NotInitialised),
        (true, true) => return Err(Rejection::AlreadyInitialised),
        (true, false) | (false, true) => permission::check(&context)?,
    }
    let mut decided = dispatch(&context)?;
    storage::backup::drill::check_isolation(&context, &decided.events)?;
    storage::mirror::end_together(&context, &mut decided.events);
    network::addresses::reconcile(&context, &mut decided.events)?;
    storage::backup::standby::check_events(&context, &decided.events)?;
    size_limit::check(state, &decided.events)?;
    quota::check(&context, &decided.events)?;
    data_center::check(&context, &decided.events)?;
    storage::record_job_owner(&context, &mut decided.events);
    let activated = decided.events.iter().filter_map(|event| match event {
        Event::FeatureLevelActivated(activated) => Some(activated.level),
        _ => None,
    });
    let level = activated.max().unwrap_or_else(|| context.level());
    match decided.events.iter().map(Event::feature_level).max() {
        Some(needed) if needed > level => Err(Rejection::FeatureLevel { needed, level }),
        _ => Ok(decided),
    }
}

fn dispatch(context: &Context<'_>) -> Result<Decided, Rejection> {
    match &context.request.command {
        Command::Considered { placing, objections } => place_with_objections(context, placing, objections),
        Command::SiteInit { site, name, ca, first_host } => site::init(context, *site, name, *ca, first_host),
        Command::TokenCreate { purpose: TokenPurpose::User, .. } => {
            Err(form::invalid("purpose", "create a user token with `quorate user token NAME`"))
        }
        Command::TokenCreate { purpose, secret_hash, ttl_ms, note } => {
            site::token_create(context, *purpose, secret_hash, *ttl_ms, note)
        }
        Command::TokenRevoke { token } => site::token_revoke(context, *token),
        Command::SignIn { secret_hash } => session::sign_in(context, secret_hash),
        Command::SignOut => session::sign_out(context),

        Command::UserSet { user, change } => people::user_set(context, user, change),
        Command::UserRemove { user } => people::user_remove(context, user),
        Command::UserSignIn { secret_hash, proof } => people::sign_in(context, secret_hash, proof),
        Command::UserTokenCreate { user, secret_hash, ttl_ms, note } => {
            people::token_create(context, user, secret_hash, *ttl_ms, note)
        }
        Command::PasswordChange { old, new } => people::password_change(context, old, new),
        Command::Auth(command) => auth::dispatch(context, command),
        Command::RoleSet { principal, scope, role } => people::role_set(context, principal, *scope, *role),
        Command::DirectorySet { name, directory } => people::directory_set(context, name, directory),
        Command::DirectoryUserSync { user, subject, status } => {
            directory_sync::sync(context, user, subject.as_deref(), status)
        }
        Command::ReportAudit { host, records, dropped } => audit::report(*host, records, *dropped),
        Command::UserAdd { user, change } => people::user_add(context, user, change),
        Command::DirectoryFiltersSet { name, filters } => people::directory_filters_set(context, name, filters),
        Command::DirectoryRemove { name } => people::directory_remove(context, name),

        Command::HostJoin { secret_hash, candidate } => host::join(context, secret_hash, candidate),
        Command::CertificateIssue { host, serial, fingerprint, not_after_ms } => {
            host::certificate_issue(context, *host, serial, *fingerprint, *not_after_ms)
        }
        Command::HostMaintenance { host } => host::maintenance(context, *host),
        Command::HostActivate { host } => host::activate(context, *host),
        Command::HostCallBack { host } => host::fail_back(context, *host),
        Command::VmUnwell { vm, epoch, detail } => vm::event(context, *vm, *epoch, detail),
        Command::HostRemove { host } => host::remove(context, *host),
        Command::HostChange { host, change } => host::change(context, *host, change),
        Command::HostRename { host, name } => host::rename(context, *host, name),
        Command::HostMove { host, address } => host::readdress(context, *host, address),
        Command::HostShutDown { host, boot } => host::shut_down(context, *host, *boot),
        Command::ReportHost { report, facts } => host::report(context, report, facts),
        Command::HostSuspect { host } => host::suspect(context, *host),
        Command::HostLost { host } => host::lost(context, *host),
        Command::WebhookSet { name, webhook } => webhook::set(context, name, webhook),
        Command::WebhookRemove { name } => webhook::remove(context, name),
        Command::WebhookAdvance { name, from, upto } => webhook::advance(context, name, *from, *upto),
        Command::WebhookResend { name, after } => webhook::resend(context, name, *after),
        Command::LeaderChange { host } => site::leader_change(context, *host),
        Command::HostRecover { host } => host::recover(context, *host),
        Command::HostFence { host, lost_at, evidence } => fencing::fence(context, *host, *lost_at, *evidence),
        Command::HostConfirmOff { host } => fencing::confirm_off(context, *host),
        Command::FencingSwitch { armed } => fencing::switch(context, *armed),
        Command::ReportWatchdog { host, disarmed_at, is_suspended } => {
            fencing::report_watchdog(context, *host, *disarmed_at, *is_suspended)
        }
        Command::FenceDeviceSet { host, device } => power::set_device(context, *host, device),
        Command::FenceDeviceRemove { host, name } => power::remove_device(context, *host, name),
        Command::FenceDeviceCheck { host, device, power } => power::record_check(context, *host, device, *power),
        Command::FenceDeviceHealth { host, device, is_failing } => {
            power::record_health(context, *host, device, *is_failing)
        }
        Command::ReportService { host, boot, is_stopped } => host::report_service(context, *host, *boot, *is_stopped),
        Command::HostPower { host, action, by } => power::order(context, *host, *action, *by),
        Command::ReportPower { by, host, order, outcome } => power::record_result(context, *by, *host, *order, outcome),

        Command::HostLabels { host, labels } => affinity::host_labels(context, *host, labels),
        Command::ClusterSchedule { cluster, change } => cluster::schedule(context, *cluster, change),
        Command::ReportLoad { report, busy } => host::report_load(context, report, *busy),
        Command::AffinityGroupCreate { name, cluster, change } => affinity::create(context, name, *cluster, change),
        Command::AffinityGroupChange { group, change } => affinity::change(context, *group, change),
        Command::AffinityGroupRemove { group } => affinity::remove(context, *group),

        Command::VmSchedule { subject, scheduling } => vm::schedule(context, subject, scheduling),
        Command::VmDefine { name, cluster, spec, run_strategy } => {
            vm::define(context, name, *cluster, spec, *run_strategy)
        }
        Command::VmChange { vm, change } => vm::change(context, *vm, change),
        Command::VmDelete { vm } => vm::delete(context, *vm),
        Command::VmStart { vm, host } => vm::start(context, *vm, *host),
        Command::VmRunOnce { vm, host, settings, objections } => {
            check_objections(objections)?;
            run_once::start(&Context { objections, ..*context }, *vm, *host, settings, &Default::default())
        }
        Command::VmRunOnceInitialize { vm, host, settings, initialization, objections } => {
            check_objections(objections)?;
            run_once::start(&Context { objections, ..*context }, *vm, *host, settings, initialization)
        }
        Command::VmStop { vm, mode } => vm::stop(context, *vm, *mode),
        Command::VmReset { vm } => vm::reset(context, *vm),
        Command::VmPause { vm, paused } => vm::pause(context, *vm, *paused),
        Command::VmPlace { vm } => vm::place(context, *vm),
        Command::ReportVmStatus { report, vm, epoch, status } => {
            vm::report_status(context, report, *vm, *epoch, *status)
        }
        Command::ReportVmExited { report, vm, epoch, reason, detail } => {
            vm::report_exited(context, report, *vm, *epoch, *reason, detail)
        }
        Command::ReportVmGuest { report, vm, epoch, facts } => vm::report_guest(context, report, *vm, *epoch, facts),
        Command::ReportVmReleaseClass { report, vm, epoch, release } => {
            vm::report_release_class(context, report, *vm, *epoch, *release)
        }
        Command::ReportVmDiskFault { report, vm, epoch, fault } => {
            vm::report_disk_fault(context, report, *vm, *epoch, fault.as_ref())
        }

        Command::VmMigrate { vm, host } => migration::start(context, *vm, *host),
        Command::VmCancelMigration { vm } => migration::cancel(context, *vm),
        Command::VmMemory { vm, mib } => devices::memory(context, *vm, *mib),
        Command::ReportVmDevice { report, vm, epoch, device, word } => {
            devices::report(context, report, *vm, *epoch, device, word)
        }
        Command::ReportProcessor { report, processor } => host::report_cpu(context, report, processor),
        Command::ReportMachine { report, machine } => host::report_machine(context, report, machine),
        Command::ReportTopology { host, boot, topology } => pinning::report_topology(context, *host, *boot, topology),
        Command::ClusterMigrationPolicy { cluster, policy } => migration::policy(context, *cluster, *policy),
        Command::ReportMigrationProgress { report, vm, migration, progress } => {
            migration::progressed(context, report, *vm, *migration, *progress)
        }
        Command::ReportMigrationLoaded { report, vm, migration } => migration::loaded(context, report, *vm, *migration),
        Command::ReportMigrationFailed { report, vm, migration, detail } => {
            migration::failed(context, report, *vm, *migration, detail)
        }

        Command::VmSuspend { vm } => suspension::start(context, *vm),
        Command::ReportVmSuspended { report, vm, suspension, bytes } => {
            suspension::completed(context, report, *vm, *suspension, *bytes)
        }
        Command::ReportSuspensionFailed { report, vm, suspension, detail } => {
            suspension::failed(context, report, *vm, *suspension, detail)
        }

        Command::VoterCount { voters } => site::voter_count(context, *voters),
        Command::SiteRecover { generation, ca } => recover::site(context, *generation, *ca),
        Command::FeatureLevelActivate { level } => site::feature_level_activate(context, *level),

        Command::SiteUpgrade { hosts, reboot } => upgrade::order(context, hosts, *reboot),
        Command::SiteUpgradeStop => upgrade::stop(context),
        Command::HostUpgrade { host } => upgrade::begin(context, *host),
        Command::ReportUpgrade { host, order, failure } => upgrade::ended(context, *host, *order, failure.as_deref()),

        Command::EventsTrim { upto } => site::events_trim(context, *upto),

        Command::NetworkCreate { name, settings } => network::create(context, name, settings),
        Command::NetworkChange { name, settings } => network::change(context, name, settings),
        Command::NetworkRemove { name } => network::remove(context, name),
        Command::ReportOverlay { host, boot, status } => network::report_overlay(context, *host, *boot, status),
        Command::ReportFirewallRestored { host } => network::report_firewall_restored(context, *host),
        Command::PhysicalNetworkCreate { name, settings } => network::physical::create(context, name, settings),
        Command::PhysicalNetworkChange { name, settings } => network::physical::change(context, name, settings),
        Command::NicProfileSet { network, name, settings } => {
            network::profiles::set(context, network, name, settings.as_ref())
        }
        Command::BridgeAdopt { bridge, network, mtu } => network::physical::adopt(context, bridge, network, *mtu),
        Command::MacPoolSet { cluster, ranges } => network::macs::set_pool(context, *cluster, ranges),
        Command::VmLink { vm, nic, is_up } => network::links::set(context, *vm, nic, *is_up),
        Command::HostNetwork(command) => network::hosts::dispatch(context, command),
        Command::Inbound(command) => network::inbound::dispatch(context, command),
        Command::Traffic(command) => network::policies::dispatch(context, command),

        Command::Inventory(command) => dispatch_inventory(context, command),

        Command::Storage(command) => storage::dispatch(context, command),
        Command::Backup(command) => storage::backup::dispatch(context, command),
        Command::SpmGrant { data_center, host } => spm::grant(context, *data_center, *host),
        Command::SpmRelease { data_center } => spm::release(context, *data_center),
    }
}

fn dispatch_inventory(context: &Context<'_>, command: &InventoryCommand) -> Result<Decided, Rejection> {
    use InventoryCommand::*;
    match command {
        ClusterCreate { name, settings, data_center } => cluster::create(context, name, settings, *data_center),
        ClusterChange { cluster, name, description, cpu_model, isolated } => {
            cluster::change(context, *cluster, name.as_deref(), description.as_deref(), *cpu_model, *isolated)
        }
        ClusterRemove { cluster } => cluster::remove(context, *cluster),
        QuotaSet { cluster, quota } => quota::set(context, *cluster, *quota),
        MemoryPolicySet { cluster, ballooning, ksm } => {
            cluster::set_memory_policy(context, *cluster, *ballooning, *ksm)
        }
        HostClusterSet { host, cluster } => cluster::move_host(context, *host, *cluster),
        VmClusterSet { vm, cluster } => cluster::move_vm(context, *vm, *cluster),
        Annotate { object, values } => annotations::set(context, *object, values),
        VmMetadataSet { vm, change } => metadata::set(context, *vm, change),
        VmReboot { vm } => reboot::request(context, *vm),
        VmClone { cluster, name, from, full, domain, change } => {
            storage::clone_into(context, Some(*cluster), name, *from, *full, *domain, change)
        }
        DataCenterCreate { name } => data_center::create(context, name),
        DataCenterRename { data_center, name } => data_center::rename(context, *data_center, name),
        DataCenterRemove { data_center } => data_center::remove(context, *data_center),
        DomainDataCenterSet { domain, data_center } => data_center::move_domain(context, *domain, *data_center),
        InstanceTypeSet { name, is_new, description, vcpus, memory_mib } => {
            instance_type::set(context, name, *is_new, description.as_deref(), *vcpus, *memory_mib)
        }
        InstanceTypeRemove { name } => instance_type::remove(context, name),
        CustomRoleSet { name, is_new, description, permissions } => {
            custom_role::set(context, name, *is_new, description.as_deref(), permissions.as_ref())
        }
        CustomRoleRemove { name } => custom_role::remove(context, name),
        CustomRoleGrant { role, principal, scope, is_granted } => {
            custom_role::grant(context, role, principal, *scope, *is_granted)
        }
        CreateWithId { id, object } => chosen_id::create(context, *id, object),
    }
}

fn place_with_objections(
    context: &Context<'_>,
    placing: &Placing,
    objections: &[Objection],
) -> Result<Decided, Rejection> {
    let level = context.state.feature_level();
    if level < 4 {
        return Err(Rejection::FeatureLevel { needed: 4, level });
    }
    check_objections(objections)?;
    let context = Context { objections, ..*context };
    match *placing {
        Placing::Start { vm, host } => vm::start(&context, vm, host),
        Placing::Place { vm } => vm::place(&context, vm),
        Placing::Migrate { vm, host } => migration::start(&context, vm, host),
    }
}

fn check_objections(objections: &[Objection]) -> Result<(), Rejection> {
    if objections.len() > Objection::MAX {
        return Err(form::invalid("objections", format!("at most {} are allowed", Objection::MAX)));
    }
    objections.iter().try_for_each(|it| form::text("objection", &it.why, Objection::MAX_WORDS))
}

fn check_idempotency_key(request: &Request) -> Result<(), Rejection> {
    let Some(idempotency) = &request.idempotency else { return Ok(()) };
    if idempotency.key.is_empty() || idempotency.key.len() > IdempotencyKey::MAX_LEN {
        return Err(form::invalid("idempotency key", format!("must be 1 to {} bytes long", IdempotencyKey::MAX_LEN)));
    }
    Ok(())
}
