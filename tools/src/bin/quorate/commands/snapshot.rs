//! `quorate snapshot ...`.

use hostd_api::read::Item;
use hostd_api::storage::{SnapshotCreate, SnapshotRestore, VmSnapshots};
use hostd_api::write::WriteResponse;
use statemachine::storage::{Consistency, Snapshot, SnapshotSchedule};

use super::Context;
use super::job::{self, confirm, finish};
use crate::args::{RestoreArgs, SnapshotCommand};
use crate::exit::Failure;
use crate::output;

pub(crate) async fn run(context: &Context, command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::List { vm } => {
            output::show(context.format, &output::SnapshotList::from(list(context, &vm).await?))
        }
        SnapshotCommand::Show { vm, snapshot } => {
            let (Item { applied_seq, item }, name) =
                (list(context, &vm).await?, statemachine::names::normal(&snapshot));
            let found = item.snapshots.into_iter().find(|it| it.name == name || it.id.to_string() == name);
            let missing = format!("snapshot {snapshot} does not exist; see `quorate snapshot list {vm}`");
            super::listed::show_item(context, Item { applied_seq, item: found.ok_or(Failure::NotFound(missing))? })
        }
        SnapshotCommand::Create { vm, name, note, memory, disks } => {
            let body = SnapshotCreate { name, note, memory, disks: Some(disks).filter(|it| !it.is_empty()) };
            let response: WriteResponse = context.client.post(&["v1", "vms", &vm, "snapshots"], &body).await?;
            if context.waiting.no_wait {
                return finish(context, &response, "").await;
            }
            job::wait(context, response.seq).await?;
            let taken = list(context, &vm).await?.item.snapshots.pop();
            let how = match taken.as_ref().map(|it| it.consistency) {
                _ if memory => ", with its memory",
                Some(Consistency::Frozen) => ", with its file systems frozen",
                Some(Consistency::Crash) => {
                    "; it is only crash-consistent, because no guest agent froze the file systems or the guest did not \
                     shut down cleanly"
                }
                Some(Consistency::Stopped) | None => "",
            };
            confirm(
                context,
                &response,
                &format!("snapshot {} of VM {vm} created{how}", taken.map(|it| it.name).unwrap_or_default()),
            )
        }
        SnapshotCommand::Restore(args) => restore(context, args, false).await,
        SnapshotCommand::Preview(args) => restore(context, args, true).await,
        SnapshotCommand::Undo { vm } => {
            let snapshot = Snapshot::BEFORE_PREVIEW.to_owned();
            restore(context, RestoreArgs { vm, snapshot, without_memory: false }, false).await
        }
        SnapshotCommand::Commit { vm } => {
            let response = delete(context, &vm, Snapshot::BEFORE_PREVIEW).await?;
            finish(context, &response, &format!("preview of VM {vm} committed")).await
        }
        SnapshotCommand::Delete { vm, snapshot } => {
            finish(context, &delete(context, &vm, &snapshot).await?, &format!("snapshot {snapshot} of VM {vm} deleted"))
                .await
        }
        SnapshotCommand::Schedule { vm, every, keep, .. } => {
            let path = ["v1", "vms", &vm, "snapshot-schedule"];
            match every.map(|every| u32::try_from(every.as_secs() / 60).unwrap_or(u32::MAX)) {
                Some(every_minutes) => {
                    let response = context.client.put(&path, &SnapshotSchedule { every_minutes, keep }).await?;
                    confirm(
                        context,
                        &response,
                        &format!("VM {vm} gets a snapshot every {}, and keeps {keep}", output::interval(every_minutes)),
                    )
                }
                None => confirm(
                    context,
                    &context.client.delete(&path).await?,
                    &format!("snapshot schedule of VM {vm} removed"),
                ),
            }
        }
    }
}

pub(crate) async fn list(context: &Context, vm: &str) -> Result<Item<VmSnapshots>, Failure> {
    Ok(context.client.get(&["v1", "vms", vm, "snapshots"], &()).await?)
}

pub(crate) async fn create(context: &Context, vm: &str, body: &SnapshotCreate) -> Result<WriteResponse, Failure> {
    Ok(context.client.post(&["v1", "vms", vm, "snapshots"], body).await?)
}

pub(crate) async fn delete(context: &Context, vm: &str, snapshot: &str) -> Result<WriteResponse, Failure> {
    Ok(context.client.delete(&["v1", "vms", vm, "snapshots", snapshot]).await?)
}

async fn restore(context: &Context, args: RestoreArgs, preview: bool) -> Result<(), Failure> {
    let RestoreArgs { vm, snapshot, without_memory } = args;
    let response = context
        .client
        .post(&["v1", "vms", &vm, "snapshots", &snapshot, "restore"], &SnapshotRestore { preview, without_memory })
        .await?;
    let until = if preview {
        format!(", until `quorate snapshot commit {vm}` or `quorate snapshot undo {vm}`")
    } else {
        String::new()
    };
    finish(context, &response, &format!("VM {vm} restored to snapshot {snapshot}{until}")).await
}
