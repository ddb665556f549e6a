//! The batches that turn a log from a repository into a site with one new host (`quorate site restore`, ADR 49). They
//! are decided before hostd starts, so that no task ever acts on the old state.

mod credentials;
mod guest_access;
mod projects;
mod security_groups;

use super::storage::backup::site::remove_all_storage;
use super::{Context, Decided, FEATURE_LEVEL, host, network, recover, vm};
use crate::backup::{BackupRetention, BackupSchedule, Replica, ReplicaRole, Repository};
use crate::batch::{Batch, EncodedBatch};
use crate::command::{Actor, Command, HostCandidate, Request};
use crate::event::{
    BackupScheduleDefined, BackupScheduleGroupingChanged, BackupScheduleRemoved, Event, FeatureLevelActivated,
    HostJoined, ReplicaChanged, ReplicaRemoved, RepositoryConfigured, RepositoryDefined, SiteRecovered, SiteRestored,
};
use crate::evolve::{BatchPosition, evolve};
use crate::fold::Fold;
use crate::ids::HostId;
use crate::rejection::Rejection;
use crate::state::{Fingerprint, State, StopMode};
use crate::storage::{DomainId, DomainKey};

/// Keeps a batch of users with many groups below the size limit.
const MAX_BATCH_EVENTS: usize = 256;

pub struct SiteRestore<'a> {
    /// The newest state in the repository, whose revocations apply even if an older one is restored.
    pub newest_state: &'a State,
    pub host: HostCandidate,
    pub ca: Fingerprint,
    /// The repository that holds the log, at the location where it was found.
    pub repository: (String, Repository),
    pub now_ms: u64,
}

