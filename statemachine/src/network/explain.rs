//! Whether a new connection between two endpoints would pass, and why. It knows the log and the deny list of a host,
//! but neither the firewalls of guests nor the routers of a LAN.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DenyList, FilterRule, ForwardTarget, HostPort, IpProtocol, Network, PathResult, TrafficDirection};
use crate::ids::{HostId, VmId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Liveness, Nic, State, Vm};

const DNS_PORT: u16 = 53;
const DHCP_SERVER_PORT: u16 = 67;
const DHCP_CLIENT_PORT: u16 = 68;
const DHCPV6_CLIENT_PORT: u16 = 546;
const DHCPV6_SERVER_PORT: u16 = 547;
const TEREDO_PREFIX: (u16, u16) = (0x2001, 0);
const SIX_TO_FOUR_PREFIX: u16 = 0x2002;
const GLOBAL_UNICAST_SEGMENTS: std::ops::RangeInclusive<u16> = 0x2000..=0x3fff;

/// One end of a connection: a VM, an address, or a VM with the address that its guest uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    pub vm: Option<VmId>,
    /// Default: the NIC on the other end's network, or else the first.
    pub nic: Option<String>,
    pub ip: Option<IpAddr>,
}

/// From best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = TrafficVerdict)]
pub enum Verdict {
    Allowed,
    /// The result depends on an address or a route that the site does not know, or on a host that does not respond.
    Unknown,
    Blocked,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrafficExplanation {
    /// The worst verdict of the steps.
    pub verdict: Verdict,
    /// From the source to the destination.
    pub steps: Vec<TrafficStep>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrafficStep {
    pub verdict: Verdict,
    pub text: String,
}

/// An [`Endpoint`] with its NIC and its address looked up.
#[derive(Default)]
struct ResolvedEndpoint<'a> {
    guest: Option<(&'a Vm, &'a Nic)>,
    ip: Option<IpAddr>,
    floating: Option<Ipv4Addr>,
    /// The ports of the hosts that lead to the connection's port of this NIC.
    forwards: Vec<HostPort>,
    /// Why the guest has no route to the other end through this NIC.
    missing_route: Option<String>,
    /// The verdict of the NIC's address filter on `ip`.
    address_filter: Option<Verdict>,
}

impl ResolvedEndpoint<'_> {
    fn network(&self) -> Option<&str> {
        self.guest.map(|(_, nic)| nic.network.as_str()).filter(|name| !name.is_empty())
    }

