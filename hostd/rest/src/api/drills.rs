//! Restore drills.

use hostd_api::backup::{DrillCreate, DrillScreenshot, DrillStatus};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::backups::drills;

routes! {
    tag: "backups";

    /// The VM's restore drill in progress, and the result of its last one.
    GET "/v1/drills/{vm}" [Read] { path_first: true }
    show(reader, vm: Path, query: Query<ReadQuery>) -> Item<DrillStatus>
        => drills::show(&reader, &vm, &query).await?;

    /// Boots a backup of the VM in isolation. The response's `seq` is the id of the drill.
    POST "/v1/drills/{vm}" [Administer]
    create(writer, vm: Path, body: Body<DrillCreate>) -> WriteResponse
        => drills::create(&writer, &vm, body).await?;

    /// Removes the result of the VM's last drill, which clears its alarm.
    DELETE "/v1/drills/{vm}" [Administer]
    dismiss(writer, vm: Path) -> WriteResponse
        => drills::dismiss(&writer, &vm).await?;

    /// Cancels the VM's drill, which then counts as failed.
    POST "/v1/drills/{vm}/cancel" [Administer]
    cancel(writer, vm: Path) -> WriteResponse
        => drills::cancel(&writer, &vm).await?;

    /// The guest's display at the end of the VM's last drill.
    GET "/v1/drills/{vm}/screenshot" [CheckedByOperation] { path_first: true }
    screenshot(requester, vm: Path) -> Item<DrillScreenshot>
        => drills::screenshot(&requester, &vm).await?;
}
