//! Port forwards and floating IP addresses.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;

use super::{api_address, floating_ranges, state_error};
use crate::command::{InboundCommand, NicSelector};
use crate::decide::table::command_table;
use crate::decide::{Context, Decided, validate};
use crate::event::{
    Event, FloatingIpAttached, FloatingIpCreated, FloatingIpDetached, FloatingIpRemoved, PortForwardCreated,
    PortForwardRemoved,
};
use crate::ids::VmId;
use crate::network::{FloatingIp, ForwardTarget, HostPort, IpProtocol, PortRange, overlay_port};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{Host, Liveness, Nic, ReleaseClass, State};

const MAX_PORTS_IN_ERROR: usize = 10;

const MAX_FORWARDS: usize = 4096;
/// Each port is an event, and a batch must fit one log entry.
const MAX_RANGE_PORTS: usize = 1024;
const MAX_FLOATING_IPS: usize = 4096;
pub(super) const SSH_PORT: HostPort = HostPort { protocol: IpProtocol::Tcp, port: 22 };
/// The anti-spoofing rules of a network drop these UDP ports.
const DHCP_PORTS: [u16; 2] = [67, 68];

command_table! {
    pub(in crate::decide) fn dispatch(context: &Context<'_>, &InboundCommand) -> Result<Decided, Rejection>;

    ForwardCreate { port, to, target_port }: level 12, role Admin => create_forward(context, *port, to, *target_port);
    ForwardRemove { port }: level 12, role Admin => remove_forward(context, *port);
    ForwardRangeCreate { protocol, ports, to, target_port }: level 13, role Admin
        => create_forwards(context, *protocol, *ports, to, *target_port);
    ForwardRangeRemove { protocol, ports }: level 13, role Admin => remove_forwards(context, *protocol, *ports);
    RangeSet { network, range }: level 12, role Admin => floating_ranges::set(context, network, *range);
    FloatingCreate { network, ip, to }: level 12, role Admin, scope floating_ip(to.as_ref())
        => create_floating(context, network.as_deref(), *ip, to.as_ref());
    FloatingAttach { ip, to }: level 12, role Admin, scope floating_ip(to.as_ref())
        => attach_floating(context, *ip, to.as_ref());
    FloatingRemove { ip }: level 12, role Admin, scope floating_ip(None) => remove_floating(context, *ip);
    ApiSet { address }: level 12, role Admin => api_address::set(context, *address);
    ApiAssign { host }: level 12, role Leader => api_address::assign(context, *host);
    ApiReport { host, since, report }: level 12, role Host(*host)
        => api_address::report(context, *host, *since, report);
}

fn remove_forward(context: &Context<'_>, port: HostPort) -> Result<Decided, Rejection> {
    let udp = HostPort { protocol: IpProtocol::Udp, ..port };
    let vm = context.state.forwarded_to(port).ok_or_else(|| match context.state.forwarded_to(udp) {
        Some(_) => validate::invalid("port forward", reasons::only_udp_forwarded(&udp)),
        None => not_found(EntityKind::PortForward, port),
    })?;
    Ok(Decided::one(forward_removed(vm, port)))
}

fn checked_port_range(PortRange { first, last }: PortRange) -> Result<RangeInclusive<u16>, Rejection> {
    let reject = |why: String| Err(validate::invalid("port forward", why));
    match (first..=last).len() {
        0 => reject(reasons::range_reversed(&format!("{first}-{last}"), &last, &first)),
        1..=MAX_RANGE_PORTS => Ok(first..=last),
        _ => reject(reasons::forward_range_too_large(&MAX_RANGE_PORTS)),
    }
}

fn create_forwards(
    context: &Context<'_>,
    protocol: IpProtocol,
    ports: PortRange,
    to: &NicSelector,
    target_port: u16,
) -> Result<Decided, Rejection> {
    let mut events = Vec::new();
    for port in checked_port_range(ports)? {
        let too_high = || reasons::forward_target_too_high(&(ports.first..=ports.last).len(), &target_port);
        let target = target_port.checked_add(port - ports.first);
        let target = target.ok_or_else(|| validate::invalid("port forward", too_high()))?;
        events.extend(create_forward(context, HostPort { protocol, port }, to, target)?.events);
    }
    match context.state.port_forwards.len() + events.len() <= MAX_FORWARDS {
        true => Ok(Decided::many(events)),
        false => Err(validate::invalid("port forward", reasons::site_limit(&MAX_FORWARDS))),
    }
}

fn remove_forwards(context: &Context<'_>, protocol: IpProtocol, range: PortRange) -> Result<Decided, Rejection> {
    let ports = checked_port_range(range)?;
    let forward_keys = context.state.port_forwards.iter().map(|(key, _)| *key);
    let in_range = forward_keys.filter(|(_, it)| it.protocol == protocol && ports.contains(&it.port));
    let events: Vec<Event> = in_range.map(|(vm, port)| forward_removed(vm, port).into()).collect();
    if events.is_empty() {
        let text = format!("{protocol}/{}-{}", range.first, range.last);
        return Err(validate::invalid("port forward", reasons::forward_range_empty(&text)));
    }
    Ok(Decided::many(events))
}

fn create_floating(
    context: &Context<'_>,
    network: Option<&str>,
    ip: Option<Ipv4Addr>,
    to: Option<&NicSelector>,
) -> Result<Decided, Rejection> {
    if context.state.floating_ips.len() >= MAX_FLOATING_IPS {
        return Err(validate::invalid("floating address", reasons::site_limit(&MAX_FLOATING_IPS)));
    }
    let (network, ip) = floating_ranges::allocate(context.state, network, ip)?;
    let attached = to.map(|to| attach_event(context, ip, to)).transpose()?.map(Event::from);
    Ok(Decided::many([FloatingIpCreated { ip, network }.into()].into_iter().chain(attached).collect()))
}

fn attach_floating(context: &Context<'_>, ip: Ipv4Addr, to: Option<&NicSelector>) -> Result<Decided, Rejection> {
    let detached = find_floating_ip(context, ip)?.vm.map(|vm| FloatingIpDetached { ip, vm }.into());
    let attached = to.map(|to| attach_event(context, ip, to)).transpose()?;
    if attached.as_ref().is_some_and(|new| context.state.floating_ip_of(new.vm, &new.nic) == Some(ip)) {
        return Ok(Decided::nothing());
    }
    check_releasable(context.state, ip, find_floating_ip(context, ip)?)?;
    Ok(Decided::many(detached.into_iter().chain(attached.map(Event::from)).collect()))
}

fn remove_floating(context: &Context<'_>, ip: Ipv4Addr) -> Result<Decided, Rejection> {
    let floating_ip = find_floating_ip(context, ip)?;
    if let Some(vm) = floating_ip.vm.and_then(|vm| context.state.vms.get(&vm)) {
        let why = reasons::floating_ip_attached(&ip, &vm.name);
        return Err(state_error(&floating_ip.network, why));
    }
    Ok(Decided::one(FloatingIpRemoved { ip, network: floating_ip.network.clone() }))
}

/// Removes the forwards and detaches the floating addresses of NICs that are not among the VM's `nics` on overlays.
pub(super) fn orphan_removal_events(state: &State, vm: VmId, nics: &[&Nic]) -> Vec<Event> {
    let is_gone = |id: &str| !nics.iter().any(|nic| nic.id == id && state.networks.contains(&nic.network));
    let forwards = state.forwards_of(vm).filter(|(_, target)| is_gone(&target.nic));
    let floating = state.floating_ips_of(vm).filter(|(_, nic)| is_gone(nic));
    let detached = floating.map(|(ip, _)| FloatingIpDetached { ip, vm }.into());
    forwards.map(|(port, _)| forward_removed(vm, port).into()).chain(detached).collect()
}

/// The VMs that are reached from outside through a network.
pub(super) fn exposed_vms<'a>(state: &'a State, network: &'a str) -> impl Iterator<Item = VmId> {
    let forwarded = state.port_forwards.iter().map(|((vm, _), target)| (*vm, &target.nic));
    let floating = state.floating_attachments.iter().map(|((vm, _), nic)| (*vm, nic));
    forwarded.chain(floating).filter_map(move |(vm, nic)| {
        state.vm_addresses.get(&vm)?.iter().any(|it| it.nic == *nic && it.network == network).then_some(vm)
    })
}

