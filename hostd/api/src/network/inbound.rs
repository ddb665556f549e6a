//! `/v1/port-forwards`, `/v1/floating-ips` with their ranges, and `/v1/site/address`.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use statemachine::network::{ApiPhase, FloatingRange, IpProtocol, NicAddress};
use statemachine::reasons;
use statemachine::{HostId, Seq, State, VmId};
use utoipa::ToSchema;

use super::{MAX_HOSTS_SHOWN, host_name};

/// `POST /v1/port-forwards`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PortForwardCreate {
    /// `tcp` or `udp`.
    pub protocol: IpProtocol,
    /// The port of the hosts.
    pub port: u16,
    /// Name or id.
    pub vm: String,
    /// Default: the VM's only NIC on an overlay network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nic: Option<String>,
    /// The port of the guest. Default: `port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_port: Option<u16>,
    /// Forwards each port from `port` to this one, at most 1024, to consecutive ports from `target_port` on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PortForwardView {
    pub protocol: IpProtocol,
    pub port: u16,
    #[schema(value_type = String, format = Uuid)]
    pub vm: VmId,
    pub vm_name: String,
    pub nic: String,
    pub target_port: u16,
    #[schema(required = true)]
    pub network: Option<String>,
    #[schema(value_type = Option<String>, example = "10.200.0.2", required = true)]
    pub target_ip: Option<Ipv4Addr>,
    pub problems: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FloatingRangeView {
    pub network: String,
    #[schema(value_type = String, example = "192.0.2.0/24")]
    pub subnet: ipnet::Ipv4Net,
    #[schema(value_type = Option<String>, required = true)]
    pub gateway: Option<Ipv4Addr>,
    #[schema(value_type = String)]
    pub first: Ipv4Addr,
    #[schema(value_type = String)]
    pub last: Ipv4Addr,
    pub used_addresses: u32,
    pub total_addresses: u32,
}

/// `POST /v1/floating-ips`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FloatingIpCreate {
    /// Default: the only physical network that has a range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// Default: the lowest free address of the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "192.0.2.100")]
    pub ip: Option<Ipv4Addr>,
    /// The name or id of a VM to attach it to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<String>,
    /// Default: the VM's only NIC on an overlay network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nic: Option<String>,
}

/// `PUT /v1/floating-ips/{ip}/attachment`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FloatingAttachment {
    /// Name or id.
    pub vm: String,
    /// Default: the VM's only NIC on an overlay network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nic: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FloatingIpView {
    #[schema(value_type = String, example = "192.0.2.100")]
    pub ip: Ipv4Addr,
    /// The physical network.
    pub network: String,
    /// The `seq` of the response that created it.
    #[schema(value_type = u64)]
    pub created_seq: Seq,
    #[schema(value_type = Option<String>, format = Uuid, required = true)]
    pub vm: Option<VmId>,
    #[schema(required = true)]
    pub vm_name: Option<String>,
    #[schema(required = true)]
    pub nic: Option<String>,
    #[schema(value_type = Option<String>, example = "10.200.0.2", required = true)]
    pub target_ip: Option<Ipv4Addr>,
    /// The host on which the guest runs.
    #[schema(required = true)]
    pub host_name: Option<String>,
    pub problems: Vec<String>,
}

/// `PUT /v1/site/address`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiAddressBody {
    /// An unused address in a subnet of the hosts.
    #[schema(value_type = String, example = "192.0.2.10")]
    pub ip: IpAddr,
    /// Default: the cluster port of the host that receives the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApiAddressView {
    #[schema(value_type = String, example = "192.0.2.10")]
    pub ip: IpAddr,
    pub port: u16,
    pub url: String,
    #[schema(required = true)]
    pub host_name: Option<String>,
    pub status: ApiAddressStatus,
    #[schema(required = true)]
    pub problem: Option<String>,
    /// The hosts that are up and have an interface in its subnet.
    pub eligible_hosts: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ApiAddressStatus {
    /// A host takes it over within ten seconds.
    Moving,
    Active,
    Failed,
    /// No host is eligible.
    Unassigned,
}

impl PortForwardView {
    /// By port.
    pub fn all(state: &State) -> Vec<PortForwardView> {
        let reporters = hosts_with_inbound_errors(state);
        let views = state.port_forwards.iter().map(|(&(vm, port), target)| {
            let (address, problem) = target_of(state, vm, &target.nic);
            let path_problems = super::paths::port_forward_problems(state, &port.to_string());
            let problems =
                problem.into_iter().chain(reported_errors(state, &reporters, &port.to_string())).chain(path_problems);
            PortForwardView {
                protocol: port.protocol,
                port: port.port,
                vm,
                vm_name: state.vms.get(&vm).map(|vm| vm.name.clone()).unwrap_or_default(),
                nic: target.nic.clone(),
                target_port: target.port,
                network: address.map(|address| address.network.clone()),
                target_ip: address.map(|address| address.ip),
                problems: problems.collect(),
            }
        });
        let mut sorted_views: Vec<_> = views.collect();
        sorted_views.sort_by_key(|view| (view.port, view.protocol));
        sorted_views
    }
}

