//! `/v1/luns`.

use hostd_api::read::ReadQuery;
use hostd_api::storage::{LunCreate, LunPatch, LunView};
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::luns;

routes! {
    tag: "storage";

    /// Lists the registered LUNs and the direct LUNs of VMs. A caller without a role on the site gets those of its VMs.
    GET "/v1/luns" [FilteredRead]
    list(reader, query: Query<ReadQuery>) -> List<LunView> => luns::list(&reader, &query).await?;

    /// Shows a direct LUN by its name, ID or WWID.
    GET "/v1/luns/{lun}" [FilteredRead]
    show(reader, lun: Path, query: Query<ReadQuery>) -> Item<LunView> => luns::show(&reader, &lun, &query).await?;

    /// Registers a direct LUN. No host opens it before a VM with the disk `lun:WWID` starts.
    POST "/v1/luns" [Administer]
    create(writer, body: SecretBody<LunCreate>("")) -> WriteResponse => luns::create(&writer, body).await?;

    /// Changes a registered LUN. Existing iSCSI sessions stay.
    PATCH "/v1/luns/{lun}" [Administer]
    change(writer, lun: Path, body: SecretBody<LunPatch>(&lun)) -> WriteResponse
        => luns::change(&writer, &lun, body).await?;

    /// Deletes the registration of a LUN that no VM has. The data stays on the LUN.
    DELETE "/v1/luns/{lun}" [Administer]
    remove(writer, lun: Path) -> WriteResponse => luns::remove(&writer, &lun).await?;
}
