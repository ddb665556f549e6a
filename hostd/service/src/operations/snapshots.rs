//! Snapshots of a VM, and their schedule.

use std::collections::BTreeSet;

use hostd_api::Problem;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{SnapshotCreate, SnapshotDetails, SnapshotRestore, VmSnapshots, find};
use hostd_api::write::WriteResponse;
use statemachine::command::StorageCommand;
use statemachine::storage::{DiskId, SnapshotId, SnapshotSchedule, disks_of};
use statemachine::{Rejection, State, VmId, reasons};

use super::{Reader, Writer};

impl Writer {
    /// A disk of the VM or of its snapshots. A role on the VM is enough to name those.
    async fn resolve_vm_disk(&self, vm: VmId, name: &str) -> Result<DiskId, Problem> {
        let find = |state: &State| {
            let belongs_to_vm = |disk: &DiskId| {
                state.vms.get(&vm).is_some_and(|vm| disks_of(&vm.spec).any(|vm_disk| vm_disk == *disk))
                    || state.snapshots_of(vm).iter().any(|(_, it)| it.volumes.contains_key(disk))
            };
            state.find_disk(name).filter(belongs_to_vm).ok_or_else(|| Rejection::Invalid {
                field: "disk".to_owned(),
                why: reasons::snapshot_disk_not_own(&name),
            })
        };
        self.resolve(find).await
    }

    pub(super) async fn resolve_snapshot(&self, vm: VmId, name: &str) -> Result<SnapshotId, Problem> {
        self.resolve(|state| find::snapshot(state, vm, name)).await.map_err(|mut problem| {
            // The rejection does not know the VM, so its hint has a placeholder.
            if let Some(vm) = self.host.member.current_fold().state.vms.get(&vm) {
                problem.detail = problem.detail.replace("snapshot list VM`", &format!("snapshot list {}`", vm.name));
            }
            problem
        })
    }
}

pub async fn list(reader: &Reader, name: &str, query: &ReadQuery) -> Result<Item<VmSnapshots>, Problem> {
    reader.item(query, |state| reader.caller.authorized_vm(state, name).map(|(vm, _)| VmSnapshots::of(state, vm))).await
}

pub async fn create(writer: &Writer, name: &str, body: SnapshotCreate) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    let SnapshotCreate { name, note, memory, disks } = body;
    let Some(names) = disks else {
        return writer.write(StorageCommand::SnapshotCreate { vm, name, note, memory }.into()).await;
    };
    let mut disks = BTreeSet::new();
    for name in &names {
        disks.insert(writer.resolve_vm_disk(vm, name).await?);
    }
    writer.write(StorageCommand::SnapshotCreatePartial { vm, name, note, memory, disks }.into()).await
}

pub async fn remove_disk(writer: &Writer, name: &str, snapshot: &str, disk: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    let (snapshot, disk) = (writer.resolve_snapshot(vm, snapshot).await?, writer.resolve_vm_disk(vm, disk).await?);
    writer.write(StorageCommand::SnapshotRemoveDisk { vm, snapshot, disk }.into()).await
}

pub async fn details(reader: &Reader, name: &str, query: &ReadQuery) -> Result<List<SnapshotDetails>, Problem> {
    let Item { applied_seq, item } = reader
        .item(query, |state| reader.caller.authorized_vm(state, name).map(|(vm, _)| SnapshotDetails::all(state, vm)))
        .await?;
    Ok(List { applied_seq, items: item })
}

pub async fn schedule(writer: &Writer, name: &str, body: SnapshotSchedule) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(StorageCommand::SnapshotSchedule { vm, schedule: Some(body) }.into()).await
}

pub async fn unschedule(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    writer.write(StorageCommand::SnapshotSchedule { vm, schedule: None }.into()).await
}

pub async fn remove(writer: &Writer, name: &str, snapshot: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    let snapshot = writer.resolve_snapshot(vm, snapshot).await?;
    writer.write(StorageCommand::SnapshotRemove { vm, snapshot }.into()).await
}

pub async fn restore(
    writer: &Writer,
    name: &str,
    snapshot: &str,
    body: SnapshotRestore,
) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    let snapshot = writer.resolve_snapshot(vm, snapshot).await?;
    let (preview, memory) = (body.preview, !body.without_memory);
    writer.write(StorageCommand::SnapshotRestore { vm, snapshot, preview, memory }.into()).await
}