    fn is_on_same_network(&self, other: &ResolvedEndpoint<'_>) -> bool {
        self.network().is_some() && self.network() == other.network()
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RuleMatch {
    Certain,
    /// The rule has addresses, and that of the peer is unknown.
    Possible,
}

struct Connection {
    protocol: IpProtocol,
    port: u16,
    is_ipv6: bool,
}

fn step(verdict: Verdict, text: String) -> TrafficStep {
    TrafficStep { verdict, text }
}

fn invalid(field: &str, why: String) -> Rejection {
    Rejection::Invalid { field: field.to_owned(), why }
}

impl State {
    /// [`State::explain_with_deny_list`] for hosts that deny no more than the log determines.
    pub fn explain_traffic(
        &self,
        ends: (&Endpoint, &Endpoint),
        protocol: IpProtocol,
        port: Option<u16>,
    ) -> Result<TrafficExplanation, Rejection> {
        self.explain_with_deny_list(ends, protocol, port, Some(&DenyList::from_log(self)))
    }

    /// The host whose deny list applies to the source: that of a running guest with a NIC on an overlay.
    pub fn filtering_host(&self, (from, to): (&Endpoint, &Endpoint)) -> Option<HostId> {
        let vm = self.with_owning_vm(from, to).ok()?.vm.filter(|vm| self.vm_addresses.contains(vm))?;
        Some(self.vms.get(&vm)?.permit?.host)
    }

    /// `port` is the destination port of TCP or UDP. ICMP stands for an echo request. `deny_list` is that of
    /// [`State::filtering_host`]; without it, the outbound traffic of a running guest is at best unknown.
    pub fn explain_with_deny_list(
        &self,
        (from, to): (&Endpoint, &Endpoint),
        protocol: IpProtocol,
        port: Option<u16>,
        deny_list: Option<&DenyList>,
    ) -> Result<TrafficExplanation, Rejection> {
        if protocol == IpProtocol::Any || protocol.has_ports() != port.is_some_and(|port| port != 0) {
            let why = reasons::TRAFFIC_PORT_INVALID;
            return Err(invalid("protocol", why.to_owned()));
        }
        let ip_families: BTreeSet<bool> = [from.ip, to.ip].iter().flatten().map(IpAddr::is_ipv6).collect();
        if ip_families.len() > 1 {
            return Err(invalid("addresses", reasons::TRAFFIC_FAMILIES_DIFFER.to_owned()));
        }
        let (from, port) = (self.with_owning_vm(from, to)?, port.unwrap_or(0));
        let forwarded = self.forward_target(to, HostPort { protocol, port }).filter(|_| from.vm.is_none());
        let (to, port) = forwarded.map_or_else(|| self.with_owning_vm(to, &from).map(|to| (to, port)), Ok)?;
        let connection = Connection { protocol, port, is_ipv6: ip_families.contains(&true) };
        let (source, target) =
            (self.resolve_endpoint(&from, &to, &connection)?, self.resolve_endpoint(&to, &from, &connection)?);
        if source.guest.is_none() && target.guest.is_none() {
            return Err(invalid("endpoints", reasons::TRAFFIC_WITHOUT_VM.to_owned()));
        }
        if from.vm == to.vm && source.guest.map(|(_, nic)| &nic.id) == target.guest.map(|(_, nic)| &nic.id) {
            return Err(invalid("endpoints", reasons::TRAFFIC_SAME_NIC.to_owned()));
        }
        let mut steps: Vec<TrafficStep> = source.guest.iter().map(|_| nic_step(&source)).collect();
        steps.extend(address_filter_step(&source));
        steps.extend(self.filter_step(&source, TrafficDirection::Out, &target, &connection));
        let (path, source_ip_at_target) = self.path_step(&source, &target, &connection, deny_list);
        steps.push(path);
        steps.extend(target.guest.map(|_| nic_step(&target)));
        steps.extend(address_filter_step(&target));
        steps.extend(self.filter_step(
            &target,
            TrafficDirection::In,
            &ResolvedEndpoint { ip: source_ip_at_target, ..source },
            &connection,
        ));
        let verdict = steps.iter().map(|step| step.verdict).max().unwrap_or(Verdict::Allowed);
        Ok(TrafficExplanation { verdict, steps })
    }

    /// The guest and its port that a port of a host, or of the API address, is forwarded to.
    fn forward_target(&self, endpoint: &Endpoint, port: HostPort) -> Option<(Endpoint, u16)> {
        let ip = endpoint.ip.filter(|_| endpoint.vm.is_none())?;
        let is_api = self.api_address().is_some_and(|api| api.address.ip() == ip);
        let vm = self
            .forwarded_to(port)
            .filter(|_| is_api || self.host_subnets().any(|(_, host_subnet)| ip == host_subnet.addr()))?;
        let target = self.port_forwards.get(&(vm, port))?;
        Some((Endpoint { vm: Some(vm), nic: Some(target.nic.clone()), ip: None }, target.port))
    }

    /// The NICs of the running or suspended guest, or else those that the VM will start with.
    fn current_nics<'a>(&'a self, id: VmId, vm: &'a Vm) -> &'a [Nic] {
        &self.active_or_suspended_spec(&id, vm).unwrap_or(&vm.spec).nics
    }

    /// The address that an overlay has assigned, or else those that the guest agent or cloud-init settings list.
    fn known_addresses(&self, id: VmId, vm: &Vm, nic: &Nic) -> Vec<IpAddr> {
        if let Some(address) = self.address_of(id, nic) {
            let ipv6 = self.networks.get(&address.network).and_then(|network| network.ipv6_address(address.ip));
            return [address.ip.into()].into_iter().chain(ipv6.map(IpAddr::from)).collect();
        }
        let interfaces = self.guests.get(&id).into_iter().flat_map(|facts| &facts.interfaces);
        let reported =
            interfaces.filter(|it| it.mac == Some(nic.effective_mac(id))).flat_map(|it| it.addresses.clone());
        let configured = vm.spec.first_boot.iter().flat_map(|it| &it.interfaces).filter(|it| it.nic == nic.id);
        let configured = configured.flat_map(|it| &it.addresses).filter_map(|text| text.parse().ok());
        let is_routable = |ip: &IpAddr| !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        reported.chain(configured).map(|address| address.addr()).filter(is_routable).collect()
    }

    /// Adds the VM and the NIC that have the endpoint's address. A guest can report any address, so those of overlays
    /// count only if they are assigned. Of overlapping subnets, that counts which `other` is connected to.
    fn with_owning_vm(&self, endpoint: &Endpoint, other: &Endpoint) -> Result<Endpoint, Rejection> {
        let (None, Some(ip)) = (endpoint.vm, endpoint.ip) else { return Ok(endpoint.clone()) };
        if let Some(((vm, _), nic)) = self.floating_attachments.iter().find(|((_, floating), _)| ip == *floating) {
            return Ok(Endpoint { vm: Some(*vm), nic: Some(nic.clone()), ip: None });
        }
        let contains_ip = |(_, network): &(&String, &Network)| match ip {
            IpAddr::V4(ip) => network.subnet.contains(&ip),
            IpAddr::V6(ip) => network.ipv6_subnet.is_some_and(|subnet| subnet.contains(&ip)),
        };
        let mut overlays: Vec<&String> = self.networks.iter().filter(contains_ip).map(|(name, _)| name).collect();
        if overlays.len() > 1 {
            let nics = self.candidate_nics(other);
            overlays.retain(|name| nics.iter().any(|nic| nic.network == **name || self.is_routed(&nic.network, name)));
            if overlays.len() != 1 {
                return Err(invalid("address", reasons::traffic_address_ambiguous(&ip)));
            }
        }
        let overlay = overlays.first().copied();
        let owner = self.vms.iter().find_map(|(id, vm)| {
            let mut nics = self.current_nics(*id, vm).iter();
            let has_address = |nic: &&Nic| {
                let is_shared = overlay.is_some()
                    && vm.permit.is_some()
                    && other.vm != Some(*id)
                    && self.is_additional_ip(*id, nic, ip);
                Some(&nic.network).filter(|name| self.networks.contains(*name)) == overlay
                    && (is_shared || self.known_addresses(*id, vm, nic).contains(&ip))
            };
            Some((*id, nics.find(has_address)?.id.clone()))
        });
        let (vm, nic) = owner.unzip();
        Ok(Endpoint { vm, nic, ip: Some(ip) })
    }

    fn is_additional_ip(&self, vm: VmId, nic: &Nic, ip: IpAddr) -> bool {
        matches!(ip, IpAddr::V4(ip) if self.is_additional_address(vm, nic, ip))
    }

    fn is_routed(&self, from: &str, to: &str) -> bool {
        self.routed_peers(from).iter().any(|(name, _)| *name == to)
    }

    fn candidate_nics(&self, endpoint: &Endpoint) -> Vec<&Nic> {
        let nics = endpoint.vm.and_then(|id| Some(self.current_nics(id, self.vms.get(&id)?))).unwrap_or_default();
        let has_only_mirrors = nics.iter().all(|nic| nic.mirror);
        let is_candidate =
            |nic: &&Nic| endpoint.nic.as_ref().map_or(has_only_mirrors || !nic.mirror, |id| *id == nic.id);
        nics.iter().filter(is_candidate).collect()
    }

    fn resolve_endpoint(
        &self,
        endpoint: &Endpoint,
        peer: &Endpoint,
        connection: &Connection,
    ) -> Result<ResolvedEndpoint<'_>, Rejection> {
        let Some((id, vm)) = endpoint.vm.and_then(|id| Some((id, self.vms.get(&id)?))) else {
            return Ok(ResolvedEndpoint { ip: endpoint.ip, ..ResolvedEndpoint::default() });
        };
        let (nics, peer_nics) = (self.candidate_nics(endpoint), self.candidate_nics(peer));
        // Both ends must choose the same network if they share several.
        let on_same_network = nics.iter().filter(|nic| peer_nics.iter().any(|it| it.attachment() == nic.attachment()));
        let on_routed_network =
            || nics.iter().find(|nic| peer_nics.iter().any(|it| self.is_routed(&nic.network, &it.network)));
        let nic = *on_same_network
            .min_by_key(|nic| nic.attachment())
            .or_else(on_routed_network)
            .or(nics.first())
            .ok_or_else(|| {
                let id_suffix = endpoint.nic.as_ref().map(|id| format!(" {id}")).unwrap_or_default();
                invalid("NIC", reasons::vm_without_nic(&vm.name, &id_suffix))
            })?;
        let nic_addresses = self.known_addresses(id, vm, nic);
        let foreign_ip = endpoint.ip.filter(|ip| !nic_addresses.contains(ip) && !self.is_additional_ip(id, nic, *ip));
        if let Some((given_ip, assigned)) = foreign_ip.zip(self.address_of(id, nic)) {
            let why = reasons::traffic_address_not_assigned(&nic.id, &vm.name, &assigned.ip, &given_ip);
            return Err(invalid("address", why));
        }
        let ip = endpoint.ip.or_else(|| nic_addresses.into_iter().find(|ip| ip.is_ipv6() == connection.is_ipv6));
        let is_target = |to: &ForwardTarget| to.nic == nic.id && to.port == connection.port;
        let forwards = self.forwards_of(id).filter(|(port, to)| port.protocol == connection.protocol && is_target(to));
        let (floating, forwards) = (self.floating_ip_of(id, &nic.id), forwards.map(|(port, _)| port).collect());
        let missing_route = self.missing_route_reason(id, &nic.id, peer.ip);
        let address_filter = self.profile_options_of(nic).address_filter.then(|| match ip {
            Some(ip) if self.is_additional_ip(id, nic, ip) => Verdict::Allowed,
            None if !connection.is_ipv6 && !self.additional_addresses_of(id, nic).is_empty() => Verdict::Unknown,
            _ => Verdict::Blocked,
        });
        Ok(ResolvedEndpoint { guest: Some((vm, nic)), ip, floating, forwards, missing_route, address_filter })
    }

    fn overlay_of<'a>(&'a self, end: &'a ResolvedEndpoint<'_>) -> Option<(&'a str, &'a Network)> {
        end.network().and_then(|name| Some((name, self.networks.get(name)?)))
    }

