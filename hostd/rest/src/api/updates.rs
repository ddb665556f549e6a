//! Changes of several parts of a VM, a host or a cluster in one request.

use axum::Json;
use hostd_api::update::{ClusterUpdate, HostUpdate, VmUpdate};
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::updates;

routes! {
    tag: "site";

    /// Changes the definition, metadata and cluster of a VM, all or nothing.
    POST "/v1/vms/{vm}/update" [Administer, VmEdit] {
        tag: "vms",
        response_note: "May also have `pending_reasons`, as `GET /v1/vms/{vm}` does.",
    }
    update(writer, vm: Path, body: Body<VmUpdate>) -> DocumentedAs(WriteResponse)
        => Json(updates::vm(&writer, &vm, body).await?);

    /// Changes the settings and cluster of a host, all or nothing.
    POST "/v1/hosts/{host}/update" [Administer] { tag: "hosts" }
    update(writer, host: Path, body: Body<HostUpdate>) -> WriteResponse
        => updates::host(&writer, &host, body).await?;

    /// Changes the policies and settings of a cluster, all or nothing.
    POST "/v1/clusters/{cluster}/update" [Administer]
    update(writer, cluster: Path, body: Body<ClusterUpdate>) -> WriteResponse
        => updates::cluster(&writer, &cluster, body).await?;
}
