//! The batches that turn a log from a repository into a site with one new host (`quorate site restore`, ADR 49). They
//! are decided before hostd starts, so that no task ever acts on the old state.

use super::storage::backup::site::remove_all_storage;
use super::{Context, Decided, FEATURE_LEVEL, host, network, recover, vm};
use crate::backup::{BackupRetention, BackupSchedule, Replica, ReplicaRole, Repository};
use crate::batch::{Batch, SealedBatch};
use crate::command::{Actor, Command, HostCandidate, Request};
use crate::event::{
    BackupScheduleDefined, BackupScheduleRemoved, CustomRoleDefined, CustomRoleRevoked, DirectoryDefined,
    DirectoryFiltersChanged, DirectoryRemoved, Event, FeatureLevelActivated, HostJoined, ReplicaChanged,
    ReplicaRemoved, RepositoryDefined, RepositoryRemoved, RoleGranted, RoleRevoked, SiteRecovered, SiteRestored,
    TokenRevoked, TotpDisabled, TotpEnabled, UserDefined, UserRemoved, WebhookDefined, WebhookRemoved,
};
use crate::evolve::{At, evolve};
use crate::fold::Fold;
use crate::ids::HostId;
use crate::rejection::Rejection;
use crate::state::{Fingerprint, State, StopMode, TokenPurpose, TokenStatus, User};

/// Keeps a batch of users with many groups below the size limit.
const BATCH_EVENTS: usize = 256;

pub struct SiteRestore<'a> {
    /// The newest state in the repository, whose revocations apply even if an older one is restored.
    pub newest: &'a State,
    pub host: HostCandidate,
    pub ca: Fingerprint,
    /// The repository that holds the log, at the location where it was found.
    pub repository: (String, Repository),
    pub now_ms: u64,
}

type Rule<'a> = &'a dyn Fn(&Context<'_>) -> Result<Decided, Rejection>;

impl SiteRestore<'_> {
    /// Appends the batches to `fold`, and returns them with the id of the new host.
    pub fn apply(&self, fold: &mut Fold) -> Result<(HostId, Vec<SealedBatch>), Rejection> {
        host::check_candidate(&self.host)?;
        let (origin, stamp) = (HostId(fold.head.seq.next().0), fold.stamp.advance(self.now_ms));
        let events = self.events(fold, origin)?;
        let append = |events: &[Event]| {
            let (previous, actor, events) = (fold.head, Actor::Root(origin), events.to_vec());
            let batch = Batch { previous, stamp, actor, origin, idempotency: None, created: None, events };
            let sealed = batch.seal();
            fold.append(&batch, &sealed);
            sealed
        };
        Ok((origin, events.chunks(BATCH_EVENTS).map(append).collect()))
    }

    fn events(&self, fold: &Fold, origin: HostId) -> Result<Vec<Event>, Rejection> {
        let site = fold.state.site.as_ref().ok_or(Rejection::NotInitialised)?;
        let cluster = fold.state.default_cluster().ok_or(Rejection::NotInitialised)?;
        let (generation, ca) =
            (self.newest.site.as_ref().map_or(0, |it| it.generation).max(site.generation) + 1, self.ca);
        let command = Command::SiteRecover { generation, ca };
        let request = Request { actor: Actor::Duty(origin), origin, idempotency: None, command };
        let (seq, stamp) = (fold.head.seq.next(), fold.stamp.advance(self.now_ms));
        let (mut state, mut all) = (fold.state.clone(), Vec::new());
        // Returns whether the rule has changed anything.
        let mut run = |rule: Rule<'_>| {
            let context = Context { state: &state, request: &request, seq, stamp, objections: &[], chosen_id: None };
            let mut events = rule(&context)?.events;
            network::addresses::reconcile(&context, &mut events)?;
            events.iter().for_each(|event| evolve(&mut state, event, At { seq, at_ms: stamp.at_ms }));
            all.extend_from_slice(&events);
            Ok::<_, Rejection>(!events.is_empty())
        };
        if site.feature_level < FEATURE_LEVEL {
            run(&|_| Ok(Decided::one(FeatureLevelActivated { level: FEATURE_LEVEL })))?;
        }
        run(&|_| Ok(Decided::one(SiteRecovered { generation, host: origin, ca })))?;
        while run(&|context| recover::site(context, generation, ca))? {}
        let own: Vec<Event> = vec![
            HostJoined { host: origin, cluster, candidate: self.host.clone() }.into(),
            SiteRestored { site: site.id, seq: fold.head.seq, at_ms: fold.stamp.at_ms }.into(),
        ];
        run(&|_| Ok(Decided::many(own.clone())))?;
        run(&remove_all_storage)?;
        for (id, _) in fold.state.vms.iter() {
            // A VM that a job was creating is gone with that job.
            run(&|context| {
                context.vm(*id).map_or(Ok(Decided::nothing()), |_| vm::stop(context, *id, StopMode::PowerOff))
            })?;
        }
        for revocations in [revoked_tokens, revoked_roles, revoked_users, external_services, replicas] {
            run(&|context| Ok(Decided::many(revocations(context.state, self.newest))))?;
        }
        let (name, definition) = &self.repository;
        run(&|_| Ok(Decided::one(RepositoryDefined { name: name.clone(), definition: definition.clone() })))?;
        run(&|context| Ok(Decided::many(backup_schedules(context.state, self.newest))))?;
        Ok(all)
    }
}

/// Tokens are compared by their hashes, because a recovery in between may have reused their ids.
fn revoked_tokens(state: &State, newest: &State) -> Vec<Event> {
    let revoked = state.tokens.iter().filter(|(id, token)| {
        let later = newest.tokens.get(*id).filter(|it| it.secret_hash == token.secret_hash);
        let survives = later.is_some_and(|it| it.status == TokenStatus::Valid);
        token.status == TokenStatus::Valid
            && (!survives || token.purpose == TokenPurpose::Join || state.sessions.contains(*id))
    });
    revoked.map(|(token, _)| TokenRevoked { token: *token }.into()).collect()
}

