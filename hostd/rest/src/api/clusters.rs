//! `/v1/clusters` and `/v1/quotas`, and the cluster of a host or VM.

use hostd_api::cluster::{ClusterPatch, ClusterView, MemoryPolicyPatch};
use hostd_api::inventory::{ClusterBody, ClusterChoice, QuotaView};
use hostd_api::power_saving::PowerSavingPatch;
use hostd_api::read::ReadQuery;
use hostd_api::update::QuotaPatch;
use hostd_api::write::WriteResponse;
use statemachine::quota::Quota;

use super::route::routes;
use crate::operations::clusters;

routes! {
    tag: "site";

    /// The clusters that the caller may see.
    GET "/v1/clusters" [FilteredRead]
    list(reader, query: Query<ReadQuery>) -> List<ClusterView>
        => clusters::list(&reader, &query).await?;

    /// Changes the given policies of a cluster.
    PATCH "/v1/clusters/{cluster}" [Administer]
    change(writer, cluster: Path, body: Body<ClusterPatch>) -> WriteResponse
        => clusters::change(&writer, &cluster, body).await?;

    /// Creates an empty cluster.
    POST "/v1/clusters" [Administer]
    create(writer, body: Body<ClusterBody>) -> WriteResponse
        => clusters::create(&writer, body).await?;

    /// Renames a cluster, or changes its description or CPU model.
    PATCH "/v1/clusters/{cluster}/settings" [Administer]
    change_settings(writer, cluster: Path, body: Body<ClusterBody>) -> WriteResponse
        => clusters::change_settings(&writer, &cluster, body).await?;

    /// Turns automatic ballooning or KSM on or off in a cluster.
    PATCH "/v1/clusters/{cluster}/memory" [Administer]
    change_memory_policy(writer, cluster: Path, body: Body<MemoryPolicyPatch>) -> WriteResponse
        => clusters::change_memory_policy(&writer, &cluster, body).await?;

    /// Sets whether a cluster powers idle hosts off, and how many stay on.
    PATCH "/v1/clusters/{cluster}/power-saving" [Administer]
    change(writer, cluster: Path, body: Body<PowerSavingPatch>) -> WriteResponse
        => clusters::change_power_saving(&writer, &cluster, body).await?;

    /// Deletes a cluster that has no hosts, VMs or disks, with its roles and policies.
    DELETE "/v1/clusters/{cluster}" [Administer]
    remove(writer, cluster: Path) -> WriteResponse
        => clusters::remove(&writer, &cluster).await?;

    /// The limits and the usage of each cluster that the caller may see.
    GET "/v1/quotas" [FilteredRead]
    quotas(reader, query: Query<ReadQuery>) -> List<QuotaView>
        => clusters::quotas(&reader, &query).await?;

    /// Replaces the quota of a cluster. An omitted limit is unlimited.
    PUT "/v1/clusters/{cluster}/quota" [Administer]
    set_quota(writer, cluster: Path, body: Body<Quota>) -> WriteResponse
        => clusters::set_quota(&writer, &cluster, body).await?;

    /// Changes the given limits of a cluster's quota. `null` removes a limit.
    PATCH "/v1/clusters/{cluster}/quota" [Administer]
    change(writer, cluster: Path, body: Body<QuotaPatch>) -> WriteResponse
        => clusters::change_quota(&writer, &cluster, body.into()).await?;

    /// Moves a host that runs no VMs to another cluster.
    PUT "/v1/hosts/{host}/cluster" [Administer] { tag: "hosts" }
    move_host(writer, host: Path, body: Body<ClusterChoice>) -> WriteResponse
        => clusters::move_host(&writer, &host, &body.cluster).await?;

    /// Moves a stopped VM with its disks to another cluster. The caller must be an admin of both.
    PUT "/v1/vms/{vm}/cluster" [Administer] { tag: "vms" }
    move_vm(writer, vm: Path, body: Body<ClusterChoice>) -> WriteResponse
        => clusters::move_vm(&writer, &vm, &body.cluster).await?;
}
