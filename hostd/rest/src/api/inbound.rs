//! `/v1/port-forwards`, `/v1/floating-ips` with their ranges, and `/v1/site/address`.

use hostd_api::network::{
    ApiAddressBody, ApiAddressView, FloatingAttachment, FloatingIpCreate, FloatingIpView, FloatingRangeView,
    PortForwardCreate, PortForwardView,
};
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;
use statemachine::network::FloatingRange;

use super::route::routes;
use crate::operations::inbound;

routes! {
    tag: "networks";

    /// Lists the port forwards, with their problems.
    GET "/v1/port-forwards" [ProjectRead]
    port_forwards(reader, query: Query<ReadQuery>, paging: Paging<PortForwardView>)
        -> DocumentedAs(List<PortForwardView>)
        => paging.respond(inbound::forwards(&reader, &query).await?).await?;

    /// Forwards a port, or a range of ports, of every host to a guest on an overlay network.
    POST "/v1/port-forwards" [Administer]
    create_port_forward(writer, body: Body<PortForwardCreate>) -> WriteResponse
        => inbound::create_forward(&writer, body).await?;

    /// Deletes a port forward, or all within a range, and ends their connections.
    DELETE "/v1/port-forwards/{protocol}/{port}" [Administer]
    remove_port_forward(writer, protocol: Path("`tcp` or `udp`"), port: Path("Of the hosts, or `FIRST-LAST`"))
        -> WriteResponse
        => inbound::remove_forward(&writer, &protocol, &port).await?;

    /// Lists the ranges of floating IP addresses.
    GET "/v1/floating-ranges" [ProjectRead]
    floating_ranges(reader, query: Query<ReadQuery>) -> List<FloatingRangeView>
        => inbound::ranges(&reader, &query).await?;

    /// Sets the range of a physical network's floating IP addresses.
    PUT "/v1/networks/{network}/floating-range" [Administer]
    set_floating_range(writer, network: Path("Name"), body: Body<FloatingRange>) -> WriteResponse
        => inbound::set_range(&writer, network, Some(body)).await?;

    /// Deletes a range that has no floating IP address.
    DELETE "/v1/networks/{network}/floating-range" [Administer]
    remove_floating_range(writer, network: Path("Name")) -> WriteResponse
        => inbound::set_range(&writer, network, None).await?;

    /// Lists the floating IP addresses, with their problems.
    GET "/v1/floating-ips" [ProjectRead]
    floating_ips(reader, query: Query<ReadQuery>, paging: Paging<FloatingIpView>) -> DocumentedAs(List<FloatingIpView>)
        => paging.respond(inbound::floating_ips(&reader, &query).await?).await?;

    /// Allocates a floating IP address. In the list, its `created_seq` is the `seq` of the response.
    POST "/v1/floating-ips" [ProjectWrite]
    create_floating_ip(writer, body: Body<FloatingIpCreate>) -> WriteResponse
        => inbound::create_floating(&writer, body).await?;

    /// Returns a detached floating IP address to its range.
    DELETE "/v1/floating-ips/{ip}" [ProjectWrite]
    remove_floating_ip(writer, ip: Path("The floating address")) -> WriteResponse
        => inbound::remove_floating(&writer, &ip).await?;

    /// Attaches a floating IP address to a NIC, or moves it there.
    PUT "/v1/floating-ips/{ip}/attachment" [ProjectWrite]
    attach_floating_ip(writer, ip: Path("The floating address"), body: Body<FloatingAttachment>) -> WriteResponse
        => inbound::attach(&writer, &ip, Some(body)).await?;

    /// Detaches a floating IP address. It stays allocated.
    DELETE "/v1/floating-ips/{ip}/attachment" [ProjectWrite]
    detach_floating_ip(writer, ip: Path("The floating address")) -> WriteResponse
        => inbound::attach(&writer, &ip, None).await?;

    /// The site's API address and its holder; null if it has none.
    GET "/v1/site/address" [Read] { tag: "site" }
    api_address(reader, query: Query<ReadQuery>) -> OptionalItem<ApiAddressView>
        => inbound::api_address(&reader, &query).await?;

    /// Sets one address for the API and the portal, which moves to another host when its host fails.
    PUT "/v1/site/address" [Administer] { tag: "site" }
    set_api_address(writer, body: Body<ApiAddressBody>) -> WriteResponse
        => inbound::set_api_address(&writer, Some(body)).await?;

    /// Deletes the site's API address.
    DELETE "/v1/site/address" [Administer] { tag: "site" }
    remove_api_address(writer) -> WriteResponse
        => inbound::set_api_address(&writer, None).await?;
}
