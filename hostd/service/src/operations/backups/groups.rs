//! Ordering and following the backups of a group of VMs.

use hostd_api::Problem;
use hostd_api::backup::{BackupGroupCreate, BackupTaskView};
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteResponse;
use statemachine::command::BackupCommand;
use statemachine::{Seq, State, names};

use super::{schedules, tasks};
use crate::operations::{Reader, Writer};

pub async fn create(writer: &Writer, body: BackupGroupCreate) -> Result<WriteResponse, Problem> {
    writer.require_site_or_project_admin()?;
    let vms = schedules::vm_ids(writer, &body.vms).await?;
    let repository = match body.repository {
        Some(name) => names::to_nfc(&name),
        None => tasks::sole_repository(writer).await?,
    };
    writer.write(BackupCommand::GroupCreate { vms, repository, schedule: None, full: body.full }.into()).await
}

/// All tasks of a group have one owner, so the caller who may see `task` may see the others.
pub async fn list_tasks(reader: &Reader, task: &str, query: &ReadQuery) -> Result<List<BackupTaskView>, Problem> {
    let id = Seq(tasks::show(reader, task, query).await?.item.id);
    let view = |state: &State| -> Vec<BackupTaskView> {
        let members = state.backup_group_of(id).into_iter().flat_map(|(_, group)| &group.members);
        members.filter_map(|member| BackupTaskView::of(state, member.task?)).collect()
    };
    reader.list(query, view).await
}
