//! The starts and results of tasks in the latest batches of the log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use jiff::Timestamp;
use statemachine::reasons;
use statemachine::state::{AbortReason, GuestStatus, PowerAction};
use statemachine::{Batch, Event, HostId, Seq, VmId};

use super::from_state::{backup_task, ended_drill, job_vm, maintenance_task, object_backup_task, power_failure};
use super::{TaskId, TaskKind, TaskState, TaskView, upsert_task};
use crate::backup::BackupTaskView;
use crate::event::actor_name;
use crate::time;

/// The events that affect tasks, from a range of batches. Each record depends only on its own batch, so a host that
/// moved the range step by step has the same records as one that read it at once.
#[derive(Debug, Default)]
pub struct TaskLog {
    head: Seq,
    records: VecDeque<(Seq, Timestamp, TaskEvent)>,
}

#[derive(Debug)]
enum TaskEvent {
    /// A task started or ended.
    Changed(Box<TaskView>),
    /// The target has the permit. The result depends on whether the guest then runs there.
    MigrationCommitted(VmId, Box<TaskView>),
    GuestResumed(VmId),
    PermitReleased(VmId),
    HostResponded(HostId),
    SiteUpgradeStarted(BTreeSet<HostId>, Box<TaskView>),
    SiteUpgradeStopped,
}

impl TaskEvent {
    fn may_affect(&self, id: TaskId) -> bool {
        match self {
            // A power task supersedes the previous one, and a host upgrade can end the rolling upgrade.
            TaskEvent::Changed(task) => task.id == id || matches!(task.kind, TaskKind::Power | TaskKind::HostUpgrade),
            TaskEvent::MigrationCommitted(..) => id.kind == TaskKind::Migration,
            _ => true,
        }
    }
}

impl TaskLog {
    /// The length of the range. It bounds the memory, and the time of the first request after a restart.
    pub const WINDOW_BATCHES: u64 = 50_000;

    /// The seq after which the next batch must follow.
    pub fn head(&self) -> Seq {
        self.head
    }

    /// Drops the batches up to and including `seq`.
    pub fn trim_through(&mut self, seq: Seq) {
        let expired_count = self.records.partition_point(|(record_seq, ..)| *record_seq <= seq);
        self.records.drain(..expired_count);
        self.head = self.head.max(seq);
    }

    pub fn push(&mut self, batch: &Batch) {
        let (seq, at) = (batch.seq(), time::of_ms(batch.stamp.at_ms));
        self.records.extend(batch.events.iter().filter_map(|event| Some((seq, at, task_event(batch, event)?))));
        self.head = seq;
    }

    /// Returns the tasks, and the seq of the rolling upgrade that has no result yet. With `only`, it skips the events
    /// that cannot affect that task.
    pub(super) fn replay(&self, task_filter: Option<TaskId>) -> (BTreeMap<TaskId, TaskView>, Option<Seq>) {
        let mut replay = TaskReplay::default();
        let first_index =
            self.records.partition_point(|(record_seq, ..)| task_filter.is_some_and(|id| *record_seq < id.seq));
        for (_, at, event) in self.records.range(first_index..) {
            if task_filter.is_none_or(|id| event.may_affect(id)) {
                replay.apply(*at, event);
            }
        }
        (replay.tasks, replay.site_upgrade.map(|id| id.seq))
    }
}

/// The tasks so far, and those that end with an event that does not name them.
#[derive(Default)]
struct TaskReplay {
    tasks: BTreeMap<TaskId, TaskView>,
    committed_migrations: BTreeMap<VmId, TaskId>,
    powering_on: BTreeMap<HostId, TaskId>,
    site_upgrade: Option<TaskId>,
    hosts_to_upgrade: BTreeSet<HostId>,
}

