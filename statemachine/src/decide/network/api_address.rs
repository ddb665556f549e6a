//! The site's API address: its setting, its holder, and the reports of hosts about it.

use std::net::{IpAddr, SocketAddr};

use crate::command::ApiReport;
use crate::decide::{Context, Decided, validate};
use crate::event::{ApiAddressActivated, ApiAddressAssigned, ApiAddressChanged, ApiAddressFailed, ApiAddressReleased};
use crate::ids::{HostId, Seq};
use crate::network::{ApiPhase, HostPort, Infrastructure, IpProtocol};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::State;

pub(super) fn set(context: &Context<'_>, address: Option<SocketAddr>) -> Result<Decided, Rejection> {
    let state = context.state;
    let Some(site) = state.site.as_ref().map(|site| site.id) else { return Err(Rejection::NotInitialised) };
    if state.api_address().map(|api| api.address) == address {
        return Ok(Decided::nothing());
    }
    address
        .iter()
        .try_for_each(|address| check(state, *address))
        .map_err(|why| validate::invalid("API address", why))?;
    Ok(Decided::one(ApiAddressChanged { site, address }))
}

pub(super) fn assign(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    match context.state.next_api_holder(host) == Some(host) {
        true => Ok(Decided::one(ApiAddressAssigned { host })),
        false => Ok(Decided::nothing()),
    }
}

pub(super) fn report(
    context: &Context<'_>,
    host: HostId,
    since: Seq,
    report: &ApiReport,
) -> Result<Decided, Rejection> {
    let api = context.state.api_address().filter(|api| api.since == since).ok_or(Rejection::StaleReport)?;
    match (report, &api.phase) {
        (ApiReport::Released, ApiPhase::Waiting { former }) if *former == Some(host) => {
            Ok(Decided::one(ApiAddressReleased { host }))
        }
        (ApiReport::Released, _) => Err(Rejection::StaleReport),
        _ if api.holder != Some(host) => Err(Rejection::StaleReport),
        (ApiReport::Active, ApiPhase::Active) => Ok(Decided::nothing()),
        (ApiReport::Active, _) => Ok(Decided::one(ApiAddressActivated { host })),
        (ApiReport::Failed(why), ApiPhase::Failed(recorded_reason)) if why == recorded_reason => Ok(Decided::nothing()),
        (ApiReport::Failed(why), _) => {
            validate::text("cause", why, validate::DETAIL_MAX)?;
            Ok(Decided::one(ApiAddressFailed { host, why: why.clone() }))
        }
    }
}

fn check(state: &State, address: SocketAddr) -> Result<(), String> {
    let (ip, port) = (address.ip(), HostPort { protocol: IpProtocol::Tcp, port: address.port() });
    if port.port == 0 || port == super::inbound::SSH_PORT {
        return Err(reasons::API_PORT_INVALID.to_owned());
    }
    if state.forwarded_to(port).is_some() {
        return Err(reasons::api_port_forwarded(&port));
    }
    let host_has_ip = |id: HostId, cluster_address: &str| {
        cluster_address.parse::<SocketAddr>().is_ok_and(|host_address| host_address.ip() == ip)
            || state.host_addresses(id).any(|it| it == ip)
    };
    if let Some((_, host)) = state.hosts.iter().find(|(id, host)| host_has_ip(**id, &host.address)) {
        return Err(reasons::api_address_of_host(&ip, &host.name));
    }
    let mut members = state.hosts.iter().filter(|(_, host)| !host.is_witness());
    let Some(subnet) = members.find_map(|(id, _)| state.host_subnet_containing(*id, ip)) else {
        return Err(reasons::api_address_outside_subnets(&ip));
    };
    if ip == subnet.network() || ip == subnet.broadcast() {
        return Err(reasons::not_host_address(&ip, &subnet.trunc()));
    }
    let IpAddr::V4(ip) = ip else { return Ok(()) };
    if Infrastructure::from_servers(state).addresses.contains(&ip) {
        return Err(reasons::address_of_infrastructure(&ip));
    }
    if let Some(name) = state.network_with_outbound_address(ip) {
        return Err(reasons::address_is_outbound(&ip, name));
    }
    match state.floating_ranges.iter().find(|(_, range)| range.addresses().contains(&ip)) {
        Some((name, _)) => Err(reasons::address_in_floating_range(&ip, &name)),
        None => Ok(()),
    }
}
