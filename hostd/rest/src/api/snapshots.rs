//! `/v1/vms/{vm}/snapshots`.

use hostd_api::read::ReadQuery;
use hostd_api::storage::{SnapshotCreate, SnapshotDetails, SnapshotRestore, VmSnapshots};
use hostd_api::write::WriteResponse;
use statemachine::storage::SnapshotSchedule;

use super::route::routes;
use crate::operations::snapshots;

routes! {
    tag: "snapshots";

    /// The snapshots of a VM, and its schedule.
    GET "/v1/vms/{vm}/snapshots" [Read] { path_first: true }
    list(reader, vm: Path, query: Query<ReadQuery>) -> Item<VmSnapshots>
        => snapshots::list(&reader, &vm, &query).await?;

    /// The definition and the disks that each snapshot of a VM has recorded, oldest first.
    GET "/v1/vms/{vm}/snapshot-details" [Read] { path_first: true }
    list_details(reader, vm: Path, query: Query<ReadQuery>) -> List<SnapshotDetails>
        => snapshots::details(&reader, &vm, &query).await?;

    /// Takes a snapshot of a VM's own disks at one point in time. The response's `seq` is the job id.
    POST "/v1/vms/{vm}/snapshots" [Administer, VmSnapshot]
    create(writer, vm: Path, body: Body<SnapshotCreate>) -> WriteResponse
        => snapshots::create(&writer, &vm, body).await?;

    /// Deletes a snapshot and merges its layers, even while the guest runs.
    DELETE "/v1/vms/{vm}/snapshots/{snapshot}" [Administer, VmSnapshot]
    remove(writer, vm: Path, snapshot: Path) -> WriteResponse
        => snapshots::remove(&writer, &vm, &snapshot).await?;

    /// Removes one disk's content from a snapshot, along with the snapshot's memory, and merges its layer.
    DELETE "/v1/vms/{vm}/snapshots/{snapshot}/disks/{disk}" [Administer, VmSnapshot]
    remove_disk(writer, vm: Path, snapshot: Path, disk: Path) -> WriteResponse
        => snapshots::remove_disk(&writer, &vm, &snapshot, &disk).await?;

    /// Restores a stopped VM to a snapshot. All snapshots are kept.
    POST "/v1/vms/{vm}/snapshots/{snapshot}/restore" [Administer, VmSnapshot]
    restore(writer, vm: Path, snapshot: Path, body: Body<SnapshotRestore>) -> WriteResponse
        => snapshots::restore(&writer, &vm, &snapshot, body).await?;

    /// Schedules periodic snapshots, of which the oldest are deleted.
    PUT "/v1/vms/{vm}/snapshot-schedule" [Administer, VmSnapshot]
    schedule(writer, vm: Path, body: Body<SnapshotSchedule>) -> WriteResponse
        => snapshots::schedule(&writer, &vm, body).await?;

    /// Removes the snapshot schedule. Existing snapshots are kept.
    DELETE "/v1/vms/{vm}/snapshot-schedule" [Administer, VmSnapshot]
    unschedule(writer, vm: Path) -> WriteResponse
        => snapshots::unschedule(&writer, &vm).await?;
}
