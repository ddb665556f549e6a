//! Once the failures are repaired, every job ends, and everything can be deleted with nothing left.

use serde_json::{Value, json};
use statemachine::command::{Actor, VmMetadataChange};
use statemachine::project::OwnedObject;
use statemachine::state::{AdministrativeState, Liveness, Principal, StateEntry};
use statemachine::storage::DomainPhase;
use statemachine::{State, quota};

use super::{Check, CheckResult, Finding};
use crate::kinds::with_defaults;
use crate::world::World;

const MAX_ROUNDS: usize = 50;

type Commands = Vec<(&'static str, Value)>;

/// One command for each entry of a map that meets the condition.
macro_rules! for_entries {
    ($state:ident; $($entry:pat in $map:ident $(if $condition:expr)? => $kind:literal $fields:tt;)*) => {{
        let mut commands = Commands::new();
        $(for $entry in $state.$map.iter() {
            commands.extend(Some(($kind, json!($fields)))$(.filter(|_| $condition))?);
        })*
        commands
    }};
}

/// Brings back all hosts and domains, and waits for the work in progress.
pub(crate) fn repair(world: &mut World) -> CheckResult {
    let state = world.state().clone();
    for (host, _) in state.hosts.iter().filter(|(_, it)| it.liveness != Liveness::Alive) {
        let _ = world.submit_as(Actor::LeaderTask(world.leader()), "HostRecover", json!({"host": host}))?;
    }
    for ((host, domain), _) in state.domain_errors.iter() {
        let fields = json!({"host": host, "report": {"Reach": {"domain": domain}}});
        let _ = world.submit_as(Actor::Host(*host), "Storage.Report", fields)?;
    }
    repeat_until_stable(world, repair_commands).map(drop)
}

fn repair_commands(state: &State) -> Commands {
    for_entries! { state;
        (host, it) in host_networks if it.pending.is_some() => "HostNetwork.Cancel" {"host": host};
        (host, _) in power_saving_hosts => "HostMaintenance" {"host": host};
        (host, it) in hosts if it.administrative != AdministrativeState::Active => "HostActivate" {"host": host};
        // The last host of a data center may be barred from becoming its SPM.
        (host, it) in hosts if it.spm_priority < 0 => "HostChange" {"host": host, "change": {"spm_priority": 5}};
        (domain, it) in domains if it.phase != DomainPhase::Active
            => "Storage.DomainChange" {"domain": domain, "change": {"phase": "active"}};
        // Its only host is gone.
        (disk, it) in disks if state.settings_of_disk(*disk).delete_protected
            && state.domains.get(&it.domain).is_some_and(|domain| !has_host(state, domain))
            => "Storage.DiskSettingsChange" {"disk": disk, "settings": [{"delete_protected": false}]};
        (domain, it) in domains if !has_host(state, it) => "Storage.DomainRemove" {"domain": domain, "force": true};
        (job, it) in jobs if it.waits_for_client() => "Storage.DiskOverwriteCommit" {"job": job};
        // These wait for a timeout if their guest cannot start.
        (vm, _) in drills => "Backup.DrillCancel" {"vm": vm};
    }
}

fn has_host(state: &State, domain: &statemachine::storage::Domain) -> bool {
    let mut hosts =
        state.hosts.iter().map(|(id, _)| *id).filter(|id| !state.is_outside_data_center(*id, domain.data_center));
    hosts.any(|id| domain.location.local_host().is_none_or(|only| only == id))
}

pub(crate) fn check(world: &mut World) -> CheckResult {
    repair(world)?;
    let state = world.state();
    let jobs = state.jobs.values().map(|it| format!("{it:?}"));
    let tasks = state.backup_tasks.values().map(|it| format!("{it:?}"));
    if let Some(work) = jobs.chain(tasks).chain(state.migrations.values().map(|it| format!("{it:?}"))).next() {
        return Check::JobsEnd.fail(format!("this does not end on a healthy site: {work}"));
    }
    delete_all(world, workload_deletions)?;
    let state = world.state();
    // Deleting the domain would hide it.
    if let Some(volume) = state.volumes.values().next() {
        return Check::Teardown.fail(format!("a volume is left: {volume:?}"));
    }
    if let Some(usage) = quota::project_usage(state, state.project_ids()).values().find(|it| **it != Default::default())
    {
        return Check::Teardown.fail(format!("quota is still in use: {usage:?}"));
    }
    delete_all(world, infrastructure_deletions)?;
    let leftover = world.state().entries().find(|entry| !is_permanent(entry));
    leftover.map_or(Ok(()), |entry| Check::Teardown.fail(format!("an entry is left: {entry:?}")))
}

/// Submits commands until they have no more effect, so their order does not matter. Returns the last rejections.
fn repeat_until_stable(world: &mut World, commands: fn(&State) -> Commands) -> Result<Vec<String>, Finding> {
    for _ in 0..MAX_ROUNDS {
        let (digest, mut rejections) = (world.state().digest(), Vec::new());
        for (kind, fields) in commands(world.state()) {
            rejections
                .extend(world.submit_as_root(kind, fields)?.err().map(|rejection| format!("{kind}: {rejection}")));
        }
        world.run_until_idle()?;
        if world.state().digest() == digest {
            return Ok(rejections);
        }
    }
    Check::Teardown.fail(format!("these never finish: {}", json!(commands(world.state()))))
}

fn delete_all(world: &mut World, commands: fn(&State) -> Commands) -> CheckResult {
    let rejections = repeat_until_stable(world, commands)?;
    if rejections.is_empty() { Ok(()) } else { Check::Teardown.fail(rejections.join(" | ")) }
}

fn workload_deletions(state: &State) -> Commands {
    let unprotect = with_defaults::<VmMetadataChange>(json!({"delete_protected": false}));
    for_entries! { state;
        (name, _) in pools => "Storage.PoolRemove" {"name": name};
        (name, _) in backup_schedules => "Backup.ScheduleRemove" {"name": name};
        (vm, _) in replicas => "Backup.Standby.Cancel" {"vms": [vm]};
        (vm, _) in replicas => "Backup.Standby.Disable" {"vms": [vm]};
        (vm, it) in vm_metadata if it.delete_protected => "Inventory.VmMetadataSet" {"vm": vm, "change": unprotect};
        (disk, _) in disks if state.settings_of_disk(*disk).delete_protected
            => "Storage.DiskSettingsChange" {"disk": disk, "settings": [{"delete_protected": false}]};
        (vm, _) in vm_imports => "VmImport.Remove" {"vm": vm, "force": true};
        (vm, _) in vms => "VmStop" {"vm": vm, "mode": "power_off"};
        (vm, _) in vms => "VmDelete" {"vm": vm};
        (template, _) in templates => "Storage.TemplateRemove" {"template": template};
        (disk, _) in disks => "Storage.DiskRemove" {"disk": disk};
    }
}

/// Leaves the first host, with its cluster and the default one.
fn infrastructure_deletions(state: &State) -> Commands {
    let first_host = state.hosts.iter().next();
    let kept_clusters = [first_host.map(|(_, it)| it.cluster), state.clusters.iter().next().map(|(id, _)| *id)];
    for_entries! { state;
        (group, _) in affinity_groups => "AffinityGroupRemove" {"group": group};
        (ip, _) in floating_ips => "Inbound.FloatingRemove" {"ip": ip};
        (name, _) in networks => "NetworkRemove" {"name": name};
        (name, _) in physical_networks => "NetworkRemove" {"name": name};
        (name, it) in security_groups => "Traffic.GroupChange" {"name": name, "allow": [], "revoke": it.rules};
        (name, it) in extended_rules => "Traffic.GroupRulesChange" {"name": name, "add": [], "remove": it};
        (name, _) in address_sets => "Traffic.AddressSetRemove" {"name": name};
        (name, _) in security_groups => "Traffic.GroupRemove" {"name": name};
        (name, _) in repositories => "Backup.RepositoryRemove" {"name": name};
        (domain, it) in domains
            => "Storage.DomainRemove" {"domain": domain, "force": it.phase == DomainPhase::Uninitialized};
        (domain, _) in domain_reservations => "Storage.DomainSetReservations" {"domain": domain, "is_enabled": false};
        (domain, _) in domains => "Storage.DomainChange" {"domain": domain, "change": {"phase": "detached"}};
        (project, _) in projects => "Project.Remove" {"project": project};
        (user, _) in users => "UserRemove" {"user": user};
        ((principal, scope), _) in roles if matches!(principal, Principal::Group(_))
            => "RoleSet" {"principal": principal, "scope": scope};
        (name, _) in directories => "DirectoryRemove" {"name": name};
        (name, _) in custom_roles => "Inventory.CustomRoleRemove" {"name": name};
        (name, _) in instance_types => "Inventory.InstanceTypeRemove" {"name": name};
        (name, _) in device_mappings => "HostDevice.DeleteMapping" {"name": name};
        (lun, _) in luns => "Lun.Delete" {"lun": lun};
        (name, _) in image_sources => "Storage.ImageSourceRemove" {"name": name};
        (name, _) in webhooks => "WebhookRemove" {"name": name};
        _ in api_addresses => "Inbound.ApiSet" {};
        _ in site_certificates => "Auth.CertificateRemove" null;
        (host, _) in hosts if state.domains.is_empty() && first_host.is_some_and(|it| it.0 != host)
            => "HostMaintenance" {"host": host};
        (host, _) in hosts if first_host.is_some_and(|it| it.0 != host) => "HostRemove" {"host": host};
        (cluster, _) in clusters if !kept_clusters.contains(&Some(*cluster))
            => "Inventory.ClusterRemove" {"cluster": cluster};
        (id, _) in data_centers if state.clusters.values().all(|it| it.data_center != *id)
            => "Inventory.DataCenterRemove" {"data_center": id};
    }
}

/// A new map counts as a leftover until it is listed here.
#[rustfmt::skip]
fn is_permanent(entry: &StateEntry) -> bool {
    use StateEntry::*;
    match entry {
        Site(_) | Leader(..) | Disarmed(..) | LastVni(..) | DataCenter(..) => true,
        // A setting of the site, and its confirmations by the remaining hosts.
        FailoverSetting(..) | FailoverConfirmation(..) => true,
        // Of the remaining clusters.
        Cluster(..) | ClusterOptions(..) | ClusterSettings(..) | MigrationPolicy(..) | MemoryPolicy(..) | Quota(..)
        | MacPool(..) | NetworkRole(..) | PowerSavingSettings(..) => true,
        // Of the remaining host.
        Host(_, host) => host.usage == Default::default(),
        Processor(..) | Machine(..) | HostTopology(..) | HostLabels(..) | BusyHost(..) | Upgrade(..) | Fencings(..)
        | FenceDevices(..) | FenceDeviceChecks(..) | FailingFenceDevices(..) | PowerOrder(..) | StoppedService(..)
        | SuspendedWatchdog(..) | HostOverlay(..) | HostNetwork(..) | HostDevices(..) | VfCount(..)
        | HostCapabilities(..) | HostAddresses(..) | PathFailures(..) | HostNetworkOptions(..)
        | SealingKeyHolder(..) => true,
        // A deleted domain keeps its data, and may be imported again.
        DomainKey(..) | ConfirmedDomainKey(..) => true,
        // History.
        RemovedHost(..) | History(..) | Token(..) | Session(..) | TokenUser(..) | TokenCreator(..) | TokenIssuers(..) | EndedJob(..)
        | TpmReset(..) | EndedBackupTask(..) | BackupGroup(..) | ExternalEventId(..) | Remembered(..) => true,
        // Of ended tasks, and of the disks of a deleted domain, which an import returns to their project.
        Owner(object, _) | ProjectObject((_, object), ()) => object.is_task() || matches!(object, OwnedObject::Disk(_)),
        _ => false,
    }
}