    fn is_gateway_of(&self, gateway: &ResolvedEndpoint<'_>, guest: &ResolvedEndpoint<'_>) -> bool {
        self.overlay_of(guest).is_some_and(|(_, network)| gateway.ip == Some(network.gateway().into()))
    }

    /// The security groups of `own`. `None` if it is not a guest.
    fn filter_step(
        &self,
        local: &ResolvedEndpoint<'_>,
        direction: TrafficDirection,
        peer: &ResolvedEndpoint<'_>,
        connection: &Connection,
    ) -> Option<TrafficStep> {
        let (vm, nic) = local.guest?;
        let rules = if direction == TrafficDirection::In { reasons::inbound_rules } else { reasons::outbound_rules };
        let result = |verdict, text: String| Some(step(verdict, rules(&vm.name, &text)));
        let host = vm.permit.and_then(|permit| self.hosts.get(&permit.host));
        if let Some(host) = host.filter(|host| host.liveness != Liveness::Alive) {
            return result(Verdict::Unknown, reasons::traffic_rules_stale(&host.name));
        }
        if nic.security_groups.is_empty() {
            return result(Verdict::Allowed, reasons::TRAFFIC_UNFILTERED.to_owned());
        }
        if self.is_gateway_of(peer, local) {
            return result(Verdict::Allowed, reasons::TRAFFIC_WITH_GATEWAY.to_owned());
        }
        let dhcp_port = if direction == TrafficDirection::In { DHCP_CLIENT_PORT } else { DHCP_SERVER_PORT };
        if (connection.protocol, connection.port) == (IpProtocol::Udp, dhcp_port) && !connection.is_ipv6 {
            return result(Verdict::Allowed, reasons::TRAFFIC_DHCP_CLIENT.to_owned());
        }
        let rules =
            nic.security_groups.iter().flat_map(|name| self.rules_of(name).into_iter().map(move |it| (name, it)));
        let rules = rules.filter(|(_, rule)| rule.traffic.direction == direction);
        let (denies, allows): (Vec<_>, Vec<_>) = rules
            .filter_map(|(name, rule)| Some((self.match_rule(&rule, local, peer, connection)?, name, rule)))
            .partition(|(.., rule)| rule.is_deny());
        match (denies.into_iter().min(), allows.into_iter().min()) {
            (Some((RuleMatch::Certain, name, rule)), _) => {
                result(Verdict::Blocked, reasons::traffic_rule_matches(&rule, &name))
            }
            (_, None) => {
                let names = nic.security_groups.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
                result(Verdict::Blocked, reasons::traffic_no_rule(&names))
            }
            (None, Some((RuleMatch::Certain, name, rule))) => {
                result(Verdict::Allowed, reasons::traffic_rule_matches(&rule, &name))
            }
            (Some((_, name, rule)), _) | (None, Some((_, name, rule))) => {
                result(Verdict::Unknown, reasons::traffic_rule_may_match(&rule, &name))
            }
        }
    }

