//! The commands that the leader must submit, as a function of the state. The caller submits them with backoff on its
//! monotonic clock, and `decide` validates each again.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::command::{Command, InboundCommand, StorageCommand};
use crate::decide::{MIN_FEATURE_LEVEL, limits_feature_level};
use crate::evacuation::{self, EvacuationAction};
use crate::fencing;
use crate::ids::{AffinityGroupId, HostId, Seq, VmId};
use crate::scheduler;
use crate::state::{
    AdministrativeState, Affinity, Desired, Liveness, PowerOperation, PowerOutcome, RestartBackoff, State, Vm,
};
use crate::storage::{background_tasks, disks_of};
use crate::{upgrade, view};

const POWER_RETRY_MIN_MS: u64 = 1000;
const POWER_RETRY_MAX_MS: u64 = 60_000;
const POWER_RETRY_MAX_DOUBLINGS: u32 = 6;

/// Commands that are due when `leader` leads.
pub fn pending_commands(state: &State, leader: HostId) -> Vec<Command> {
    let mut commands = site_commands(state, leader);
    commands.extend(placements(state));
    commands
}

/// The due commands that place no VM, and so wait for no preflight check.
pub fn site_commands(state: &State, leader: HostId) -> Vec<Command> {
    let activation = feature_level_activation(state).into_iter();
    // The others would be rejected, and then wait for their backoff.
    if state.feature_level() < MIN_FEATURE_LEVEL {
        return activation.collect();
    }
    activation
        .chain(leader_change(state, leader))
        .chain(power_commands(state))
        .chain(state.next_api_holder(leader).map(|host| InboundCommand::ApiAssign { host }.into()))
        .chain(upgrade::next_host(state, leader).map(|host| Command::HostUpgrade { host }))
        .chain(spm_grants(state, leader))
        .collect()
}

/// Power orders for unreachable hosts that must be powered off, or on again.
fn power_commands(state: &State) -> impl Iterator<Item = Command> {
    let due_actions =
        state.lost_hosts.iter().filter_map(|(host, _)| Some((*host, fencing::next_power_action(state, *host)?)));
    due_actions.map(|(host, (action, proxy))| Command::HostPower { host, action, proxy_host: Some(proxy) })
}

/// Activates the highest level that the leader and every reachable host support. A host that is off to save power
/// counts too, because it could not return otherwise.
fn feature_level_activation(state: &State) -> Option<Command> {
    let counted_hosts =
        state.hosts.iter().filter(|(id, host)| limits_feature_level(state, host) || state.is_saving_power(**id));
    let common_level = counted_hosts.map(|(_, host)| host.facts.feature_level).min()?;
    let site = state.site.as_ref()?;
    (common_level > site.feature_level).then_some(Command::FeatureLevelActivate { level: common_level })
}

/// Records the leader, so that readers of the log can see it.
fn leader_change(state: &State, leader: HostId) -> Option<Command> {
    let site = state.site.as_ref()?;
    (state.leaders.get(&site.id) != Some(&leader)).then_some(Command::LeaderChange { host: leader })
}

/// Placements for VMs that should run and have no permit, by priority. A VM that does not fit is retried with backoff,
/// so it does not block the others.
pub fn placements(state: &State) -> impl Iterator<Item = Command> {
    let mut waiting: Vec<VmId> = state
        .vms
        .iter()
        .filter(|(id, vm)| vm.awaits_placement() && !state.waits_for_storage(**id, vm))
        .map(|(id, _)| *id)
        .collect();
    let groups = if waiting.len() > 1 { hard_affinity_groups(state) } else { BTreeMap::new() };
    // The first VM of a group binds the others to its host, which unrelated VMs must not fill in between.
    waiting.sort_by_key(|vm| (Reverse(state.priority(*vm)), Reverse(groups.get(vm).copied())));
    waiting.into_iter().map(|vm| Command::VmPlace { vm })
}

/// The commands that must be accepted before a waiting VM starts. A dry run of them finds out why it does not.
pub fn start_commands(state: &State, id: VmId, vm: &Vm) -> Vec<Command> {
    let mut commands = vec![Command::VmPlace { vm: id }];
    if state.job_of_vm(id, vm).is_none() {
        commands.extend(state.needs_stateless_reset(id).then(|| StorageCommand::PoolResetVm { vm: id }.into()));
        let unsettled_disks = disks_of(&vm.spec).filter(|disk| state.has_stale_header_risk(*disk));
        commands.extend(unsettled_disks.map(|disk| Command::from(StorageCommand::DiskMerge { disk })));
    }
    commands
}

/// One group for each VM that must share a host with others.
fn hard_affinity_groups(state: &State) -> BTreeMap<VmId, AffinityGroupId> {
    let groups = state.affinity_groups.iter().filter(|(_, group)| group.among_vms == Affinity::Together);
    groups.flat_map(|(id, group)| group.vms.iter().map(|vm| (*vm, *id))).collect()
}

