//! `quorate snapshot ...`.

use std::time::Duration;

use clap::{Args, Subcommand};
use hostd_api::read::{Item, List};
use hostd_api::routes;
use hostd_api::storage::{SnapshotCreate, SnapshotRestore, SnapshotView, VmSnapshots};
use hostd_api::write::WriteResponse;
use statemachine::storage::{Consistency, Snapshot, SnapshotSchedule};

use super::Context;
use crate::args::parse_duration;
use crate::commands::job::{self, print_success, wait_and_report};
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{
    self, Show, Table, Tabular, comma_list, format_interval, format_local_time, rows, serialized_name, yes_no,
};

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    pub vm: String,
    pub snapshot: String,
    /// Boot the VM instead of restoring the saved memory
    #[arg(long)]
    pub without_memory: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// List the snapshots of a VM
    #[command(after_help = "Example:\n  quorate snapshot list web1")]
    List { vm: String },
    /// Show a snapshot
    #[command(after_help = "Example:\n  quorate snapshot show web1 before-upgrade")]
    Show { vm: String, snapshot: String },
    /// Snapshot the disks of a VM atomically; the guest agent, if present, freezes the file systems
    #[command(after_help = "Example:\n  quorate snapshot create web1 before-upgrade")]
    Create {
        vm: String,
        name: Option<String>,
        /// Description of the snapshot
        #[arg(long = "description", value_name = "TEXT", default_value = "", hide_default_value = true)]
        note: String,
        /// Include memory; the guest is paused while it is saved
        #[arg(long)]
        memory: bool,
        /// Include only this disk, by name or id; repeatable. A restore keeps the content of the others
        #[arg(long = "disk", value_name = "DISK")]
        disks: Vec<String>,
    },
    /// Revert a stopped VM to a snapshot; changes since its last snapshot are lost, and all snapshots are kept
    #[command(after_help = "Example:\n  quorate snapshot restore web1 before-upgrade")]
    Restore(RestoreArgs),
    /// Restore a snapshot temporarily, until `commit` or `undo`
    #[command(after_help = "Example:\n  quorate snapshot preview web1 before-upgrade")]
    Preview(RestoreArgs),
    /// Make a preview permanent and discard the previous state
    #[command(after_help = "Example:\n  quorate snapshot commit web1")]
    Commit { vm: String },
    /// End a preview and return the stopped VM to its previous state
    #[command(after_help = "Example:\n  quorate snapshot undo web1")]
    Undo { vm: String },
    /// Delete a snapshot and merge its overlays, even while the VM runs
    #[command(after_help = "Example:\n  quorate snapshot delete web1 before-upgrade")]
    Delete { vm: String, snapshot: String },
    /// Schedule periodic snapshots of a VM, deleting the oldest
    #[command(after_help = "Example:\n  quorate snapshot schedule web1 --interval 6h --keep 8")]
    Schedule {
        vm: String,
        /// Time between snapshots; the first is taken immediately
        #[arg(long = "interval", value_name = "DURATION", value_parser = parse_duration, required_unless_present = "off")]
        every: Option<Duration>,
        /// Number of snapshots to keep, up to 24
        #[arg(long, value_name = "N", default_value_t = 7)]
        keep: u8,
        /// Disable the schedule
        #[arg(long, conflicts_with_all = ["every", "keep"])]
        off: bool,
    },
}

