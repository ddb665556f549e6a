//! The DHCP options of overlay networks.

use std::net::Ipv4Addr;

use super::{SPECIAL_RANGES, find_overlay, state_error};
use crate::decide::{Context, Decided, validate};
use crate::event::DhcpOptionsChanged;
use crate::network::{DhcpOptions, Network};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::State;

/// The length of the first label, and the root label (RFC 1035, section 3.1).
const NAME_ENCODING_OVERHEAD_BYTES: usize = 2;

const MAX_LABEL_BYTES: usize = 63;

pub(super) fn set(context: &Context<'_>, name: &str, options: &DhcpOptions) -> Result<Decided, Rejection> {
    let network = find_overlay(context, name)?;
    let options = DhcpOptions {
        dns_servers: checked_servers("DNS servers", &options.dns_servers)?,
        search_domains: normalized_search_domains(&options.search_domains)?,
        ntp_servers: checked_servers("NTP servers", &options.ntp_servers)?,
        routes: checked_routes(network, options)?,
        ..options.clone()
    };
    checked_servers("boot server", options.boot_server.as_slice())?;
    check_boot_files(&options)?;
    Ok(match options == context.state.dhcp_options_of(network) {
        true => Decided::nothing(),
        false => Decided::one(DhcpOptionsChanged { network: name.to_owned(), options }),
    })
}

/// Without NAT, guests reach only their subnet and the routed ones.
pub(super) fn check_reachable(state: &State, name: &str, network: &Network) -> Result<(), Rejection> {
    let (options, peers) = (state.dhcp_options_of(network), state.routed_peers(name));
    let is_routed = |ip: &Ipv4Addr| peers.iter().any(|(_, peer)| peer.subnet.contains(ip));
    let mut servers = options.dns_servers.iter().chain(&options.ntp_servers).chain(&options.boot_server);
    let server = servers.find(|ip| !network.subnet.contains(*ip) && !is_routed(ip)).map(ToString::to_string);
    match server.or_else(|| options.routes.first().map(ToString::to_string)).filter(|_| !network.nat) {
        Some(destination) => Err(state_error(name, reasons::dhcp_destination_needs_nat(&destination))),
        None => Ok(()),
    }
}

/// Keeps the order, in which clients try the items.
fn deduplicate<T: PartialEq + Clone>(field: &str, items: &[T], max: usize) -> Result<Vec<T>, Rejection> {
    if items.len() > max {
        return Err(validate::invalid(field, reasons::too_many_items(&max)));
    }
    Ok(items
        .iter()
        .enumerate()
        .filter(|(index, item)| !items[..*index].contains(item))
        .map(|(_, it)| it.clone())
        .collect())
}

fn checked_servers(field: &str, addresses: &[Ipv4Addr]) -> Result<Vec<Ipv4Addr>, Rejection> {
    let addresses = deduplicate(field, addresses, DhcpOptions::MAX_SERVERS)?;
    match addresses.iter().find(|ip| SPECIAL_RANGES.iter().any(|range| range.contains(*ip))) {
        Some(ip) => Err(validate::invalid(field, reasons::dhcp_server_reserved(ip))),
        None => Ok(addresses),
    }
}

fn normalized_search_domains(domains: &[String]) -> Result<Vec<String>, Rejection> {
    const FIELD: &str = "search domains";
    if domains.iter().map(|domain| domain.len() + NAME_ENCODING_OVERHEAD_BYTES).sum::<usize>()
        > DhcpOptions::MAX_SEARCH_BYTES
    {
        return Err(validate::invalid(FIELD, reasons::dhcp_search_too_long(&DhcpOptions::MAX_SEARCH_BYTES)));
    }
    let is_label = |label: &str| {
        let has_valid_chars = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        has_valid_chars
            && (1..=MAX_LABEL_BYTES).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let normalized = domains.iter().map(|domain| {
        let name = domain.strip_suffix('.').unwrap_or(domain).to_ascii_lowercase();
        let invalid = || validate::invalid(FIELD, reasons::dhcp_domain_invalid(&format!("{domain:?}")));
        name.split('.').all(is_label).then_some(name).ok_or_else(invalid)
    });
    deduplicate(FIELD, &normalized.collect::<Result<Vec<_>, _>>()?, usize::MAX)
}

fn checked_routes(network: &Network, options: &DhcpOptions) -> Result<Vec<ipnet::Ipv4Net>, Rejection> {
    let routes = deduplicate("routes", &options.routes, DhcpOptions::MAX_ROUTES)?;
    let problem = routes.iter().find_map(|route| match route {
        _ if route.trunc() != *route => Some(reasons::destination_has_host_bits(route, &route.addr(), &route.trunc())),
        _ if route.prefix_len() == 0 => Some(reasons::DHCP_ROUTE_IS_DEFAULT.to_owned()),
        _ => network.subnet.contains(route).then(|| reasons::dhcp_route_in_subnet(route, &network.subnet)),
    });
    problem.map_or(Ok(routes), |why| Err(validate::invalid("route", why)))
}

fn check_boot_files(options: &DhcpOptions) -> Result<(), Rejection> {
    let reject = |why: String| Err(validate::invalid("boot file", why));
    for file in options.boot_file.iter().chain(&options.uefi_boot_file) {
        if !(1..=DhcpOptions::MAX_BOOT_FILE_BYTES).contains(&file.len())
            || !file.bytes().all(|it| it.is_ascii_graphic())
        {
            return reject(reasons::dhcp_boot_file_invalid(&DhcpOptions::MAX_BOOT_FILE_BYTES));
        }
        if options.boot_server.is_none() && !file.contains("://") {
            return reject(reasons::DHCP_BOOT_SERVER_MISSING.to_owned());
        }
    }
    Ok(())
}
