//! `/v1/hosts/{host}/network`, and the roles of subnets.

use hostd_api::network::{HostNetworkBody, HostNetworkView, NetworkRoleBody, NetworkRoleView};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;
use statemachine::network::LldpNeighbor;

use super::route::routes;
use crate::operations::host_networks;

routes! {
    tag: "hosts";

    /// A host's interfaces, the configuration that Quorate manages, and its pending and last change.
    GET "/v1/hosts/{host}/network" [Read]
    show(reader, host: Path, query: Query<ReadQuery>) -> Item<HostNetworkView>
        => host_networks::show(&reader, &host, &query).await?;

    /// Lists the switch ports that the host's NICs currently receive LLDP from. The sender chooses all values.
    GET "/v1/hosts/{host}/network/neighbors" [Read]
    neighbors(reader, host: Path) -> List<LldpNeighbor>
        => host_networks::neighbors(&reader, &host).await?;

    /// Starts the trial of a configuration on a host in maintenance. The `seq` of the response is the `order` of the \
    /// change.
    PUT "/v1/hosts/{host}/network" [Administer]
    change(writer, host: Path, body: Body<HostNetworkBody>) -> WriteResponse
        => host_networks::change(&writer, &host, body).await?;

    /// Keeps a change that awaits a confirmation. Send it over a new connection to that host.
    POST "/v1/hosts/{host}/network/confirm" [Administer]
    confirm(writer, host: Path) -> WriteResponse
        => host_networks::confirm(&writer, &host).await?;

    /// Rolls the pending change back, unless the host has already kept it.
    POST "/v1/hosts/{host}/network/cancel" [Administer]
    cancel(writer, host: Path) -> WriteResponse
        => host_networks::cancel(&writer, &host).await?;

    /// Lists the subnets that have a role.
    GET "/v1/network-roles" [Read] { tag: "networks" }
    roles(reader, query: Query<ReadQuery>) -> List<NetworkRoleView>
        => host_networks::roles(&reader, &query).await?;

    /// Assigns a role of a cluster to a subnet.
    PUT "/v1/clusters/{cluster}/network-roles/{role}" [Administer] { tag: "networks" }
    set_role(writer, cluster: Path, role: Path("`migration`, `display` or `storage`"), body: Body<NetworkRoleBody>)
        -> WriteResponse
        => host_networks::set_role(&writer, &cluster, &role, Some(body)).await?;

    /// Deletes a role, so that its traffic uses the management network.
    DELETE "/v1/clusters/{cluster}/network-roles/{role}" [Administer] { tag: "networks" }
    remove_role(writer, cluster: Path, role: Path("`migration`, `display` or `storage`")) -> WriteResponse
        => host_networks::set_role(&writer, &cluster, &role, None).await?;
}