    /// `None` if the rule does not match.
    fn match_rule(
        &self,
        rule: &FilterRule,
        local: &ResolvedEndpoint<'_>,
        peer: &ResolvedEndpoint<'_>,
        connection: &Connection,
    ) -> Option<RuleMatch> {
        let is_member = |group| {
            local.is_on_same_network(peer) && peer.guest.is_some_and(|(_, nic)| nic.security_groups.contains(group))
        };
        let traffic = &rule.traffic;
        if !traffic.has_service(connection.protocol, connection.port) || !traffic.group.as_ref().is_none_or(is_member) {
            return None;
        }
        let ranges = self.peer_ranges(rule).into_iter().filter(|range| range.addr().is_ipv6() == connection.is_ipv6);
        let matches = ranges.filter_map(|range| match peer.ip {
            _ if range.prefix_len() == 0 => Some(RuleMatch::Certain),
            Some(ip) => range.contains(&ip).then_some(RuleMatch::Certain),
            None => Some(RuleMatch::Possible),
        });
        matches.min()
    }

    /// The way between the two NICs, and the source address that the target sees.
    fn path_step(
        &self,
        source: &ResolvedEndpoint<'_>,
        target: &ResolvedEndpoint<'_>,
        connection: &Connection,
        deny_list: Option<&DenyList>,
    ) -> (TrafficStep, Option<IpAddr>) {
        let without_nat = |verdict, text: String| (step(verdict, text), source.ip);
        let overlays = (self.overlay_of(source), self.overlay_of(target));
        if let Some((name, network)) = overlays.0.or(overlays.1).filter(|_| connection.is_ipv6) {
            if network.ipv6_subnet.is_none() {
                return without_nat(Verdict::Blocked, reasons::traffic_ipv4_only(&name));
            }
            let is_outbound = overlays.1.is_none() && self.has_outbound_ipv6(network);
            if !source.is_on_same_network(target) && !is_outbound {
                return without_nat(Verdict::Blocked, reasons::traffic_ipv6_internal(&name));
            }
            let host =
                source.guest.and_then(|(vm, _)| Some(vm.permit?.host)).filter(|_| !source.is_on_same_network(target));
            let mut failed =
                self.failed_paths().filter(|(failed_host, network, _)| Some(*failed_host) == host && *network == name);
            if let Some((.., failure)) = failed.find(|(.., it)| it.target == PathResult::IPV6_TARGET) {
                return without_nat(Verdict::Blocked, failure.detail.clone());
            }
        }
        let dhcp_ports = if connection.is_ipv6 {
            [DHCPV6_CLIENT_PORT, DHCPV6_SERVER_PORT]
        } else {
            [DHCP_SERVER_PORT, DHCP_CLIENT_PORT]
        };
        let is_dhcp = connection.protocol == IpProtocol::Udp && dhcp_ports.contains(&connection.port);
        if let Some((name, _)) = overlays.0.filter(|_| is_dhcp && !self.is_gateway_of(target, source)) {
            return without_nat(Verdict::Blocked, reasons::traffic_dhcp_blocked(&name));
        }
        let is_isolated =
            |end: &ResolvedEndpoint<'_>| end.guest.is_some_and(|(_, nic)| self.profile_options_of(nic).isolated);
        if source.is_on_same_network(target) && is_isolated(source) && is_isolated(target) {
            return without_nat(
                Verdict::Blocked,
                reasons::traffic_ports_isolated(&target.network().unwrap_or_default()),
            );
        }
        if source.is_on_same_network(target) || self.is_gateway_of(source, target) {
            return without_nat(Verdict::Allowed, reasons::traffic_same_network(&target.network().unwrap_or_default()));
        }
        let mut names = [source, target].into_iter().filter_map(ResolvedEndpoint::network);
        if let Some(name) = names.find(|it| self.physical_networks.get(*it).is_some_and(|it| it.is_layer2_overlay())) {
            return without_nat(Verdict::Unknown, reasons::traffic_layer2_only(&name));
        }
        if let (Some(IpAddr::V4(ip)), Some((_, network))) = (source.ip, overlays.0)
            && !network.subnet.contains(&ip)
        {
            return without_nat(Verdict::Blocked, reasons::traffic_foreign_source(&ip));
        }
        if let (Some((from, _)), Some((destination, _))) = overlays
            && self.is_routed(from, destination)
        {
            return without_nat(Verdict::Allowed, reasons::traffic_routed(&from, &destination));
        }
        let floating = target.floating.or(source.floating).map(|ip| ip.to_string());
        if let Some(why) =
            floating.and_then(|ip| self.host_overlays.values().find_map(|it| it.status.inbound_errors.get(&ip)))
        {
            return without_nat(Verdict::Blocked, reasons::floating_ip_not_served(&why));
        }
        match overlays {
            (None, Some((name, _))) => match (target.floating, target.forwards.first()) {
                (None, None) => without_nat(Verdict::Blocked, reasons::traffic_no_inbound_path(&name)),
                _ if let Some(why) = &target.missing_route => without_nat(Verdict::Unknown, why.clone()),
                (Some(ip), _) => without_nat(Verdict::Allowed, reasons::traffic_through_floating_ip(&name, &ip)),
                (_, Some(port)) => without_nat(Verdict::Allowed, reasons::traffic_through_port_forward(&name, &port)),
            },
            (_, Some((name, _))) if target.floating.is_none() => {
                without_nat(Verdict::Blocked, reasons::traffic_between_overlays(&name))
            }
            (Some((name, network)), _) => {
                let destination = target.floating.map(IpAddr::from).or(target.ip);
                let host = source.guest.and_then(|(vm, _)| Some(vm.permit?.host)).filter(|_| !connection.is_ipv6);
                let nat_address =
                    source.floating.or_else(|| self.outbound_address(network, host?)).filter(|_| !connection.is_ipv6);
                let (verdict, text) =
                    self.outbound_verdict((name, network), source, (nat_address, destination), connection, deny_list);
                let host_address = || Some(self.overlay_address(host?, true)?.ip());
                (step(verdict, text), nat_address.map(IpAddr::from).or_else(host_address))
            }
            (None, None) => without_nat(Verdict::Allowed, reasons::TRAFFIC_THROUGH_LAN.to_owned()),
        }
    }

