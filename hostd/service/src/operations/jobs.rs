//! Storage jobs.

use std::time::Duration;

use hostd_api::Problem;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{JobStatus, JobView, find};
use hostd_api::write::WriteResponse;
use statemachine::HostId;
use statemachine::command::StorageCommand;
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::storage::JobKind;

use super::project_access::is_task_selected;
use super::{FilteredReader, Writer};

/// How long a cancellation waits for the write that still locks the disk.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A user without a role on the site sees the jobs that they requested, and those of the VMs and disks that they see.
pub(super) fn visibility_filter(reader: &FilteredReader) -> impl Fn(&JobView) -> bool {
    let fold = reader.host.member.current_fold();
    let roles = reader.caller.scoped_roles(&fold.state);
    let managed_disks = roles.as_ref().map(|roles| roles.managed_disks(&fold.state)).unwrap_or_default();
    let user = reader.caller.actor(HostId::default()).token().and_then(|it| fold.state.token_users.get(&it).cloned());
    move |job| {
        let (Some(roles), state) = (&roles, &fold.state) else { return true };
        if user.is_some() && state.job_owners.get(&job.id) == user.as_ref() {
            return true;
        }
        if state.recorded_owner(&OwnedObject::Job(job.id)).is_some_and(|it| roles.role_on_project(state, it).is_some())
        {
            return true;
        }
        // A job records only the name of its disk or clone, which a tenant may reuse once the job has ended.
        let has_ended = matches!(job.status, JobStatus::Done | JobStatus::Failed);
        match (job.vm, job.kind) {
            // The VM may have moved here from the project that ordered the job.
            _ if roles.highest_project_role().is_some() && roles.is_foreign(state, &OwnedObject::Job(job.id)) => false,
            (Some(vm), _) if roles.can_view_vm(state, vm) => true,
            _ if has_ended && roles.is_tenant(state) => false,
            (_, JobKind::Create | JobKind::Resize | JobKind::Move | JobKind::Sparsify) => state
                .find_disk(&job.subject)
                .is_some_and(|disk| managed_disks.contains(&disk) || roles.role_on_disk_domain(state, disk).is_some()),
            (None, JobKind::Clone) => {
                state.vm_by_name(&job.subject).is_some_and(|(vm, _)| roles.can_view_vm(state, vm))
            }
            _ => false,
        }
    }
}

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<JobView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let is_selected =
        |job: &JobView| is_task_selected(reader.project, &fold.state, Some(OwnedObject::Job(job.id)), job.vm);
    let items = JobView::all(&fold.state).filter(is_selected).filter(visibility_filter(reader)).collect();
    Ok(List { applied_seq: fold.head.seq, items })
}

pub async fn show(reader: &FilteredReader, name: &str, query: &ReadQuery) -> Result<Item<JobView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let item = name.parse().ok().and_then(|id| JobView::of(&fold.state, id)).filter(visibility_filter(reader));
    Ok(Item { applied_seq: fold.head.seq, item: item.ok_or_else(|| find::not_found(EntityKind::Job, name))? })
}

pub async fn cancel(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let job = name.parse().map_err(|_| find::not_found(EntityKind::Job, name))?;
    let response = writer.write(StorageCommand::JobCancel { job }.into()).await?;
    if !writer.dry_run {
        // The client may order the next job on the disk right after the response.
        let mut folds = writer.host.member.node().watch_fold();
        let drained = folds.wait_for(|fold| {
            fold.head.seq >= response.seq && fold.state.jobs.get(&job).is_none_or(|job| !job.is_draining())
        });
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    }
    Ok(response)
}

pub async fn commit_overwrite(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let job = name.parse().map_err(|_| find::not_found(EntityKind::Job, name))?;
    writer.write(StorageCommand::DiskOverwriteCommit { job }.into()).await
}