fn create_forward(
    context: &Context<'_>,
    port: HostPort,
    to: &NicSelector,
    target_port: u16,
) -> Result<Decided, Rejection> {
    let (state, vm) = (context.state, to.vm);
    let reject = |why: String| Err(validate::invalid("port forward", why));
    if !port.protocol.has_ports() || port.port == 0 || target_port == 0 {
        return reject(reasons::FORWARD_PORT_INVALID.to_owned());
    }
    if port.protocol == IpProtocol::Udp && [port.port, target_port].iter().any(|it| DHCP_PORTS.contains(it)) {
        return reject(reasons::DHCP_PORTS_RESERVED.to_owned());
    }
    if let Some(service) = service_using_port(state, port) {
        return reject(reasons::forward_port_reserved(&port, &service));
    }
    let nic = overlay_nic(context, to)?;
    if state.port_forwards.get(&(vm, port)) == Some(&ForwardTarget { nic: nic.clone(), port: target_port }) {
        return Ok(Decided::nothing());
    }
    if let Some(other_vm) = state.forwarded_to(port).and_then(|vm| state.vms.get(&vm)) {
        return reject(reasons::forward_exists(&port, &other_vm.name));
    }
    if let Some(ip) = state.floating_ip_of(vm, &nic) {
        return reject(reasons::forward_nic_has_floating_ip(&nic, &ip));
    }
    if state.port_forwards.len() >= MAX_FORWARDS {
        return reject(reasons::site_limit(&MAX_FORWARDS));
    }
    Ok(Decided::one(PortForwardCreated { vm, protocol: port.protocol, port: port.port, nic, target_port }))
}

