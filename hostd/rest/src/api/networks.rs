//! `/v1/networks`, `/v1/mac-pools`, and the links, addresses and networks of NICs.

use hostd_api::network::{
    BridgeAdopt, FurtherAddressesView, MacPoolBody, MacPoolView, NetworkCheck, NetworkCreate, NetworkDetails,
    NetworkPatch, NetworkView, NicAddressesBody, NicLink, NicNetworkBody, ProfileBody,
};
use hostd_api::read::ReadQuery;
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteResponse;
use statemachine::network::DhcpOptions;

use super::route::routes;
use crate::operations::{network_check, networks, nics, physical_networks};

routes! {
    tag: "networks";

    /// Lists the networks, with their problems on hosts.
    GET "/v1/networks" [FilteredRead, VmCreate, VmEdit]
    list(reader, query: Query<ReadQuery>, paging: Paging<NetworkView>)
        -> DocumentedAs(List<NetworkView>)
        => paging.respond(networks::list(&reader, &query).await?).await?;

    /// A network, with its assigned addresses or its NICs.
    GET "/v1/networks/{network}" [FilteredRead]
    show(reader, network: Path("Name"), query: Query<ReadQuery>) -> Item<NetworkDetails>
        => networks::show(&reader, &network, &query).await?;

    /// Creates an overlay, a layer 2 overlay or a physical network.
    POST "/v1/networks" [Administer]
    create(writer, body: Body<NetworkCreate>) -> WriteResponse
        => networks::create(&writer, body).await?;

    /// Changes the given fields of a network.
    PATCH "/v1/networks/{network}" [Administer]
    change(writer, network: Path("Name"), body: Body<NetworkPatch>) -> WriteResponse
        => networks::change(&writer, &network, body).await?;

    /// Deletes a network that no VM uses.
    DELETE "/v1/networks/{network}" [Administer]
    remove(writer, network: Path("Name")) -> WriteResponse
        => networks::remove(&writer, &network).await?;

    /// Creates or changes a NIC profile of a physical network. It applies to running guests immediately.
    PUT "/v1/networks/{network}/profiles/{profile}" [Administer]
    set_profile(writer, network: Path("Name"), profile: Path("Name"), body: Body<ProfileBody>) -> WriteResponse
        => physical_networks::set_profile(&writer, network, profile, body).await?;

    /// Deletes a NIC profile that no VM uses.
    DELETE "/v1/networks/{network}/profiles/{profile}" [Administer]
    remove_profile(writer, network: Path("Name"), profile: Path("Name")) -> WriteResponse
        => physical_networks::remove_profile(&writer, network, profile).await?;

    /// Moves all NICs from a bridge to the untagged network on it, which is created if it does not exist.
    POST "/v1/networks/{network}/adopt" [Administer]
    adopt(writer, network: Path("Name"), body: Body<BridgeAdopt>) -> WriteResponse
        => physical_networks::adopt(&writer, network, body.bridge).await?;

    /// Sends probes between all hosts on a network, and names the hosts that have a problem. It takes up to 20 \
    /// seconds.
    POST "/v1/networks/{network}/check" [Administer]
    check(writer, network: Path("Name"), _: Body<EmptyBody>) -> NetworkCheck
        => network_check::check(&writer, &network).await?;

    /// The DHCP options of an overlay network.
    GET "/v1/networks/{network}/dhcp" [FilteredRead]
    dhcp_options(reader, network: Path("Name"), query: Query<ReadQuery>) -> Item<DhcpOptions>
        => networks::dhcp_options(&reader, &network, &query).await?;

    /// Replaces the DHCP options of an overlay network. Guests receive them when they renew their lease.
    PUT "/v1/networks/{network}/dhcp" [Administer]
    set_dhcp_options(writer, network: Path("Name"), body: Body<DhcpOptions>) -> WriteResponse
        => networks::set_dhcp_options(&writer, network, body).await?;

    /// Sets the link of a NIC up or down. It applies to a running guest immediately, and is kept across restarts.
    PUT "/v1/vms/{vm}/nics/{nic}/link" [Administer, VmEdit] { tag: "vms" }
    set_link(writer, vm: Path, nic: Path("The NIC's id"), body: Body<NicLink>) -> WriteResponse
        => physical_networks::set_link(&writer, &vm, nic, body.up).await?;

    /// Lists the addresses that the NICs of a VM may use besides their assigned ones.
    GET "/v1/vms/{vm}/further-addresses" [Read] { tag: "vms" }
    list(reader, vm: Path, query: Query<ReadQuery>) -> List<FurtherAddressesView>
        => nics::further_addresses(&reader, &vm, &query).await?;

    /// Replaces the further addresses of a NIC. It applies to a running guest immediately.
    PUT "/v1/vms/{vm}/nics/{nic}/addresses" [Administer, VmEdit] { tag: "vms" }
    set_addresses(writer, vm: Path, nic: Path("The NIC's id"), body: Body<NicAddressesBody>) -> WriteResponse
        => nics::set_addresses(&writer, &vm, nic, body).await?;

    /// Moves a NIC to another network, profile or fixed address. It applies to a running guest immediately.
    PUT "/v1/vms/{vm}/nics/{nic}/network" [Administer, VmEdit] { tag: "vms" }
    set_network(writer, vm: Path, nic: Path("The NIC's id"), body: Body<NicNetworkBody>) -> WriteResponse
        => nics::set_network(&writer, &vm, nic, body).await?;

    /// Lists the MAC pool of each cluster.
    GET "/v1/mac-pools" [Read]
    mac_pools(reader, query: Query<ReadQuery>) -> List<MacPoolView>
        => physical_networks::mac_pools(&reader, &query).await?;

    /// Sets the ranges from which the new NICs of a cluster get their MAC addresses. Existing NICs keep theirs.
    PUT "/v1/mac-pools/{cluster}" [Administer]
    set_mac_pool(writer, cluster: Path, body: Body<MacPoolBody>) -> WriteResponse
        => physical_networks::set_mac_pool(&writer, &cluster, body).await?;
}
