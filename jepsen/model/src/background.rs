//! What the leader and healthy hosts submit by themselves. The leader's part comes from the real planners. Failures
//! come from the generators.

use serde_json::{Value, json};
use statemachine::backup::MaintenanceResult;
use statemachine::command::{Actor, ReportId, Request};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::network::{ChangeStep, HostNetworkStatus, OverlayStatus};
use statemachine::state::{
    AdministrativeState, Desired, GuestStatus, Liveness, Permit, SuspensionPhase, UpgradeStep, Vm,
};
use statemachine::storage::{DomainPhase, JobStep, MIB, MirrorPhase, Task, background_tasks};
use statemachine::{Command, HostId, Seq, State, VmId, backup, fencing, planner};

use crate::kinds::{self, merged};
use crate::world::World;

pub(crate) fn due_requests(world: &World) -> Vec<Request> {
    let leader_requests =
        leader_commands(world).into_iter().map(|command| world.request(Actor::LeaderTask(world.leader()), command));
    let mut hosts = HostReports { world, state: world.state(), requests: leader_requests.collect() };
    hosts.add_host_reports();
    for (id, vm) in world.state().vms.iter() {
        if let Some(permit) = vm.permit {
            hosts.add_guest_reports(*id, vm, permit);
        }
    }
    hosts.add_storage_reports();
    hosts.add_backup_reports();
    hosts.requests
}

fn leader_commands(world: &World) -> Vec<Command> {
    let state = world.state();
    let mut commands = planner::pending_commands(state, world.leader());
    commands.extend(planner::evacuations(state).chain(planner::failback_migrations(state)));
    commands.extend(background_tasks::pending_commands(state, world.clock_ms));
    commands.extend(backup::due_commands(state, world.clock_ms, &|_| None));
    commands.extend(state.lost_hosts.iter().filter_map(|(host, _)| {
        let (loss, evidence) = fencing::pending_fencing(state, *host)?;
        Some(Command::HostFence { host: *host, lost_at: loss.at, evidence })
    }));
    commands
}

/// The id of a host's report, after `queued` others that are not decided yet.
pub(crate) fn report_id(state: &State, host: HostId, queued: usize) -> Option<ReportId> {
    let host_state = state.hosts.get(&host)?;
    Some(ReportId { host, boot: host_state.facts.boot, counter: host_state.report_counter + 1 + queued as u64 })
}

/// The fields of the `ReportHost` that follows a reboot.
pub(crate) fn reboot_report(world: &World, host: HostId) -> Option<Value> {
    let boot = uuid::Uuid::from_u64_pair(host.0, world.fold.head.seq.0);
    let facts = json!(world.state().hosts.get(&host)?.facts);
    let facts = merged(facts, json!({"boot": boot, "feature_level": FEATURE_LEVEL}));
    Some(json!({"report": {"host": host, "boot": boot, "counter": 1}, "facts": facts}))
}

/// Whether the attempt takes the checkpoint of a backup group's member, and has yet to report that it is held.
fn is_before_barrier(state: &State, attempt_id: Seq) -> bool {
    let checkpoint_group =
        state.current_attempt(attempt_id).and_then(|(attempt, _)| state.group_of_checkpoint_job(attempt.job));
    checkpoint_group
        .is_some_and(|(_, group, member)| group.consistency_point_ms.is_none() && member.attempt != Some(attempt_id))
}

struct HostReports<'a> {
    world: &'a World,
    state: &'a State,
    requests: Vec<Request>,
}