/// The delay before the first attempt of a command: the restart backoff of a guest, or the retry delay of a fence
/// device.
pub fn retry_delay_ms(state: &State, command: &Command) -> u64 {
    match command {
        Command::VmPlace { vm } => state.restart_backoffs.get(vm).map_or(0, RestartBackoff::delay_ms),
        Command::HostPower { host, .. } => state.power_orders.get(host).map_or(0, power_retry_delay_ms),
        Command::Storage(command) => background_tasks::retry_delay_ms(state, command),
        _ => 0,
    }
}

/// A failing fence device is retried with exponential backoff.
fn power_retry_delay_ms(request: &PowerOperation) -> u64 {
    match request.outcome {
        Some(PowerOutcome::Failed(_)) => {
            (POWER_RETRY_MIN_MS << request.previous_failures.min(POWER_RETRY_MAX_DOUBLINGS)).min(POWER_RETRY_MAX_MS)
        }
        _ => 0,
    }
}

/// Migrations of the migratable guests on hosts in maintenance. The caller submits each with backoff regardless of its
/// result, so that a guest that cannot migrate now is not retried constantly.
pub fn evacuations(state: &State) -> impl Iterator<Item = Command> {
    let is_evacuating = |host: &HostId| {
        let host = state.hosts.get(host);
        host.is_some_and(|host| {
            host.administrative == AdministrativeState::Maintenance && host.liveness == Liveness::Alive
        })
    };
    // Includes guests that are already migrating: the repeated command is a no-op, and keeps its backoff state.
    let movable = state.vms.iter().filter(move |(vm, stored_vm)| {
        stored_vm.desired == Desired::Running
            && stored_vm.permit.is_some_and(|permit| is_evacuating(&permit.host))
            && evacuation::evacuation_action(state, **vm, stored_vm) == EvacuationAction::Migrate
    });
    movable.map(|(vm, _)| Command::VmMigrate { vm: *vm, host: None })
}

/// Failback migrations to the hosts from which guests were evacuated. Submitted like [`evacuations`].
pub fn failback_migrations(state: &State) -> impl Iterator<Item = Command> {
    let is_active_again = |host: &HostId| {
        let host = state.hosts.get(host);
        host.is_some_and(|host| host.administrative == AdministrativeState::Active && host.liveness == Liveness::Alive)
    };
    let failing_back = state
        .evacuees
        .iter()
        .filter(move |(_, evacuee)| evacuee.is_failback_requested && is_active_again(&evacuee.from));
    let movable = failing_back.filter(|(vm, _)| {
        let stored_vm =
            state.vms.get(vm).filter(|stored_vm| stored_vm.desired == Desired::Running && stored_vm.permit.is_some());
        stored_vm
            .is_some_and(|stored_vm| evacuation::evacuation_action(state, **vm, stored_vm) == EvacuationAction::Migrate)
    });
    movable.map(|(vm, evacuee)| Command::VmMigrate { vm: *vm, host: Some(evacuee.from) })
}

/// At most one migration per cluster that improves placement, among the guests that `may` allows to migrate now.
pub fn rebalancing_migrations(
    state: &State,
    seq: Seq,
    may_migrate: impl Fn(VmId) -> bool,
) -> impl Iterator<Item = Command> {
    let moves = state
        .clusters
        .iter()
        .filter_map(move |(cluster, _)| scheduler::next_migration(state, *cluster, &may_migrate, seq));
    moves.map(|(vm, host)| Command::VmMigrate { vm, host })
}

/// Grants the SPM role in each data center that has no SPM: to the leader's host by default, else by highest priority
/// (oVirt's `vds_spm_priority`), else by lowest id.
fn spm_grants(state: &State, leader: HostId) -> impl Iterator<Item = Command> {
    let without_spm = state.data_centers.iter().filter(|(_, data_center)| data_center.spm.is_none());
    without_spm.filter_map(move |(data_center, _)| {
        let is_in_data_center = |cluster| state.clusters.get(cluster).is_some_and(|it| it.data_center == *data_center);
        let candidates =
            state.hosts.iter().filter(|(_, host)| is_in_data_center(&host.cluster) && view::is_spm_eligible(host));
        let candidates = candidates.filter(|(id, _)| state.required_storage_problem(**id).is_none());
        // A host that shuts down would release the role at once.
        let candidates = candidates.filter(|(id, _)| !state.host_shutdowns.contains(id));
        let best = candidates.max_by_key(|(id, host)| (**id == leader, host.spm_priority, Reverse(**id)));
        best.map(|(host, _)| Command::SpmGrant { data_center: *data_center, host: *host })
    })
}