impl TaskReplay {
    fn apply(&mut self, at: Timestamp, event: &TaskEvent) {
        let (ended_task, state, detail) = match event {
            TaskEvent::Changed(task) => {
                upsert_task(&mut self.tasks, TaskView::clone(task));
                (self.track_host_task(task), task.state, task.detail.as_deref())
            }
            TaskEvent::MigrationCommitted(vm, task) => {
                upsert_task(&mut self.tasks, TaskView::clone(task));
                self.committed_migrations.insert(*vm, task.id);
                return;
            }
            TaskEvent::SiteUpgradeStarted(hosts, task) => {
                upsert_task(&mut self.tasks, TaskView::clone(task));
                (self.site_upgrade, self.hosts_to_upgrade) = (Some(task.id), hosts.clone());
                return;
            }
            TaskEvent::GuestResumed(vm) => (self.committed_migrations.remove(vm), TaskState::Completed, None),
            TaskEvent::PermitReleased(vm) => {
                (self.committed_migrations.remove(vm), TaskState::Failed, Some(abort_text(AbortReason::GuestEnded)))
            }
            // A heartbeat clears the order, possibly before the proxy host has reported its result.
            TaskEvent::HostResponded(host) => (self.powering_on.remove(host), TaskState::Completed, None),
            TaskEvent::SiteUpgradeStopped => (self.site_upgrade.take(), TaskState::Canceled, None),
        };
        if let Some(task) = ended_task.and_then(|id| self.tasks.get_mut(&id)) {
            (task.state, task.detail, task.ended) = (state, detail.map(str::to_owned), Some(at));
        }
    }

    /// Returns the rolling upgrade if it ends with `task`.
    fn track_host_task(&mut self, task: &TaskView) -> Option<TaskId> {
        let host = task.host?;
        if task.power_action == Some(PowerAction::On) {
            self.powering_on.insert(host, task.id);
        } else if task.kind == TaskKind::Power {
            self.powering_on.remove(&host);
        }
        let has_ended = task.kind == TaskKind::HostUpgrade && !task.state.is_active();
        let ends_site_upgrade = has_ended
            && self.hosts_to_upgrade.remove(&host)
            && (self.hosts_to_upgrade.is_empty() || task.state != TaskState::Completed);
        self.site_upgrade.take_if(|_| ends_site_upgrade)
    }
}

fn task_event(batch: &Batch, event: &Event) -> Option<TaskEvent> {
    let stamp_task = |task: TaskView| {
        let at = Some(time::of_ms(batch.stamp.at_ms));
        Box::new(match task.state.is_active() {
            true => TaskView { started: at, actor: Some(actor_name(&batch.actor)), ..task },
            false => TaskView { ended: at, ..task },
        })
    };
    Some(match event {
        Event::MigrationCommitted(e) => {
            TaskEvent::MigrationCommitted(e.vm, Box::new(TaskView::migration(e.migration.0, e.vm, e.from, e.to)))
        }
        Event::VmObservedStatus(e) if e.status != GuestStatus::PoweringUp => TaskEvent::GuestResumed(e.vm),
        Event::VmPermitReleased(e) => TaskEvent::PermitReleased(e.vm),
        Event::HostRecovered(e) => TaskEvent::HostResponded(e.host),
        Event::HostRebooted(e) => TaskEvent::HostResponded(e.host),
        Event::SiteUpgradeOrdered(e) if e.hosts.is_empty() => TaskEvent::SiteUpgradeStopped,
        Event::SiteUpgradeOrdered(e) => {
            let task = TaskView::running(TaskKind::SiteUpgrade, batch.seq().0);
            TaskEvent::SiteUpgradeStarted(e.hosts.clone(), stamp_task(task))
        }
        Event::VmShutdownTimedOut(e) => {
            let task = TaskView::on_vm(TaskKind::Shutdown, batch.seq().0, e.vm);
            let started = Some(time::of_ms(batch.stamp.at_ms.saturating_sub(e.timeout_ms)));
            TaskEvent::Changed(stamp_task(TaskView { started, ..task.with_result(Some(reasons::SHUTDOWN_TIMED_OUT)) }))
        }
        _ => TaskEvent::Changed(stamp_task(changed_task(batch.seq(), event)?)),
    })
}