fn revoked_roles(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (key, role) in state.roles.iter() {
        let (principal, scope) = key.clone();
        match newest.roles.get(key) {
            None => events.push(RoleRevoked { principal, scope, role: *role }.into()),
            Some(lower) if lower < role => events.push(RoleGranted { principal, scope, role: *lower }.into()),
            Some(_) => {}
        }
    }
    for (key, ()) in state.custom_grants.iter().filter(|(key, _)| !newest.custom_grants.contains(*key)) {
        let (principal, scope, role) = key.clone();
        events.push(CustomRoleRevoked { principal, scope, role }.into());
    }
    for (name, role) in state.custom_roles.iter() {
        if let Some(later) = newest.custom_roles.get(name).filter(|it| !role.permissions.is_subset(&it.permissions)) {
            let mut definition = role.clone();
            definition.permissions.retain(|permission| later.permissions.contains(permission));
            events.push(CustomRoleDefined { name: name.clone(), definition }.into());
        }
    }
    events
}

/// A password or a second factor that was replaced counts as revoked, so users keep their newest ones.
fn revoked_users(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (name, known) in state.users.iter() {
        let user = name.clone();
        let Some(later) = newest.users.get(name) else {
            events.push(UserRemoved { user }.into());
            continue;
        };
        let definition = User {
            groups: &known.groups & &later.groups,
            disabled: known.disabled || later.disabled,
            password: later.password.clone(),
            ..known.clone()
        };
        if definition != *known {
            events.push(UserDefined { user: name.clone(), definition }.into());
        }
        match newest.totp.get(name).cloned() {
            same if same.as_ref() == state.totp.get(name) => {}
            Some(it) => {
                let (secret, step, recovery_codes) = (it.secret, it.last_step, it.recovery_codes);
                events.push(TotpEnabled { user, secret, step, recovery_codes }.into());
            }
            None => events.push(TotpDisabled { user }.into()),
        }
    }
    events
}

/// Directories, webhooks and repositories get their newest definitions, because a former one may not be trusted.
fn external_services(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for name in
        state.directory_filters.changed(&newest.directory_filters).filter(|name| state.directories.contains(name))
    {
        let filters = newest.directory_filters.get(name).cloned().unwrap_or_default();
        events.push(DirectoryFiltersChanged { name: name.clone(), filters }.into());
    }
    for name in state.directories.changed(&newest.directories).filter(|name| state.directories.contains(name)).cloned()
    {
        events.push(match newest.directories.get(&name).cloned() {
            Some(directory) => DirectoryDefined { name, directory }.into(),
            None => DirectoryRemoved { name }.into(),
        });
    }
    for name in state.webhooks.changed(&newest.webhooks).filter(|name| state.webhooks.contains(name)).cloned() {
        events.push(match newest.webhooks.get(&name).cloned() {
            Some(webhook) => WebhookDefined { name, webhook }.into(),
            None => WebhookRemoved { name }.into(),
        });
    }
    for name in state.repositories.changed(&newest.repositories).cloned() {
        events.push(match newest.repositories.get(&name).cloned() {
            Some(definition) => RepositoryDefined { name, definition }.into(),
            None => RepositoryRemoved { name }.into(),
        });
    }
    events
}

/// The repositories do not go back in time, so a former schedule would expire backups that the newest one keeps. A former
/// count that is higher stays, because the restore may be meant to undo its reduction.
fn backup_schedules(state: &State, newest: &State) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for (name, known) in state.backup_schedules.iter() {
        let Some(later) = newest.backup_schedules.get(name) else {
            events.push(BackupScheduleRemoved { name: name.clone() }.into());
            continue;
        };
        let keep = BackupRetention {
            last: known.keep.last.max(later.keep.last),
            daily: known.keep.daily.max(later.keep.daily),
            weekly: known.keep.weekly.max(later.keep.weekly),
            monthly: known.keep.monthly.max(later.keep.monthly),
            yearly: known.keep.yearly.max(later.keep.yearly),
        };
        let mut definition = BackupSchedule { keep, ..later.clone() };
        // A VM that was deleted later returns to its schedules.
        definition.vms.extend(known.vms.iter().filter(|vm| !later.all && !newest.vms.contains(vm)));
        definition.excluded.extend(known.excluded.iter().filter(|vm| !newest.vms.contains(vm)));
        definition.vms.retain(|vm| state.vms.contains(vm));
        definition.excluded.retain(|vm| state.vms.contains(vm));
        if definition != *known {
            events.push(BackupScheduleDefined { name: name.clone(), definition }.into());
        }
    }
    events
}

/// Other sites have acted on the newest claims, so older roles must not return. Planned failovers end.
fn replicas(state: &State, newest: &State) -> Vec<Event> {
    let disabled = state.replicas.iter().filter(|(vm, _)| newest.vms.contains(vm) && !newest.replicas.contains(vm));
    let mut events: Vec<Event> = disabled.map(|(vm, _)| ReplicaRemoved { vm: *vm }.into()).collect();
    let deleted = state.replicas.iter().filter(|(vm, _)| !newest.vms.contains(vm) && !newest.replicas.contains(vm));
    for (vm, known) in newest.replicas.iter().chain(deleted) {
        let role = if known.is_following() { ReplicaRole::Standby } else { ReplicaRole::Primary };
        let replica = Replica { role, applied: None, update: None, is_recovered: true, ..known.clone() };
        events.push(ReplicaChanged { vm: *vm, replica: Box::new(replica) }.into());
    }
    events
}
