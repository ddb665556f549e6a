//! Storage jobs.

use hostd_api::Problem;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{JobView, find};
use hostd_api::write::WriteAnswer;
use statemachine::command::StorageCommand;
use statemachine::rejection::Noun;
use statemachine::storage::JobKind;

use super::{FilteredReader, Writer};

/// A user without a role on the site sees only the jobs of their VMs. Cluster admins also have to wait for jobs
/// that record no VM: new disks, resizes of detached disks and clones of templates.
fn is_visible(reader: &FilteredReader) -> impl Fn(&JobView) -> bool {
    let fold = reader.host.member.fold();
    let roles = reader.caller.narrow_roles(&fold.state);
    move |job| {
        roles.as_ref().is_none_or(|roles| match job.vm {
            Some(vm) => roles.sees(&fold.state, vm),
            None => {
                matches!(job.kind, JobKind::Create | JobKind::Resize | JobKind::Clone)
                    && roles.first_admin_cluster(&fold.state).is_some()
            }
        })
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