    fn outbound_verdict(
        &self,
        (name, network): (&str, &Network),
        source: &ResolvedEndpoint<'_>,
        (nat_address, to): (Option<Ipv4Addr>, Option<IpAddr>),
        connection: &Connection,
        deny_list: Option<&DenyList>,
    ) -> (Verdict, String) {
        let ip: Option<Ipv4Addr> = to.and_then(|ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None });
        if ip == Some(network.gateway()) {
            let is_served = !connection.protocol.has_ports()
                || connection.port == DNS_PORT
                || (connection.protocol, connection.port) == (IpProtocol::Udp, DHCP_SERVER_PORT);
            let verdict = if is_served { Verdict::Allowed } else { Verdict::Blocked };
            return (verdict, reasons::traffic_gateway_port_closed(&name));
        }
        if let Some(ip) = ip.filter(|ip| self.networks.values().any(|other| other.subnet.contains(ip))) {
            return (Verdict::Blocked, reasons::traffic_address_unused(&name, &ip));
        }
        if !network.nat {
            return (Verdict::Blocked, reasons::traffic_no_nat(&name));
        }
        let effective_deny_list = deny_list.cloned().unwrap_or_else(|| DenyList::from_log(self));
        if let Some(why) =
            to.and_then(|to| self.denial_reason((name, network), source, to, connection, &effective_deny_list))
        {
            return (Verdict::Blocked, why);
        }
        let host = source.guest.and_then(|(vm, _)| self.hosts.get(&vm.permit?.host));
        if let Some(host) = host.filter(|_| deny_list.is_none()) {
            return (Verdict::Unknown, reasons::traffic_deny_list_unknown(&host.name));
        }
        let nat_address = nat_address.map_or_else(|| reasons::ADDRESS_OF_HOST.to_owned(), |ip| ip.to_string());
        (Verdict::Allowed, reasons::traffic_through_nat(&name, &nat_address))
    }

    /// Why the `outbound` chain of a network or a floating address rejects the connection, in the order of its rules.
    fn denial_reason(
        &self,
        (name, network): (&str, &Network),
        source: &ResolvedEndpoint<'_>,
        to: IpAddr,
        connection: &Connection,
        deny_list: &DenyList,
    ) -> Option<String> {
        let port = connection.port;
        let is_address_denied = deny_list.denies_address(to);
        let is_port_denied = connection.protocol.has_ports() && deny_list.ports.contains(&SocketAddr::new(to, port));
        let is_tunnel = || {
            let mut tunnels = self.host_overlays.iter().filter_map(|(host, _)| self.overlay_address(*host, false));
            connection.protocol == IpProtocol::Udp && source.floating.is_none() && tunnels.any(|it| it.port() == port)
        };
        match to {
            IpAddr::V6(ip) if is_address_denied || !is_native_global(ip) => Some(reasons::traffic_ipv6_not_public(&ip)),
            IpAddr::V6(ip) => is_port_denied.then(|| reasons::traffic_ipv6_port_protected(&port, &ip)),
            IpAddr::V4(ip) if is_address_denied && is_tunnel() => Some(reasons::traffic_tunnel_port(&port, &ip)),
            IpAddr::V4(ip) if network.allow.iter().any(|range| range.contains(&ip)) => None,
            IpAddr::V4(ip) if is_address_denied => Some(reasons::traffic_address_protected(&ip, &name)),
            IpAddr::V4(ip) => is_port_denied.then(|| reasons::traffic_port_protected(&port, &ip, &name)),
        }
    }
}