/// What the site needs a port of the hosts for.
fn service_using_port(state: &State, port: HostPort) -> Option<&'static str> {
    let cluster_port =
        state.hosts.values().filter_map(|host| host.address.parse::<SocketAddr>().ok()).map(|it| it.port());
    let is_tunnel =
        |cluster_port| [true, false].into_iter().any(|encrypted| overlay_port(cluster_port, encrypted) == port.port);
    let is_tcp = port.protocol == IpProtocol::Tcp;
    if port == SSH_PORT {
        Some("SSH")
    } else if is_tcp && state.api_address().is_some_and(|api| api.address.port() == port.port) {
        Some(reasons::PURPOSE_API_ADDRESS)
    } else {
        cluster_port
            .into_iter()
            .any(|cluster_port| cluster_port == port.port || !is_tcp && is_tunnel(cluster_port))
            .then_some(reasons::SCOPE_CLUSTER)
    }
}

fn attach_event(context: &Context<'_>, ip: Ipv4Addr, to: &NicSelector) -> Result<FloatingIpAttached, Rejection> {
    let (state, vm, nic) = (context.state, to.vm, overlay_nic(context, to)?);
    let reject = |why: String| Err(validate::invalid("floating address", why));
    if let Some(attached_ip) = state.floating_ip_of(vm, &nic).filter(|attached_ip| *attached_ip != ip) {
        return reject(reasons::nic_has_floating_ip(&nic, &attached_ip));
    }
    let forwards = state.forwards_of(vm).filter(|(_, target)| target.nic == nic);
    if let ports @ [_, ..] =
        &forwards.map(|(port, _)| port.to_string()).take(MAX_PORTS_IN_ERROR).collect::<Vec<_>>()[..]
    {
        return reject(reasons::nic_has_forwards(&ports.join(", ")));
    }
    Ok(FloatingIpAttached { ip, vm, nic })
}

/// A permanent address stays on a host until that has applied the log, and a partition would hide it from the probes of
/// the next host.
fn check_releasable(state: &State, ip: Ipv4Addr, floating: &FloatingIp) -> Result<(), Rejection> {
    let permit = floating.vm.and_then(|vm| state.vms.get(&vm)?.permit).filter(|it| it.release != ReleaseClass::Lease);
    let host = permit.and_then(|permit| state.hosts.get(&permit.host)).filter(|host| host.liveness != Liveness::Alive);
    host.map_or(Ok(()), |Host { name, .. }| {
        let why = reasons::floating_ip_host_down(&ip, &name);
        Err(Rejection::HostState { name: name.clone(), why })
    })
}

/// The id of the chosen NIC in the VM's definition.
fn overlay_nic(context: &Context<'_>, selector: &NicSelector) -> Result<String, Rejection> {
    selector.nic.iter().try_for_each(|id| validate::text("NIC", id, validate::NOTE_MAX))?;
    let vm = context.vm(selector.vm)?;
    let matching_nics = vm.spec.nics.iter().filter(|nic| selector.nic.as_ref().is_none_or(|id| *id == nic.id));
    let nics: Vec<_> = matching_nics.filter_map(|nic| Some((nic, context.state.networks.get(&nic.network)?))).collect();
    let why = match nics[..] {
        [(nic, network)] if network.nat => return Ok(nic.id.clone()),
        [(nic, _)] => {
            let name = &nic.network;
            let why = reasons::inbound_needs_nat(&name);
            return Err(state_error(name, why));
        }
        [] => {
            let id_suffix = selector.nic.as_ref().map(|id| format!(" {id}")).unwrap_or_default();
            reasons::no_overlay_nic(&vm.name, &id_suffix)
        }
        _ => {
            let ids = nics.iter().map(|(nic, _)| nic.id.as_str()).collect::<Vec<_>>().join(", ");
            reasons::overlay_nic_ambiguous(&vm.name, &ids)
        }
    };
    Err(validate::invalid("NIC", why))
}

fn forward_removed(vm: VmId, HostPort { protocol, port }: HostPort) -> PortForwardRemoved {
    PortForwardRemoved { vm, protocol, port }
}

fn find_floating_ip<'a>(context: &Context<'a>, ip: Ipv4Addr) -> Result<&'a FloatingIp, Rejection> {
    context.state.floating_ips.get(&ip).ok_or_else(|| not_found(EntityKind::FloatingIp, ip))
}

fn not_found(noun: EntityKind, name: impl ToString) -> Rejection {
    Rejection::NotFound { noun, name: name.to_string() }
}
