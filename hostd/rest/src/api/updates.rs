//! Changes of several parts of a VM, a host or a cluster in one request.

use axum::Json;

use super::route::routes;
use crate::operations::updates;

routes! {
    tag: "site";

    /// Changes the definition, metadata and cluster of a VM, all or nothing.
    [Administer, VmEdit] {
        tag: "vms",
        response_note: "May also have `pending_reasons`, as `GET /v1/vms/{vm}` does.",
    }
    vms_update(writer, vm: Path, body: Body) -> Untyped
        => Json(updates::update_vm(&writer, &vm, body).await?);

    /// Changes the settings and cluster of a host, all or nothing.
    [Administer] { tag: "hosts" }
    hosts_update(writer, host: Path, body: Body)
        => updates::update_host(&writer, &host, body).await?;

    /// Changes the policies and settings of a cluster, all or nothing.
    [Administer]
    clusters_update(writer, cluster: Path, body: Body)
        => updates::update_cluster(&writer, &cluster, body).await?;
}
