//! Tasks: all long operations in one list. Each kind keeps the permissions of its own routes.

use std::sync::Arc;
use std::time::Duration;

use consensus::store::event_store::EventStore;
use hostd_api::Problem;
use hostd_api::event::actor_name;
use hostd_api::problem::Code;
use hostd_api::read::{Consistency, Item, List, ReadQuery};
use hostd_api::storage::JobView;
use hostd_api::task::{TaskId, TaskKind, TaskLog, TaskState, TaskView};
use hostd_api::write::WriteResponse;
use statemachine::command::{BackupCommand, Command, HostNetworkCommand, StorageCommand};
use statemachine::project::OwnedObject;
use statemachine::state::{Permission, Scope};
use statemachine::storage::JobId;
use statemachine::{Fold, HostId, Seq, State};

use super::project_access::is_task_selected;
use super::{FilteredReader, Writer, jobs};
use crate::auth::{Caller, Right};
use crate::host::Host;
use crate::stream::log::LogSource;
use crate::stream::source::{Source, SourceError};
use crate::task_filter::without_internal_jobs;

const MAX_FINISHED_TASKS: usize = 1000;
const BATCHES_PER_READ: u64 = 256;
/// The fold can be a moment ahead of the event store.
const EVENT_STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// The permissions of `GET /v1/jobs`.
const JOB_PERMISSIONS: &[Permission] = &[Permission::VmCreate, Permission::VmEdit, Permission::DiskManage];

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<TaskView>, Problem> {
    let (fold, mut tasks) = read_tasks(&reader.host, query, TaskView::all).await?;
    tasks.retain(|task| is_task_selected(reader.project, &fold.state, owned_object(task.id), task.vm));
    Ok(List { applied_seq: fold.head.seq, items: limit_listing(visible_tasks(reader, &fold.state, tasks)) })
}

fn owned_object(id: TaskId) -> Option<OwnedObject> {
    match id.kind {
        TaskKind::Job => Some(OwnedObject::Job(JobId(id.seq.0))),
        TaskKind::Backup | TaskKind::Maintenance => Some(OwnedObject::BackupTask(id.seq)),
        _ => None,
    }
}

/// Omits routine jobs, steps of other tasks and the oldest results. The active tasks must come first.
fn limit_listing(items: Vec<TaskView>) -> Vec<TaskView> {
    let mut items = without_internal_jobs(items);
    let active_count = items.partition_point(|task| task.state.is_active());
    items.truncate(active_count + MAX_FINISHED_TASKS);
    items
}

pub async fn show(reader: &FilteredReader, id: &str, query: &ReadQuery) -> Result<Item<TaskView>, Problem> {
    let id = id.parse::<TaskId>().map_err(|why| Problem::new(Code::NotFound, why))?;
    if query.at.is_none() && id.seq > reader.host.member.current_fold().head.seq {
        // The task may have just been started through another host.
        reader.host.member.read_linearizable().await?;
    }
    let view = move |state: &State, log: &TaskLog| Vec::from_iter(TaskView::of(state, log, id));
    let (fold, tasks) = read_tasks(&reader.host, query, view).await?;
    let item = visible_tasks(reader, &fold.state, tasks).pop().ok_or_else(|| {
        Problem::new(Code::NotFound, format!("task {id} does not exist, or its record has expired"))
            .action("see `quorate task list --all`")
    })?;
    Ok(Item { applied_seq: fold.head.seq, item })
}

pub async fn cancel(writer: &Writer, id: &str) -> Result<WriteResponse, Problem> {
    // Most commands name a VM or a host, so after a stale read they would cancel its next operation.
    let query = ReadQuery { consistency: Some(Consistency::Linearizable), ..ReadQuery::default() };
    let reader = FilteredReader { host: writer.host.clone(), caller: writer.caller, project: writer.project };
    let task = show(&reader, id, &query).await?.item;
    let command = cancel_command(&task)?;
    require_cancel_access(writer, &task)?;
    writer.write(command).await
}