type Rule<'a> = &'a dyn Fn(&Context<'_>) -> Result<Decided, Rejection>;

/// Takes the restored and the newest state, and returns the events that repeat the revocations in between.
type Revocation = fn(&State, &State) -> Vec<Event>;

/// Each map that `maps!` declares with `restore limited` needs a rule here or in [`SiteRestore::events`].
const REVOCATIONS: &[Revocation] = &[
    credentials::revoked_tokens,
    credentials::revoked_roles,
    credentials::revoked_users,
    credentials::sync_external_services,
    credentials::sync_directory_identities,
    credentials::sync_site_certificate,
    guest_access::reapply_cluster_isolation,
    projects::restrict_grants,
    projects::restrict_device_grants,
    projects::sync_owners,
    projects::sync_required_groups,
    guest_access::revoke_inbound_access,
    security_groups::restrict_rules_and_sets,
    guest_access::restrict_overlays,
    guest_access::restrict_nic_profiles,
    guest_access::restrict_extra_addresses,
    guest_access::restrict_vm_definitions,
    sync_replicas,
    super::vm_import::after_site_restore,
    sync_domain_keys,
    sync_luns,
];

impl SiteRestore<'_> {
    /// Appends the batches to `fold`, and returns them with the id of the new host.
    pub fn apply(&self, fold: &mut Fold) -> Result<(HostId, Vec<EncodedBatch>), Rejection> {
        host::check_candidate(&self.host)?;
        let (origin, stamp) = (HostId(fold.head.seq.next().0), fold.stamp.advance(self.now_ms));
        let events = self.events(fold, origin)?;
        let append = |events: &[Event]| {
            let (previous, actor, events) = (fold.head, Actor::Root(origin), events.to_vec());
            let batch = Batch { previous, stamp, actor, origin, idempotency: None, created: None, events };
            let encoded = batch.encode();
            fold.append(&batch, &encoded);
            encoded
        };
        let is_large = |event: &Event| {
            matches!(
                event,
                Event::VmSpecChanged(_)
                    | Event::SecurityGroupDefined(_)
                    | Event::ExtendedRulesDefined(_)
                    | Event::AddressSetDefined(_)
                    | Event::VmImportChanged(_)
                    | Event::PhysicalNetworkDefined(_)
            )
        };
        let batches = events.chunks(MAX_BATCH_EVENTS).flat_map(|chunk| chunk.split_inclusive(is_large));
        Ok((origin, batches.map(append).collect()))
    }

    fn events(&self, fold: &Fold, origin: HostId) -> Result<Vec<Event>, Rejection> {
        let site = fold.state.site.as_ref().ok_or(Rejection::NotInitialised)?;
        let cluster = fold.state.default_cluster().ok_or(Rejection::NotInitialised)?;
        let (generation, ca) =
            (self.newest_state.site.as_ref().map_or(0, |it| it.generation).max(site.generation) + 1, self.ca);
        let command = Command::SiteRecover { generation, ca };
        let request = Request { actor: Actor::LeaderTask(origin), origin, idempotency: None, command };
        let (seq, stamp) = (fold.head.seq.next(), fold.stamp.advance(self.now_ms));
        let (mut state, mut all_events) = (fold.state.clone(), Vec::new());
        // Returns whether the rule has changed anything.
        let mut apply_rule = |rule: Rule<'_>| {
            let context = Context {
                state: &state,
                request: &request,
                seq,
                stamp,
                preflight_failures: &[],
                chosen_id: None,
                project: None,
                encrypts_new_disks: false,
            };
            let mut events = rule(&context)?.events;
            network::addresses::reconcile(&context, &mut events)?;
            events.iter().for_each(|event| evolve(&mut state, event, BatchPosition { seq, at_ms: stamp.at_ms }));
            all_events.extend_from_slice(&events);
            Ok::<_, Rejection>(!events.is_empty())
        };
        if site.feature_level < FEATURE_LEVEL {
            apply_rule(&|_| Ok(Decided::one(FeatureLevelActivated { level: FEATURE_LEVEL })))?;
        }
        apply_rule(&|_| Ok(Decided::one(SiteRecovered { generation, host: origin, ca })))?;
        while apply_rule(&|context| recover::recover_site(context, generation, ca))? {}
        let restore_events: Vec<Event> = vec![
            HostJoined { host: origin, cluster, candidate: self.host.clone() }.into(),
            SiteRestored { site: site.id, seq: fold.head.seq, at_ms: fold.stamp.at_ms }.into(),
        ];
        apply_rule(&|_| Ok(Decided::many(restore_events.clone())))?;
        apply_rule(&remove_all_storage)?;
        for (id, _) in fold.state.vms.iter() {
            // A VM that a job was creating is gone with that job.
            apply_rule(&|context| {
                context.vm(*id).map_or(Ok(Decided::nothing()), |_| vm::stop(context, *id, StopMode::PowerOff))
            })?;
        }
        for revocations in REVOCATIONS {
            apply_rule(&|context| Ok(Decided::many(revocations(context.state, self.newest_state))))?;
        }
        apply_rule(&|context| Ok(Decided::many(guest_access::reapply_cluster_moves(context, self.newest_state))))?;
        let (name, definition) = &self.repository;
        apply_rule(&|_| Ok(Decided::one(RepositoryDefined { name: name.clone(), definition: definition.clone() })))?;
        apply_rule(&|context| Ok(Decided::many(sync_repository_settings(context.state, self.newest_state))))?;
        apply_rule(&|context| Ok(Decided::many(sync_backup_schedules(context.state, self.newest_state))))?;
        Ok(all_events)
    }
}

/// The repositories do not go back in time, so a former schedule would expire backups that the newest one keeps. A former
/// count that is higher stays, because the restore may be meant to undo its reduction.
fn sync_backup_schedules(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (name, restored_schedule) in state.backup_schedules.iter() {
        let Some(newest_schedule) = newest.backup_schedules.get(name) else {
            events.push(BackupScheduleRemoved { name: name.clone() }.into());
            continue;
        };
        let mut definition = BackupSchedule {
            keep: longer_retention(restored_schedule.keep, newest_schedule.keep),
            ..newest_schedule.clone()
        };
        // A VM that was deleted later returns to its schedules.
        definition
            .vms
            .extend(restored_schedule.vms.iter().filter(|vm| !newest_schedule.all && !newest.vms.contains(vm)));
        definition.excluded.extend(restored_schedule.excluded.iter().filter(|vm| !newest.vms.contains(vm)));
        definition.vms.retain(|vm| state.vms.contains(vm));
        definition.excluded.retain(|vm| state.vms.contains(vm));
        if definition != *restored_schedule {
            events.push(BackupScheduleDefined { name: name.clone(), definition }.into());
        }
        let is_group = newest.group_schedules.contains(name);
        if is_group != state.group_schedules.contains(name) {
            events.push(BackupScheduleGroupingChanged { name: name.clone(), is_group }.into());
        }
    }
    events
}