pub(crate) async fn run(context: &Context, command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::List { vm } => output::show(context.format, &SnapshotList::from(list(context, &vm).await?)),
        SnapshotCommand::Show { vm, snapshot } => {
            let (Item { applied_seq, item }, name) =
                (list(context, &vm).await?, statemachine::names::to_nfc(&snapshot));
            let matching = item.snapshots.into_iter().find(|it| it.name == name || it.id.to_string() == name);
            let not_found_message = format!("snapshot {snapshot} does not exist; see `quorate snapshot list {vm}`");
            listed::show_item(
                context,
                Item { applied_seq, item: matching.ok_or(Failure::NotFound(not_found_message))? },
            )
        }
        SnapshotCommand::Create { vm, name, note, memory, disks } => {
            let body = SnapshotCreate { name, note, memory, disks: Some(disks).filter(|it| !it.is_empty()) };
            let response = context.client.call(routes::vms_snapshots_create(&vm, &body)).await?;
            if context.wait_options.no_wait {
                return wait_and_report(context, &response, "").await;
            }
            job::wait(context, response.seq).await?;
            let created = list(context, &vm).await?.item.snapshots.pop();
            let consistency_note = match created.as_ref().map(|it| it.consistency) {
                _ if memory => ", with its memory",
                Some(Consistency::Frozen) => ", with its file systems frozen",
                Some(Consistency::Crash) => {
                    "; it is only crash-consistent, because no guest agent froze the file systems or the guest did not \
                     shut down cleanly"
                }
                Some(Consistency::Stopped) | None => "",
            };
            print_success(
                context,
                &response,
                &format!(
                    "snapshot {} of VM {vm} created{consistency_note}",
                    created.map(|it| it.name).unwrap_or_default()
                ),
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
            wait_and_report(context, &response, &format!("preview of VM {vm} committed")).await
        }
        SnapshotCommand::Delete { vm, snapshot } => {
            wait_and_report(
                context,
                &delete(context, &vm, &snapshot).await?,
                &format!("snapshot {snapshot} of VM {vm} deleted"),
            )
            .await
        }
        SnapshotCommand::Schedule { vm, every: period, keep, .. } => {
            match period.map(|period| u32::try_from(period.as_secs() / 60).unwrap_or(u32::MAX)) {
                Some(every_minutes) => {
                    let response = context
                        .client
                        .call(routes::vms_snapshot_schedule_schedule(&vm, &SnapshotSchedule { every_minutes, keep }))
                        .await?;
                    print_success(
                        context,
                        &response,
                        &format!(
                            "VM {vm} gets a snapshot every {}, and keeps {keep}",
                            output::format_interval(every_minutes)
                        ),
                    )
                }
                None => print_success(
                    context,
                    &context.client.call(routes::vms_snapshot_schedule_unschedule(&vm)).await?,
                    &format!("snapshot schedule of VM {vm} removed"),
                ),
            }
        }
    }
}

pub(crate) async fn list(context: &Context, vm: &str) -> Result<Item<VmSnapshots>, Failure> {
    Ok(context.client.call(routes::vms_snapshots_list(vm)).await?)
}

pub(crate) async fn create(context: &Context, vm: &str, body: &SnapshotCreate) -> Result<WriteResponse, Failure> {
    Ok(context.client.call(routes::vms_snapshots_create(vm, body)).await?)
}

pub(crate) async fn delete(context: &Context, vm: &str, snapshot: &str) -> Result<WriteResponse, Failure> {
    Ok(context.client.call(routes::vms_snapshots_remove(vm, snapshot)).await?)
}

async fn restore(context: &Context, args: RestoreArgs, preview: bool) -> Result<(), Failure> {
    let RestoreArgs { vm, snapshot, without_memory } = args;
    let response = context
        .client
        .call(routes::vms_snapshots_restore(&vm, &snapshot, &SnapshotRestore { preview, without_memory }))
        .await?;
    let preview_note = if preview {
        format!(", until `quorate snapshot commit {vm}` or `quorate snapshot undo {vm}`")
    } else {
        String::new()
    };
    wait_and_report(context, &response, &format!("VM {vm} restored to snapshot {snapshot}{preview_note}")).await
}

impl Tabular for List<SnapshotView> {
    fn to_table(&self) -> Table {
        rows(&["NAME", "TAKEN", "CONSISTENCY", "MEMORY", "DISKS", "NOTE"], &self.items, |it| {
            vec![
                it.name.clone(),
                format_local_time(it.at),
                serialized_name(&it.consistency),
                yes_no(it.memory).to_owned(),
                comma_list(&it.disks),
                it.note.clone(),
            ]
        })
    }
}

#[derive(serde::Serialize)]
pub(crate) struct SnapshotList {
    #[serde(flatten)]
    list: List<SnapshotView>,
    schedule: Option<SnapshotSchedule>,
}

impl From<Item<VmSnapshots>> for SnapshotList {
    fn from(Item { applied_seq, item }: Item<VmSnapshots>) -> SnapshotList {
        SnapshotList { list: List { applied_seq, items: item.snapshots }, schedule: item.schedule }
    }
}

impl Show for SnapshotList {
    fn table(&self) -> String {
        let schedule = self
            .schedule
            .map(|it| format!("schedule: every {}, keeping {}\n", format_interval(it.every_minutes), it.keep));
        self.list.table() + &schedule.unwrap_or_default()
    }
}