impl FloatingRangeView {
    pub fn all(state: &State) -> Vec<FloatingRangeView> {
        let views = state.floating_ranges.iter().map(|(network, range)| {
            let FloatingRange { subnet, gateway, first, last } = *range;
            let (used_addresses, total_addresses) = (state.floating_ips_in(network).count() as u32, range.size());
            FloatingRangeView {
                network: network.clone(),
                subnet,
                gateway,
                first,
                last,
                used_addresses,
                total_addresses,
            }
        });
        views.collect()
    }
}

impl FloatingIpView {
    pub fn all(state: &State) -> Vec<FloatingIpView> {
        let reporters = hosts_with_inbound_errors(state);
        let views = state.floating_ips.iter().map(|(&ip, floating_ip)| {
            let (vm, nic) = (floating_ip.vm, floating_ip.vm.and_then(|vm| state.floating_attachments.get(&(vm, ip))));
            let (address, problem) = vm.zip(nic).map(|(vm, nic)| target_of(state, vm, nic)).unwrap_or_default();
            let stored_vm = vm.and_then(|vm| state.vms.get(&vm));
            let path_problems = stored_vm
                .and_then(|vm| super::paths::floating_ip_problem(state, vm.permit?.host, &floating_ip.network));
            FloatingIpView {
                ip,
                network: floating_ip.network.clone(),
                created_seq: floating_ip.created_seq,
                vm,
                vm_name: stored_vm.map(|vm| vm.name.clone()),
                nic: nic.cloned(),
                target_ip: address.map(|address| address.ip),
                host_name: stored_vm.and_then(|vm| vm.permit).map(|permit| host_name(state, permit.host)),
                problems: problem
                    .into_iter()
                    .chain(reported_errors(state, &reporters, &ip.to_string()))
                    .chain(path_problems)
                    .collect(),
            }
        });
        views.collect()
    }
}

impl ApiAddressView {
    pub fn of(state: &State) -> Option<ApiAddressView> {
        let (api, candidates) = (state.api_address()?, state.api_candidates().collect::<Vec<_>>());
        let holder = api.holder.map(|host| host_name(state, host));
        let (status, problem) = match &api.phase {
            _ if candidates.is_empty() => (ApiAddressStatus::Unassigned, Some(reasons::SUBNET_WITHOUT_HOST.to_owned())),
            _ if api.holder.is_none_or(|holder| state.next_api_holder(holder).is_some()) => {
                (ApiAddressStatus::Moving, None)
            }
            ApiPhase::Waiting { .. } | ApiPhase::Released => (ApiAddressStatus::Moving, None),
            ApiPhase::Active => (ApiAddressStatus::Active, None),
            ApiPhase::Failed(why) => (ApiAddressStatus::Failed, holder.as_ref().map(|it| reasons::on_host(&it, &why))),
        };
        let (ip, port, url) = (api.address.ip(), api.address.port(), format!("https://{}", api.address));
        let eligible_hosts = candidates.into_iter().map(|host| host_name(state, host)).collect();
        Some(ApiAddressView { ip, port, url, host_name: holder, status, problem, eligible_hosts })
    }
}

/// The current address of a NIC, and why connections cannot reach it.
fn target_of<'a>(state: &'a State, vm: VmId, nic: &str) -> (Option<&'a NicAddress>, Option<String>) {
    let address = state.current_addresses(vm).map(|(_, address)| address).find(|address| address.nic == nic);
    let problem = match address {
        None => Some(reasons::nic_address_pending(&nic)),
        Some(NicAddress { network, .. }) => {
            state.networks.get(network).filter(|it| !it.nat).map(|_| reasons::network_without_nat(&network))
        }
    };
    (address, problem.or_else(|| state.missing_route_reason(vm, nic, None)))
}

/// The hosts that report an error of a port forward or a floating address.
fn hosts_with_inbound_errors(state: &State) -> Vec<HostId> {
    state.host_overlays.iter().filter(|(_, it)| !it.status.inbound_errors.is_empty()).map(|(host, _)| *host).collect()
}

fn reported_errors(state: &State, reporters: &[HostId], subject: &str) -> Vec<String> {
    let errors = reporters.iter().filter_map(|host| {
        let why = state.host_overlays.get(host)?.status.inbound_errors.get(subject)?;
        Some(reasons::on_host(&host_name(state, *host), &why))
    });
    errors.take(MAX_HOSTS_SHOWN).collect()
}
