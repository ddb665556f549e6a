//! `/v1/annotations`.

use hostd_api::annotations::{AnnotationsPatch, AnnotationsQuery, AnnotationsView};
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::annotations;

routes! {
    tag: "site";

    /// The annotations of the objects that the caller may see: text that clients store, and that has no effect.
    GET "/v1/annotations" [FilteredRead, VmCreate, VmEdit, DiskManage]
    list(reader, query: Query<AnnotationsQuery>) -> List<AnnotationsView>
        => annotations::list(&reader, &query)?;

    /// Sets or removes annotations of the site.
    PATCH "/v1/annotations" [Administer]
    set_on_site(writer, body: Body<AnnotationsPatch>) -> WriteResponse
        => annotations::set_on_site(&writer, body).await?;

    /// Sets or removes annotations of a VM.
    PATCH "/v1/vms/{vm}/annotations" [Administer, VmEdit] { tag: "vms" }
    set_on_vm(writer, vm: Path, body: Body<AnnotationsPatch>) -> WriteResponse
        => annotations::set_on_vm(&writer, &vm, body).await?;

    /// Sets or removes annotations of a disk.
    PATCH "/v1/disks/{disk}/annotations" [Create, DiskManage] { tag: "disks" }
    set_on_disk(writer, disk: Path, body: Body<AnnotationsPatch>) -> WriteResponse
        => annotations::set_on_disk(&writer, &disk, body).await?;
}