fn cancel_command(task: &TaskView) -> Result<Command, Problem> {
    let id = task.id;
    let reject = |code: Code, why: &str| {
        Problem::new(code, format!("task {id} cannot be canceled: {why}"))
            .action(format!("see its result with `quorate task wait {id}`"))
    };
    // The commands of these kinds name the task, so repeating them is harmless.
    let is_repeated = task.state == TaskState::Canceled
        && matches!(task.kind, TaskKind::Job | TaskKind::Backup | TaskKind::Maintenance);
    if !(task.state.is_active() || is_repeated) {
        return Err(reject(Code::NotRunning, "it has already ended"));
    }
    Ok(match (task.kind, task.vm, task.host) {
        (TaskKind::Job, ..) => StorageCommand::JobCancel { job: JobId(id.seq.0) }.into(),
        (TaskKind::Backup | TaskKind::Maintenance, ..) => BackupCommand::TaskCancel { task: id.seq }.into(),
        (TaskKind::Drill, Some(vm), _) => BackupCommand::DrillCancel { vm }.into(),
        (TaskKind::Migration, Some(vm), _) => Command::VmCancelMigration { vm },
        (TaskKind::SiteUpgrade, ..) => Command::SiteUpgradeStop,
        (TaskKind::HostNetwork, _, Some(host)) => HostNetworkCommand::Cancel { host }.into(),
        (TaskKind::HostUpgrade, ..) => {
            let problem = reject(Code::BadRequest, "the host is already running its upgrade command");
            return Err(problem.action("to skip the remaining hosts, run `quorate site upgrade --stop`"));
        }
        (kind, ..) => return Err(reject(Code::BadRequest, &format!("a {} task cannot be interrupted", kind.name()))),
    })
}

/// The check of the kind's own cancel route. The state machine authorizes the command again.
fn require_cancel_access(writer: &Writer, task: &TaskView) -> Result<(), Problem> {
    match (task.kind, task.vm) {
        (TaskKind::Job, _) if matches!(writer.caller, Caller::User { .. }) => Ok(()),
        (TaskKind::Migration, Some(vm)) => {
            let fold = writer.host.member.current_fold();
            let caller = writer.caller.for_permissions(&fold.state, &[Permission::VmMigrate]);
            Ok(caller.with_scope(&fold.state, Scope::Vm(vm)).require(Right::Operate)?)
        }
        (TaskKind::Backup, _) => writer.require_site_or_project_admin(),
        _ => writer.require_site_admin(),
    }
}

/// A user without a role on the site sees what `/v1/jobs`, `/v1/drills` and `/v1/vms` show them.
fn visible_tasks(reader: &FilteredReader, state: &State, mut tasks: Vec<TaskView>) -> Vec<TaskView> {
    let Some(roles) = reader.caller.scoped_roles(state) else { return tasks };
    let caller = reader.caller.for_permissions(state, JOB_PERMISSIONS);
    let job_reader = FilteredReader { host: reader.host.clone(), caller, project: reader.project };
    let sees_job = jobs::visibility_filter(&job_reader);
    let caller_name = actor_name(&caller.audit_actor(state, HostId::default(), None));
    tasks.retain_mut(|task| {
        let (seq, is_active) = (task.id.seq, task.state.is_active());
        task.actor = task.actor.take().filter(|actor| *actor == caller_name);
        match (task.kind, task.vm.filter(|vm| roles.role_on(state, Scope::Vm(*vm)).is_some())) {
            (TaskKind::Job, _) => JobView::of(state, JobId(seq.0)).is_some_and(|job| sees_job(&job)),
            (TaskKind::Backup, _) => {
                let owner = state.recorded_owner(&OwnedObject::BackupTask(seq));
                roles.memberships().any(|(project, _)| Some(project) == owner)
            }
            (TaskKind::Drill, Some(vm)) => is_active || state.last_drills.get(&vm).is_some_and(|last| last.id == seq),
            (TaskKind::Shutdown, Some(vm)) => state.failed_shutdowns.get(&vm).is_some_and(|failed| failed.at == seq),
            (TaskKind::Migration | TaskKind::Suspend, Some(_)) => {
                // Only events have the cause of a failure, and the VM's history may be that of a previous owner.
                task.detail = None;
                is_active || task.actor.is_some()
            }
            _ => false,
        }
    });
    tasks
}

