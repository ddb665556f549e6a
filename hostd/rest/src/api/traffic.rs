//! `/v1/security-groups`, `/v1/address-sets`, the policies and traffic of NICs, and `/v1/network-explanation`.

use axum::http::header;
use hostd_api::network::{
    AddressSetCreate, AddressSetPatch, AddressSetView, CaptureBody, DroppedPackets, ExplainQuery, FilterRulesPatch,
    NicPatch, SecurityGroupCreate, SecurityGroupDetails, SecurityGroupPatch, SecurityGroupView,
};
use hostd_api::project::RequiredGroup;
use hostd_api::read::ReadQuery;
use hostd_api::write::WriteResponse;
use statemachine::network::TrafficExplanation;

use super::route::routes;
use crate::operations::{address_sets, captures, drop_log, networks, security_groups};

routes! {
    tag: "networks";

    /// Lists the security groups with their rules.
    GET "/v1/security-groups" [FilteredRead, VmCreate, VmEdit]
    list(reader, query: Query<ReadQuery>, paging: Paging<SecurityGroupView>) -> DocumentedAs(List<SecurityGroupView>)
        => paging.respond(security_groups::list(&reader, &query).await?).await?;

    /// A security group, with its NICs.
    GET "/v1/security-groups/{group}" [ProjectRead]
    show(reader, group: Path("Name"), query: Query<ReadQuery>) -> Item<SecurityGroupDetails>
        => security_groups::show(&reader, &group, &query).await?;

    /// The security group that every NIC on a network has.
    GET "/v1/networks/{network}/required-group" [FilteredRead]
    show(reader, network: Path("Name"), query: Query<ReadQuery>) -> Item<RequiredGroup>
        => networks::required_group(&reader, &network, &query).await?;

    /// Sets or clears the security group that every NIC on a network has.
    PUT "/v1/networks/{network}/required-group" [Administer]
    set(writer, network: Path("Name"), body: Body<RequiredGroup>) -> WriteResponse
        => networks::require_group(&writer, network, body).await?;

    /// Creates a security group.
    POST "/v1/security-groups" [ProjectWrite, SecurityGroupManage]
    create(writer, body: Body<SecurityGroupCreate>) -> WriteResponse
        => security_groups::create(&writer, body).await?;

    /// Adds and removes rules. They apply to running guests immediately, also to their open connections.
    PATCH "/v1/security-groups/{group}" [ProjectWrite, SecurityGroupManage]
    change(writer, group: Path("Name"), body: Body<SecurityGroupPatch>) -> WriteResponse
        => security_groups::change(&writer, group, body).await?;

    /// Adds and removes rules of any kind, including deny rules and rules with an address set.
    PATCH "/v1/security-groups/{group}/rules" [ProjectWrite, SecurityGroupManage]
    change_rules(writer, group: Path("Name"), body: Body<FilterRulesPatch>) -> WriteResponse
        => security_groups::change_rules(&writer, group, body).await?;

    /// Deletes a security group that no NIC and no other group uses.
    DELETE "/v1/security-groups/{group}" [ProjectWrite, SecurityGroupManage]
    remove(writer, group: Path("Name")) -> WriteResponse
        => security_groups::remove(&writer, group).await?;

    /// Lists the address sets. A tenant gets those that its security groups refer to.
    GET "/v1/address-sets" [FilteredRead]
    list(reader, query: Query<ReadQuery>) -> List<AddressSetView> => address_sets::list(&reader, &query).await?;

    /// An address set.
    GET "/v1/address-sets/{set}" [FilteredRead]
    show(reader, set: Path("Name"), query: Query<ReadQuery>) -> Item<AddressSetView>
        => address_sets::show(&reader, &set, &query).await?;

    /// Creates an address set of the site.
    POST "/v1/address-sets" [Administer, SecurityGroupManage]
    create(writer, body: Body<AddressSetCreate>) -> WriteResponse => address_sets::create(&writer, body).await?;

    /// Adds and removes entries. They apply to running guests immediately, also to their open connections.
    PATCH "/v1/address-sets/{set}" [Administer, SecurityGroupManage]
    change(writer, set: Path("Name"), body: Body<AddressSetPatch>) -> WriteResponse
        => address_sets::change(&writer, set, body).await?;

    /// Deletes an address set that no rule refers to.
    DELETE "/v1/address-sets/{set}" [Administer, SecurityGroupManage]
    remove(writer, set: Path("Name")) -> WriteResponse => address_sets::remove(&writer, set).await?;

    /// The packets that security groups have dropped on a running guest's host in the last 10 minutes, newest first. \
    /// It needs the role admin on the VM's project or cluster.
    GET "/v1/vms/{vm}/dropped-packets" [CheckedByOperation] { tag: "vms" }
    dropped_packets(requester, vm: Path) -> List<DroppedPackets> => drop_log::read(&requester, &vm).await?;

    /// Changes the security groups, rate limits or mirroring of a NIC. It applies to a running guest immediately.
    PATCH "/v1/vms/{vm}/nics/{nic}" [Administer, VmEdit] { tag: "vms" }
    change_nic(writer, vm: Path, nic: Path("The NIC's id"), body: Body<NicPatch>) -> WriteResponse
        => security_groups::change_nic(&writer, &vm, nic, body).await?;

    /// Captures the frames of a running guest's NIC. It needs the role admin on the cluster, and records an event.
    POST "/v1/vms/{vm}/nics/{nic}/capture" [CheckedByOperation] {
        tag: "vms",
        response_note: "A pcapng file, as it is captured",
    }
    capture(
        requester,
        address: Address,
        vm: Path,
        nic: Path("The NIC's id"),
        limits: Body<CaptureBody>,
        revocation: Revocation,
    ) -> File("application/x-pcapng")
        => {
            let file = captures::start(requester, address, (&vm, nic), limits).await?;
            let file = revocation.guard_stream(file);
            ([(header::CONTENT_TYPE, CaptureBody::MEDIA_TYPE)], axum::body::Body::from_stream(file))
        };

    /// Whether a new connection would pass, with the rule or the setting that decides each step. It sends no packet.
    GET "/v1/network-explanation" [ProjectRead]
    explain(reader, query: Query<ExplainQuery>) -> Item<TrafficExplanation>
        => security_groups::explain(&reader, &query).await?;
}
