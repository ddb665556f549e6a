//! Restore drills and their screenshots.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hostd_api::backup::{DrillCreate, DrillScreenshot, DrillStatus};
use hostd_api::problem::Code;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::BackupCommand;
use statemachine::names;
use storage::PathContext;

use super::{restore, tasks, worker};
use crate::auth::Right;
use crate::operations::{Reader, Requester, Writer};
use crate::storage::run_on_thread;
use crate::work_limit::WorkLimit;

/// A screenshot has up to 16 MiB.
static SCREENSHOT_READS: WorkLimit = WorkLimit::new("reads of screenshots", 8, Duration::from_secs(5));

pub async fn show(reader: &Reader, vm: &str, query: &ReadQuery) -> Result<Item<DrillStatus>, Problem> {
    reader.item(query, |state| Ok(DrillStatus::of(state, find::vm(state, vm)?))).await
}

pub async fn create(writer: &Writer, vm: &str, body: DrillCreate) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let (vm, mut repository, mut backup) =
        (writer.resolve_vm(vm).await?, body.repository.as_deref().map(names::to_nfc), None);
    if let Some(prefix) = &body.backup {
        let name = match repository {
            Some(name) => name,
            None => tasks::sole_repository(writer).await?,
        };
        let (info, ..) = restore::read_vm_backup(&worker::open(&writer.host, &name).await?.1, prefix).await?;
        if info.label.vm_id != vm.to_string() {
            return Err(Problem::new(Code::BadRequest, "the backup belongs to another VM")
                .action("compare the VM IDs in `quorate backup list`"));
        }
        (repository, backup) = (Some(name), Some(info.id));
    }
    writer.write(BackupCommand::DrillCreate { vm, repository, backup, check: body.check }.into()).await
}

pub async fn cancel(writer: &Writer, vm: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    writer.write(BackupCommand::DrillCancel { vm: writer.resolve_vm(vm).await? }.into()).await
}

pub async fn dismiss(writer: &Writer, vm: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    writer.write(BackupCommand::DrillDismiss { vm: writer.resolve_vm(vm).await? }.into()).await
}

/// A screenshot may show the guest's data, so viewers do not get it.
pub async fn screenshot(requester: &Requester, vm: &str) -> Result<Item<DrillScreenshot>, Problem> {
    requester.require_unless_forwarded(Right::Administer)?;
    let member = &requester.host.member;
    let fold = member.read_linearizable().await?;
    let vm = find::vm(&fold.state, vm)?;
    let Some((drill, host)) = fold.state.last_drills.get(&vm).and_then(|it| Some((it.id, it.screenshot_host?))) else {
        return Err(Problem::new(Code::NotFound, "the VM has no screenshot of a restore drill")
            .action("only a guest that started and has a display leaves one; see `quorate backup status`"));
    };
    let slot = SCREENSHOT_READS.acquire().await?;
    if host != member.local_host_id() && !requester.is_forwarded() {
        return member.peers().get_json(&fold, host, &format!("/v1/drills/{vm}/screenshot")).await;
    }
    let path = requester.host.storage.drill_screenshot(drill);
    let png = run_on_thread(move || (std::fs::read(&path).io_context("read", &path), slot).0).await;
    let png =
        png.map_err(|cause| Problem::new(Code::StorageFailed, cause.to_string()).action("run the drill again"))?;
    Ok(Item { applied_seq: fold.head.seq, item: DrillScreenshot { png_base64: BASE64.encode(png) } })
}