/// Like [`read_log`], with the names of deleted VMs and hosts, and what drills wait for.
async fn read_tasks(
    host: &Host,
    query: &ReadQuery,
    view: impl FnOnce(&State, &TaskLog) -> Vec<TaskView>,
) -> Result<(Arc<Fold>, Vec<TaskView>), Problem> {
    let (fold, mut tasks) = read_log(host, query, view).await?;
    for task in tasks.iter_mut().filter(|task| task.detail.is_none()) {
        task.detail = drill_detail(&fold.state, task);
    }
    let entity = |task: &TaskView| task.vm.map(|id| format!("vm/{id}")).or(task.host.map(|id| format!("host/{id}")));
    if tasks.iter().any(|task| task.subject.is_none() && entity(task).is_some()) {
        let names = host.events.names.read(&host.member).await;
        for task in tasks.iter_mut().filter(|task| task.subject.is_none()) {
            task.subject = entity(task).and_then(|it| names.known_name(&it, task.id.seq)).map(str::to_owned);
        }
    }
    Ok((fold, tasks))
}

/// Refers to `vm why` for the cause, because finding it queries the hosts, and clients poll the tasks.
fn drill_detail(state: &State, task: &TaskView) -> Option<String> {
    let vm = task.vm.filter(|_| task.kind == TaskKind::Drill && task.state.is_active())?;
    let guest = state.vms.get(&state.drills.get(&vm)?.temporary_vm?)?;
    guest
        .awaits_placement()
        .then(|| format!("its temporary VM is waiting for a host; see `quorate vm why {}`", guest.name))
}

/// Applies `view` to a state and to the log that ends at the same seq.
async fn read_log(
    host: &Host,
    query: &ReadQuery,
    view: impl FnOnce(&State, &TaskLog) -> Vec<TaskView>,
) -> Result<(Arc<Fold>, Vec<TaskView>), Problem> {
    let fold = host.member.read(query).await?;
    if query.at.is_some() {
        let mut log = TaskLog::default();
        advance_log(host, &mut log, fold.head.seq).await?;
        let tasks = view(&fold.state, &log);
        return Ok((fold, tasks));
    }
    let mut log = host.task_log.lock().await;
    // Another request may have advanced the log beyond the first fold.
    let fold = host.member.current_fold();
    advance_log(host, &mut log, fold.head.seq).await?;
    let tasks = view(&fold.state, &log);
    Ok((fold, tasks))
}