/// The task that `event` starts or ends.
fn changed_task(seq: Seq, event: &Event) -> Option<TaskView> {
    use TaskKind::{Backup, Drill, HostNetwork, HostUpgrade, Power, Suspend};
    let (on_vm, on_host) = (TaskView::on_vm, TaskView::on_host);
    Some(match event {
        Event::JobOrdered(e) => TaskView::job(e.job.0, e.definition.kind, &e.definition.subject, job_vm(&e.definition)),
        Event::JobEnded(e) => TaskView::job(e.job.0, e.kind, &e.subject, e.vm).with_result(e.failure.as_deref()),
        Event::BackupTaskOrdered(e) => backup_task(e.task.0, &e.definition.repository, &e.definition.work),
        Event::BackupCompleted(e) => on_vm(Backup, e.task.0, e.vm).with_result(None),
        Event::BackupFailed(e) => {
            let task = e.vm.map_or_else(|| maintenance_task(e.task.0, &e.repository), |vm| on_vm(Backup, e.task.0, vm));
            task.with_result(Some(e.why.as_str()))
        }
        Event::RepositoryMaintained(e) => {
            maintenance_task(e.task.0, &e.repository).with_result(BackupTaskView::failure_of(&e.result).as_deref())
        }
        Event::ObjectBackupOrdered(e) => backup_task(e.task.0, &e.definition.repository, &e.definition.work),
        Event::ObjectBackupCompleted(e) => object_backup_task(e.task.0, &e.name).with_result(None),
        Event::ObjectBackupFailed(e) => object_backup_task(e.task.0, &e.name).with_result(Some(e.why.as_str())),
        Event::DrillOrdered(e) => on_vm(Drill, e.definition.id.0, e.vm),
        Event::DrillPassed(e) => ended_drill(e.vm, &e.result),
        Event::DrillFailed(e) => ended_drill(e.vm, &e.result),
        Event::MigrationStarted(e) => TaskView::migration(seq.0, e.vm, e.from, e.to),
        Event::MigrationAborted(e) => {
            aborted_task(TaskView::migration(e.migration.0, e.vm, e.from, e.to), e.reason, &e.detail)
        }
        Event::SuspensionStarted(e) => on_vm(Suspend, seq.0, e.vm),
        Event::SuspensionCompleted(e) => on_vm(Suspend, e.suspension.0, e.vm).with_result(None),
        Event::SuspensionAborted(e) => aborted_task(on_vm(Suspend, e.suspension.0, e.vm), e.reason, &e.detail),
        Event::HostUpgradeBegan(e) => on_host(HostUpgrade, seq, e.host),
        Event::HostUpgradeEnded(e) => on_host(HostUpgrade, e.order, e.host).with_result(e.failure.as_deref()),
        Event::HostNetworkChangeRequested(e) => on_host(HostNetwork, seq, e.host),
        Event::HostNetworkChangeEnded(e) => on_host(HostNetwork, e.order, e.host).with_result(e.failure.as_deref()),
        Event::HostPowerOrdered(e) => TaskView { power_action: Some(e.action), ..on_host(Power, seq, e.host) },
        Event::HostPowerAnswered(e) => on_host(Power, e.order, e.host).with_result(power_failure(&e.outcome)),
        _ => return None,
    })
}

fn aborted_task(task: TaskView, reason: AbortReason, detail: &str) -> TaskView {
    let has_cause = !detail.is_empty() && reason != AbortReason::Cancelled;
    task.with_result(Some(if has_cause { detail } else { abort_text(reason) }))
}

fn abort_text(reason: AbortReason) -> &'static str {
    match reason {
        AbortReason::Cancelled => reasons::JOB_CANCELED,
        AbortReason::Failed => reasons::ABORT_FAILED,
        AbortReason::GuestEnded => reasons::ABORT_GUEST_EXITED,
        AbortReason::TargetLost => reasons::ABORT_TARGET_LOST,
        AbortReason::SourceLost => reasons::ABORT_SOURCE_LOST,
    }
}
