//! Snapshots of a VM, and their schedule.

use hostd_api::Problem;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::storage::{SnapshotCreate, SnapshotRestore, VmSnapshots, find};
use hostd_api::write::WriteResponse;
use statemachine::VmId;
use statemachine::command::StorageCommand;
use statemachine::storage::{SnapshotId, SnapshotSchedule};

use super::{Reader, Writer};

impl Writer {
    pub(super) async fn snapshot(&self, vm: VmId, name: &str) -> Result<SnapshotId, Problem> {
        self.named(|state| find::snapshot(state, vm, name)).await.map_err(|mut problem| {
            // The rejection does not know the VM, so its hint has a placeholder.
            if let Some(vm) = self.host.member.fold().state.vms.get(&vm) {
                problem.detail = problem.detail.replace("snapshot list VM`", &format!("snapshot list {}`", vm.name));
            }
            problem
        })
    }
}

pub async fn list(reader: &Reader, name: &str, query: &ReadQuery) -> Result<Item<VmSnapshots>, Problem> {
    reader.item(query, |state| reader.caller.vm(state, name).map(|(vm, _)| VmSnapshots::of(state, vm))).await
}

pub async fn create(writer: &Writer, name: &str, body: SnapshotCreate) -> Result<WriteResponse, Problem> {
    let vm = writer.vm(name).await?;
    let SnapshotCreate { name, note, memory } = body;
    writer.write(StorageCommand::SnapshotCreate { vm, name, note, memory }.into()).await
}

pub async fn schedule(writer: &Writer, name: &str, body: SnapshotSchedule) -> Result<WriteResponse, Problem> {
    let vm = writer.vm(name).await?;
    writer.write(StorageCommand::SnapshotSchedule { vm, schedule: Some(body) }.into()).await
}

pub async fn unschedule(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.vm(name).await?;
    writer.write(StorageCommand::SnapshotSchedule { vm, schedule: None }.into()).await
}

pub async fn remove(writer: &Writer, name: &str, snapshot: &str) -> Result<WriteResponse, Problem> {
    let vm = writer.vm(name).await?;
    let snapshot = writer.snapshot(vm, snapshot).await?;
    writer.write(StorageCommand::SnapshotRemove { vm, snapshot }.into()).await
}

pub async fn restore(
    writer: &Writer,
    name: &str,
    snapshot: &str,
    body: SnapshotRestore,
) -> Result<WriteResponse, Problem> {
    let vm = writer.vm(name).await?;
    let snapshot = writer.snapshot(vm, snapshot).await?;
    let (preview, memory) = (body.preview, !body.without_memory);
    writer.write(StorageCommand::SnapshotRestore { vm, snapshot, preview, memory }.into()).await
}