/// Like the repositories, their settings are the newest ones. A copy job keeps the higher counts, as a schedule does.
fn sync_repository_settings(state: &State, newest: &State) -> Vec<Event> {
    let changed = state.repository_settings.changed(&newest.repository_settings);
    let configure = |name: &String| {
        let mut settings = newest.repository_settings.get(name).cloned().unwrap_or_default();
        if let Some((job, restored_job)) = settings.copy.as_mut().zip(state.copy_job(name)) {
            job.keep = longer_retention(restored_job.keep, job.keep);
        }
        RepositoryConfigured { name: name.clone(), settings }.into()
    };
    changed.filter(|name| state.repositories.contains(*name)).map(configure).collect()
}

fn longer_retention(left: BackupRetention, right: BackupRetention) -> BackupRetention {
    BackupRetention {
        last: left.last.max(right.last),
        daily: left.daily.max(right.daily),
        weekly: left.weekly.max(right.weekly),
        monthly: left.monthly.max(right.monthly),
        yearly: left.yearly.max(right.yearly),
    }
}

/// The domains do not go back in time, so their import needs the newest keys.
fn sync_domain_keys(state: &State, newest: &State) -> Vec<Event> {
    let is_new = |(id, newest_key): &(&DomainId, &DomainKey)| {
        newest_key.secret.is_some() && state.domain_keys.get(id) != Some(newest_key)
    };
    let define = |(id, newest_key): (&DomainId, &DomainKey)| {
        let name = newest.domains.get(id).map_or_else(|| id.to_string(), |domain| domain.name.clone());
        crate::event::DomainKeyDefined { domain: *id, name, definition: newest_key.clone() }.into()
    };
    newest.domain_keys.iter().filter(is_new).map(define).collect()
}

/// The arrays do not go back in time, so a former target or CHAP password must not return.
fn sync_luns(state: &State, newest: &State) -> Vec<Event> {
    let removed = state.luns.iter().filter(|(id, _)| !newest.luns.contains(id));
    let removed =
        removed.map(|(id, restored_lun)| crate::event::LunRemoved { lun: *id, name: restored_lun.name.clone() }.into());
    let defined = newest.luns.iter().filter(|(id, newest_lun)| state.luns.get(id) != Some(newest_lun));
    let defined =
        defined.map(|(id, newest_lun)| crate::event::LunDefined { lun: *id, definition: newest_lun.clone() }.into());
    removed.chain(defined).collect()
}

/// Other sites have acted on the newest claims, so older roles must not return. Planned failovers end.
fn sync_replicas(state: &State, newest: &State) -> Vec<Event> {
    let disabled = state.replicas.iter().filter(|(vm, _)| newest.vms.contains(vm) && !newest.replicas.contains(vm));
    let mut events: Vec<Event> = disabled.map(|(vm, _)| ReplicaRemoved { vm: *vm }.into()).collect();
    let deleted = state.replicas.iter().filter(|(vm, _)| !newest.vms.contains(vm) && !newest.replicas.contains(vm));
    for (vm, stored_replica) in newest.replicas.iter().chain(deleted) {
        let role = if stored_replica.is_standby_side() { ReplicaRole::Standby } else { ReplicaRole::Primary };
        let replica = Replica { role, applied: None, update: None, was_log_recovered: true, ..stored_replica.clone() };
        events.push(ReplicaChanged { vm: *vm, replica: Box::new(replica) }.into());
    }
    events
}
