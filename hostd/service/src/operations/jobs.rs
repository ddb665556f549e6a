//! Storage jobs.

use hostd_api::Problem;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{JobStatus, JobView, find};
use hostd_api::write::WriteAnswer;
use statemachine::State;
use statemachine::command::StorageCommand;
use statemachine::rejection::Noun;
use statemachine::state::{Roles, UserRole};
use statemachine::storage::JobKind;

use super::{FilteredReader, Writer};

/// A user without a role on the site sees the jobs of their VMs, and those that their other roles let them start.
/// Cluster admins have to wait for jobs that record no VM: new disks, resizes of detached disks and clones of templates.
fn is_visible(reader: &FilteredReader) -> impl Fn(&JobView) -> bool {
    let fold = reader.host.member.fold();
    let roles = reader.caller.narrow_roles(&fold.state);
    move |job| {
        roles.as_ref().is_none_or(|roles| {
            let is_own = match job.vm {
                Some(vm) => roles.sees(&fold.state, vm),
                None => {
                    matches!(job.kind, JobKind::Create | JobKind::Resize | JobKind::Clone)
                        && roles.first_admin_cluster(&fold.state).is_some()
                }
            };
            is_own || is_visible_by_storage_role(&fold.state, roles, job)
        })
    }
}

/// A job records only the name of its disk or clone. A failed job has deleted its product, and is then shown to every
/// user who could have started it, because that user needs the cause.
fn is_visible_by_storage_role(state: &State, roles: &Roles, job: &JobView) -> bool {
    let has_failed = job.status == JobStatus::Failed;
    match job.kind {
        JobKind::Create | JobKind::Resize | JobKind::Move => match state.find_disk(&job.subject) {
            Some(disk) => roles.on_domain_of(state, disk).is_some(),
            None => {
                has_failed && job.kind == JobKind::Create && roles.highest_on_domains(state) >= Some(UserRole::Operator)
            }
        },
        JobKind::Clone if job.vm.is_none() => match state.vm_by_name(&job.subject) {
            Some((vm, _)) => roles.sees(state, vm),
            None => has_failed && roles.highest_on_templates(state) >= Some(UserRole::Operator),
        },
        _ => false,
    }
}

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<JobView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    Ok(List { applied_seq: fold.head.seq, items: JobView::all(&fold.state).filter(is_visible(reader)).collect() })
}

pub async fn show(reader: &FilteredReader, name: &str, query: &ReadQuery) -> Result<Item<JobView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let item = name.parse().ok().and_then(|id| JobView::of(&fold.state, id)).filter(is_visible(reader));
    Ok(Item { applied_seq: fold.head.seq, item: item.ok_or_else(|| find::missing(Noun::Job, name))? })
}

pub async fn cancel(writer: &Writer, name: &str) -> Result<WriteAnswer, Problem> {
    let job = name.parse().map_err(|_| find::missing(Noun::Job, name))?;
    writer.write(StorageCommand::JobCancel { job }.into()).await
}