async fn advance_log(host: &Host, log: &mut TaskLog, head: Seq) -> Result<(), Problem> {
    let source = LogSource(EventStore::clone(host.member.node().events()));
    let mut stored_head = source.watch_head();
    // After a timeout, the read below is empty.
    let _ = tokio::time::timeout(EVENT_STORE_TIMEOUT, stored_head.wait_for(|seq| *seq >= head)).await;
    log.trim_through(Seq(head.0.saturating_sub(TaskLog::WINDOW_BATCHES).max(source.oldest().0.saturating_sub(1))));
    while log.head() < head {
        let limit = (head.0 - log.head().0).min(BATCHES_PER_READ) as usize;
        match source.read(log.head(), limit).await {
            Ok(batches) if !batches.is_empty() => batches.iter().for_each(|batch| log.push(batch)),
            Ok(_) | Err(SourceError::Trimmed { .. }) => {
                return Err(Problem::new(Code::Retry, "cannot read the tasks while the event store is being updated"));
            }
            Err(error) => return Err(Problem::new(Code::Internal, format!("cannot read the tasks: {error}"))),
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use statemachine::VmId;
    use statemachine::backup::Drill;
    use statemachine::command::VmChange;
    use statemachine::state::{ReleaseClass, RunStrategy};
    use statemachine::storage::JobKind;

    use super::*;
    use crate::test_site::{Site, spec};

    fn task(id: &str, state: &str) -> TaskView {
        let (kind, vm) = (id.parse::<TaskId>().unwrap().kind, VmId(Default::default()));
        let task = json!({"id": id, "kind": kind, "state": state, "vm": vm, "host": 2, "is_cancelable": false});
        serde_json::from_value(task).unwrap()
    }

    #[test]
    fn each_kind_is_canceled_by_its_own_command() {
        let vm = VmId(Default::default());
        let commands: [(&str, Command); 7] = [
            ("job-7", StorageCommand::JobCancel { job: JobId(7) }.into()),
            ("backup-7", BackupCommand::TaskCancel { task: Seq(7) }.into()),
            ("maintenance-7", BackupCommand::TaskCancel { task: Seq(7) }.into()),
            ("drill-7", BackupCommand::DrillCancel { vm }.into()),
            ("migration-7", Command::VmCancelMigration { vm }),
            ("site_upgrade-7", Command::SiteUpgradeStop),
            ("host_network-7", HostNetworkCommand::Cancel { host: HostId(2) }.into()),
        ];
        for (id, command) in commands {
            assert_eq!(cancel_command(&task(id, "running")).unwrap(), command);
            let problem = cancel_command(&task(id, "completed")).unwrap_err();
            assert_eq!((problem.status, problem.code()), (409, "not-running"), "{id}");
        }
    }

    #[test]
    fn a_repeated_cancel_cannot_reach_the_next_operation_on_the_object() {
        for id in ["drill-7", "migration-7", "site_upgrade-7", "host_network-7"] {
            assert!(cancel_command(&task(id, "canceled")).unwrap_err().detail.contains("already ended"), "{id}");
        }
    }

    #[test]
    fn a_kind_that_cannot_be_canceled_is_rejected_with_the_cause() {
        for (id, cause) in [
            ("suspend-7", "a suspend task cannot be interrupted"),
            ("power-7", "a power task cannot be interrupted"),
            ("host_upgrade-7", "the host is already running its upgrade command"),
        ] {
            let problem = cancel_command(&task(id, "running")).unwrap_err();
            assert_eq!((problem.status, problem.detail), (400, format!("task {id} cannot be canceled: {cause}")));
        }
    }

    #[test]
    fn a_drill_names_its_temporary_vm_while_that_waits_for_a_host() {
        let site = Site::with_hosts(1);
        let guest = site.define("drill-7-web", spec(ReleaseClass::Operator));
        let detail = |id: &str| {
            let (task, mut state) = (task(id, "running"), State::clone(&site.current_fold().state));
            let drill = json!({
                "id": 7, "repository": "vault", "backup": "", "check": {}, "ordered_ms": 0, "reader": 1,
                "guest": guest, "has_ended": false,
            });
            state.drills.insert(task.vm.unwrap(), serde_json::from_value::<Drill>(drill).unwrap());
            drill_detail(&state, &task)
        };
        assert_eq!(detail("drill-7"), None);
        let change = VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() };
        site.run_as_root(Command::VmChange { vm: guest, change });
        assert!(detail("drill-7").unwrap().contains("`quorate vm why drill-7-web`"));
        assert_eq!(detail("backup-8"), None);
    }

    #[test]
    fn the_list_omits_routine_cleanups_and_the_steps_of_other_tasks() {
        let job = |id: &str, kind: JobKind, state: &str| TaskView { job_kind: Some(kind), ..task(id, state) };
        let tasks = vec![
            task("migration-6", "running"),
            job("job-6", JobKind::Move, "running"),
            job("job-5", JobKind::Move, "running"),
            job("job-4", JobKind::Cleanup, "running"),
            job("job-3", JobKind::Cleanup, "completed"),
            job("job-2", JobKind::Cleanup, "failed"),
            task("backup-1", "completed"),
            job("job-1", JobKind::Snapshot, "completed"),
        ];
        let ids: Vec<String> = limit_listing(tasks).iter().map(|task| task.id.to_string()).collect();
        assert_eq!(ids, ["migration-6", "job-5", "job-2", "backup-1"]);
    }
}