impl HostReports<'_> {
    /// Supplies the fields `host` and `report`, unless `fields` has them.
    fn send(&mut self, host: HostId, kind: &str, fields: Value) {
        if self.state.hosts.get(&host).is_some_and(|it| it.liveness != Liveness::Unreachable) {
            let sender = json!({"host": host, "report": report_id(self.state, host, self.requests.len())});
            self.requests.push(self.world.request(Actor::Host(host), kinds::build(kind, merged(sender, fields))));
        }
    }

    fn add_host_reports(&mut self) {
        let state = self.state;
        for (&id, host) in state.hosts.iter() {
            if host.liveness == Liveness::New || state.host_shutdowns.contains(&id) && host.usage.vms == 0 {
                self.send(id, "ReportHost", json!(reboot_report(self.world, id)));
            }
            if state.host_overlays.get(&id).is_none_or(|it| it.status.public_key.is_none()) {
                let status = OverlayStatus { public_key: Some(host.public_key.0), ..OverlayStatus::default() };
                self.send(id, "ReportOverlay", json!({"boot": host.facts.boot, "status": status}));
            }
            if let Some(started_seq) = state.power_orders.get(&id).filter(|it| it.outcome.is_none()) {
                let fields =
                    json!({"by": started_seq.proxy_host, "host": id, "order": started_seq.at, "outcome": "done"});
                self.send(started_seq.proxy_host, "ReportPower", fields);
            }
            if let Some(UpgradeStep::InProgress { started_seq, .. }) = state.upgrades.get(&id).map(|it| &it.step) {
                self.send(id, "ReportUpgrade", json!({"order": started_seq}));
            }
            match state.network_change(id).map(|it| (it.step, it.request_seq)) {
                Some((ChangeStep::Trial, started_seq)) => {
                    self.send(id, "HostNetwork.ReportChecked", json!({"order": started_seq}))
                }
                Some((ChangeStep::Confirmed | ChangeStep::Cancelled, started_seq)) => {
                    let fields = json!({"status": HostNetworkStatus::default(), "outcome": {"order": started_seq}});
                    self.send(id, "HostNetwork.Report", fields);
                }
                _ => {}
            }
            let is_idle = state.attempts.values().all(|it| it.host != id);
            for (data_center, _) in state.data_centers.iter().filter(|it| it.1.spm.is_some_and(|spm| spm.host == id)) {
                if is_idle && host.administrative == AdministrativeState::Maintenance {
                    self.send(id, "SpmRelease", json!({"data_center": data_center}));
                }
            }
        }
    }

    fn add_guest_reports(&mut self, id: VmId, vm: &Vm, Permit { host, epoch, .. }: Permit) {
        let state = self.state;
        let with_vm_fields = |fields| merged(json!({"vm": id, "epoch": epoch}), fields);
        let is_paused = state.pauses.get(&id).is_some_and(|it| it.is_requested);
        let status = if is_paused { GuestStatus::PausedUser } else { GuestStatus::Up };
        if let Some(it) = state.suspensions.get(&id).filter(|it| matches!(it.phase, SuspensionPhase::Saving { .. })) {
            self.send(host, "ReportVmSuspended", with_vm_fields(json!({"suspension": it.id, "bytes": MIB})));
        } else if vm.desired != Desired::Running || state.reboots.contains(&id) {
            self.send(host, "ReportVmExited", with_vm_fields(json!({"reason": "guest_powered_off", "detail": ""})));
        } else if vm.observed.is_none_or(|it| (it.epoch, it.status) != (epoch, status)) {
            self.send(host, "ReportVmStatus", with_vm_fields(json!({"status": status})));
        } else if let Some(migration) = state.active_migration(id) {
            self.send(migration.to, "ReportMigrationLoaded", with_vm_fields(json!({"migration": migration.id})));
        } else if let Some(plugs) = state.hotplugs.get(&id) {
            let leaving = plugs.unplugging.iter().map(|device| (device, "unplugged"));
            for (device, device_status) in leaving.chain(plugs.plugging.iter().map(|device| (device, "plugged"))) {
                self.send(host, "ReportVmDevice", with_vm_fields(json!({"device": device, "word": device_status})));
            }
        }
    }

    fn add_storage_reports(&mut self) {
        let state = self.state;
        let mut send = |host, report: Value| self.send(host, "Storage.Report", json!({"report": report}));
        if state.feature_level() >= statemachine::storage::KEY_COPIES_LEVEL {
            for (id, _) in state.hosts.iter().filter(|(id, it)| !it.is_witness() && !state.holds_sealing_keys(**id)) {
                send(*id, json!("SealingKeysStored"));
            }
        }
        for (id, job) in state.jobs.iter().filter(|(_, job)| job.attempt.is_none()) {
            let awaits_commit = matches!(job.steps.first(), Some(JobStep::Overwrite { .. }));
            if let Some(host) = state.worker_host(job).filter(|_| !awaits_commit) {
                send(host, json!({"Take": {"job": id}}));
            }
        }
        // An attempt that is held does not wait for its group, like one whose timeout has passed.
        for (attempt_id, attempt) in
            state.attempts.iter().filter(|(attempt_id, _)| !is_before_barrier(state, **attempt_id))
        {
            let mirror = state.current_attempt(*attempt_id).and_then(|(_, job)| job.mirror());
            if mirror.is_some_and(|(_, phase)| phase == MirrorPhase::Copying) {
                send(attempt.host, json!({"Synchronized": {"token": attempt_id}}));
                continue;
            }
            // Only the host can measure an uploaded or adopted image.
            let created = attempt.tasks.iter().filter_map(Task::created_volume);
            let unmeasured = created.filter(|id| state.volumes.get(id).is_some_and(|it| it.bytes == 0));
            let sizes: Value = unmeasured.map(|id| (id.to_string(), MIB)).collect();
            let outcome = json!({"Done": {"sizes": sizes, "frozen": false}});
            send(attempt.host, json!({"Ended": {"token": attempt_id, "outcome": outcome}}));
        }
        for (id, _) in state.domains.iter().filter(|(_, it)| it.phase == DomainPhase::Detaching) {
            if let Some(host) = state.metadata_owner(*id) {
                send(host, json!({"Detached": {"domain": id, "generation": state.facts_of_domain(*id).generation}}));
            }
        }
    }

    fn add_backup_reports(&mut self) {
        let (world, state) = (self.world, self.state);
        for (attempt_id, attempt) in
            state.attempts.iter().filter(|(attempt_id, _)| is_before_barrier(state, **attempt_id))
        {
            self.send(attempt.host, "Backup.GroupReport", json!({"token": attempt_id, "stage": "held"}));
        }
        for (id, task) in state.backup_tasks.iter() {
            let Some(attempt) = task.attempt() else { continue };
            // Only this report ends the retries of a failed copy job.
            if task.work.is_maintenance() && state.copy_statuses.contains(&task.repository) {
                self.send(
                    attempt.host,
                    "Backup.CopyReport",
                    json!({"task": id, "token": attempt.attempt_id, "backups": 0}),
                );
            }
            let outcome = match task.work.is_maintenance() {
                false => json!({"stored": {"id": format!("{:064x}", id.0), "read_bytes": 1, "added_bytes": 1}}),
                true => json!({"maintained": MaintenanceResult::default()}),
            };
            let fields = json!({"task": id, "token": attempt.attempt_id, "report": {"Ended": outcome}});
            self.send(attempt.host, "Backup.Report", fields);
        }
        for (vm, drill) in state.drills.iter() {
            let Some(host) = drill.reporting_host(state) else { continue };
            let report = match (drill.temporary_vm, world.data.backups.iter().find(|it| it.id == drill.backup)) {
                (None, Some(backup)) => json!({"Definition": backup.saved}),
                _ => json!({"Ended": {"has_screenshot": false}}),
            };
            self.send(host, "Backup.DrillReport", json!({"vm": vm, "drill": drill.id, "report": report}));
        }
    }
}