/// Whether the address is global, and neither Teredo nor 6to4, which embed an IPv4 address.
fn is_native_global(ip: Ipv6Addr) -> bool {
    let [first, second, ..] = ip.segments();
    GLOBAL_UNICAST_SEGMENTS.contains(&first) && (first, second) != TEREDO_PREFIX && first != SIX_TO_FOUR_PREFIX
}

/// The filter applies to both ends, because the target responds.
fn address_filter_step(end: &ResolvedEndpoint<'_>) -> Option<TrafficStep> {
    let ((vm, _), verdict) = end.guest.zip(end.address_filter)?;
    let text = if verdict == Verdict::Blocked {
        reasons::traffic_address_filtered
    } else {
        reasons::traffic_address_may_be_filtered
    };
    Some(step(verdict, text(&vm.name)))
}

/// Whether the guest and its NIC can send and receive at all.
fn nic_step(end: &ResolvedEndpoint<'_>) -> TrafficStep {
    let Some((vm, nic)) = end.guest else { return step(Verdict::Allowed, String::new()) };
    let address = end.ip.map(|ip| format!(", {ip}")).unwrap_or_default();
    let usage = if nic.is_on_network() { reasons::nic_on_network } else { reasons::nic_on_bridge };
    let subject = format!("{}{address}", usage(&vm.name, &nic.id, &nic.attachment()));
    let problems = [
        (vm.permit.is_none(), reasons::NIC_VM_DOWN),
        (nic.link_down, reasons::NIC_LINK_DOWN),
        (nic.mirror, reasons::NIC_IS_MIRROR),
    ];
    match problems.iter().find(|(applies, _)| *applies) {
        Some((_, problem)) => step(Verdict::Blocked, reasons::nic_blocked(&subject, &problem)),
        None => step(Verdict::Allowed, subject),
    }
}
