//! Ordering and following backups and repository maintenance.

use std::time::Duration;

use hostd_api::Problem;
use hostd_api::backup::{BackupCreate, BackupTaskView};
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::find;
use hostd_api::write::WriteResponse;
use statemachine::backup::{Maintenance, VerifyScope};
use statemachine::command::{Actor, BackupCommand, StorageCommand};
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::state::Scope;
use statemachine::{Rejection, Seq, VmId, names};

use crate::operations::project_access::OwnerFilter;
use crate::operations::{Reader, Writer};

const MERGE_STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<BackupTaskView>, Problem> {
    let to_owned_object = |it: &BackupTaskView| OwnedObject::BackupTask(Seq(it.id));
    reader
        .list(query, |state| {
            OwnerFilter::new(reader.caller, reader.project, state).retain(BackupTaskView::all(state), to_owned_object)
        })
        .await
}

pub async fn show(reader: &Reader, task: &str, query: &ReadQuery) -> Result<Item<BackupTaskView>, Problem> {
    let id = task_id(task)?;
    reader
        .item(query, |state| {
            let is_visible = reader
                .caller
                .scoped_roles(state)
                .is_none_or(|it| it.role_on_owner(state, &OwnedObject::BackupTask(id)).is_some());
            Ok(BackupTaskView::of(state, id)
                .filter(|_| is_visible)
                .ok_or_else(|| find::not_found(EntityKind::BackupTask, task))?)
        })
        .await
}

pub async fn include_disk(
    writer: &Writer,
    vm: &str,
    device: String,
    is_included: bool,
) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(vm).await?;
    writer.write(BackupCommand::DiskInclude { vm, device, is_included }.into()).await
}

pub async fn cancel(writer: &Writer, task: &str) -> Result<WriteResponse, Problem> {
    writer.write(BackupCommand::TaskCancel { task: task_id(task)? }.into()).await
}

/// Makes way for a start or a migration. If that fails, the command is rejected with the job that is in its way.
pub(in crate::operations) async fn cancel_optional_merge(writer: &Writer, vm: VmId) {
    let member = &writer.host.member;
    let Some(job) = member.current_fold().state.optional_merge_of(vm).filter(|_| !writer.dry_run) else { return };
    let mut folds = member.node().watch_fold();
    // An operator may start the VM, but not cancel jobs.
    if member.propose(Actor::Root(member.local_host_id()), None, StorageCommand::JobCancel { job }.into()).await.is_ok()
    {
        let has_stopped = folds.wait_for(|fold| !fold.state.jobs.contains(&job) && !fold.state.is_merging(vm));
        let _ = tokio::time::timeout(MERGE_STOP_TIMEOUT, has_stopped).await;
    }
}

fn task_id(text: &str) -> Result<Seq, Rejection> {
    text.parse().map(Seq).map_err(|_| find::not_found(EntityKind::BackupTask, text))
}

pub async fn create(writer: &Writer, vm: &str, body: BackupCreate) -> Result<WriteResponse, Problem> {
    writer.require_site_or_project_admin()?;
    let vm = writer.resolve_vm(vm).await?;
    let repository = match body.repository {
        Some(name) => names::to_nfc(&name),
        None => sole_repository(writer).await?,
    };
    let command = match body.full {
        true => BackupCommand::CreateFull { vm, repository },
        false => BackupCommand::Create { vm, repository, schedule: None },
    };
    writer.write(command.into()).await
}

pub(super) async fn sole_repository(writer: &Writer) -> Result<String, Problem> {
    let fold = writer.current_fold().await?;
    let filter = OwnerFilter::new(writer.caller.with_scope(&fold.state, Scope::Site), writer.project, &fold.state);
    let names = fold.state.repositories.iter().map(|(name, _)| name.as_str());
    match names.filter(|name| filter.is_repository_visible(name)).collect::<Vec<_>>()[..] {
        [name_of_only] => Ok(name_of_only.to_owned()),
        [] if filter.roles.is_some() => Err(Problem::new(Code::BadRequest, "the project has no backup repository")
            .action("ask an administrator to add one with `quorate project set --repository`")),
        [] => Err(Problem::new(Code::BadRequest, "the site has no backup repository").action(
            "run `quorate backup repository create`, or `quorate backup repository import` for that of another \
             site",
        )),
        ref candidates => Err(Problem::new(Code::BadRequest, "the site has several backup repositories")
            .action(format!("choose one of {} with --repository", candidates.join(", ")))),
    }
}

pub async fn verify(writer: &Writer, repository: &str) -> Result<WriteResponse, Problem> {
    maintain(writer, repository, Maintenance { verify: Some(VerifyScope::All), expire: false, prune: false }).await
}

pub async fn prune(writer: &Writer, repository: &str) -> Result<WriteResponse, Problem> {
    maintain(writer, repository, Maintenance { verify: None, expire: true, prune: true }).await
}

pub async fn copy(writer: &Writer, repository: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let fold = writer.current_fold().await?;
    let repository = super::find_repository(&fold.state, repository)?;
    if fold.state.copy_job(&repository).is_none() {
        let action = format!("run `quorate backup repository set {repository} --copy-from SOURCE --copy-keep COUNTS`");
        return Err(Problem::new(Code::BadRequest, format!("repository {repository} has no copy job")).action(action));
    }
    let maintenance = Maintenance { verify: None, expire: true, prune: false };
    writer.write(BackupCommand::Maintain { repository, maintenance }.into()).await
}

/// Both operations replace index files, and no lock keeps the sites that share a repository apart.
async fn maintain(writer: &Writer, repository: &str, maintenance: Maintenance) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let (name, fold) = (names::to_nfc(repository), writer.current_fold().await?);
    if fold.state.repositories.get(&name).is_some_and(|it| !it.runs_maintenance) {
        let message =
            format!("this site does not maintain repository {name}, and only one site may verify or prune it");
        let action = match fold.state.is_append_only(&name) {
            true => "run `quorate backup repository maintain` on the machine that does".to_owned(),
            false => format!("if no other site does, run `quorate backup repository set {name} --maintenance true`"),
        };
        return Err(Problem::new(Code::BadRequest, message).action(action));
    }
    writer.write(BackupCommand::Maintain { repository: name, maintenance }.into()).await
}
