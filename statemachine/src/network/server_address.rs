//! The host and the port in the notations that settings use for a server.

use std::net::{IpAddr, Ipv6Addr};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServerHost {
    Address(IpAddr),
    Name(String),
}

pub(super) struct ServerAddress {
    pub(super) host: ServerHost,
    /// The specified port, or else the default ports of the URL's scheme.
    pub(super) ports: Vec<u16>,
}

impl ServerAddress {
    /// Parses a name or an IP address, which may have a port or be a URL.
    pub(super) fn parse(server: &str) -> Option<ServerAddress> {
        let server = server.trim();
        let (scheme, rest) = server.split_once("://").unwrap_or(("", server));
        let authority = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
        let (host, port) = match authority.strip_prefix('[') {
            Some(bracketed) => bracketed.split_once(']')?,
            None if without_zone(authority).parse::<Ipv6Addr>().is_ok() => (authority, ""),
            None => authority.split_once(':').unwrap_or((authority, "")),
        };
        let host = match without_zone(host).parse::<IpAddr>() {
            Ok(ip) => ServerHost::Address(ip.to_canonical()),
            Err(_) if host.is_empty() => return None,
            Err(_) => ServerHost::Name(host.to_owned()),
        };
        let ports = port.trim_start_matches(':').parse().map_or_else(|_| default_ports(scheme), |port| vec![port]);
        Some(ServerAddress { host, ports })
    }
}

fn without_zone(host: &str) -> &str {
    host.split_once('%').map_or(host, |(address, _)| address)
}

fn default_ports(scheme: &str) -> Vec<u16> {
    match scheme.to_ascii_lowercase().as_str() {
        "http" => vec![80],
        "https" => vec![443],
        "ldap" => vec![389],
        "ldaps" => vec![636],
        // The port depends on whether the encrypted URL has a password.
        "smtp" => vec![25, 587],
        "smtps" => vec![465],
        "snmp" => vec![162],
        "postgres" | "postgresql" => vec![5432],
        _ => Vec::new(),
    }
}
