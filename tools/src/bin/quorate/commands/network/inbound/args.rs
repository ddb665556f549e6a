//! The arguments of `quorate network forward`, `network floating` and `site address`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use clap::Subcommand;
use ipnet::Ipv4Net;
use statemachine::network::IpProtocol;

use crate::commands::network::args::parse_subnet;

#[derive(Debug, Subcommand)]
pub(crate) enum ForwardCommand {
    /// Forward a port, or a range of ports, of every host to a guest on an overlay network
    #[command(after_help = "Examples:
  quorate network forward create 8080 web1:80
  quorate network forward create udp/51820 vpn1/net1
  quorate network forward create udp/10000-10100 pbx1")]
    Create {
        /// Port of the hosts, such as 8080, udp/53 or 8000-8010; the default protocol is TCP
        #[arg(value_name = "[PROTOCOL/]PORT[-LAST]", value_parser = parse_host_ports)]
        port: HostPorts,
        /// The guest, with its NIC if it has several, and its first port if that differs
        #[arg(value_name = "VM[/NIC][:PORT]", value_parser = parse_target)]
        target: (NicName, Option<u16>),
    },
    /// List the port forwards
    #[command(after_help = "Example:\n  quorate network forward list")]
    List,
    /// Delete a port forward, or all within a range, and end their connections
    #[command(after_help = "Example:\n  quorate network forward delete 8080")]
    Delete {
        #[arg(value_name = "[PROTOCOL/]PORT[-LAST]", value_parser = parse_host_ports)]
        port: HostPorts,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum FloatingCommand {
    /// Allocate a floating IP address, and attach it to a guest on an overlay network
    #[command(after_help = "Examples:
  quorate network floating create web1
  quorate network floating create --ip 192.0.2.110   # only reserve it")]
    Create {
        /// The guest, with its NIC if it has several [default: none]
        #[arg(value_name = "VM[/NIC]", value_parser = parse_nic)]
        target: Option<NicName>,
        /// The address [default: the lowest free one]
        #[arg(long)]
        ip: Option<Ipv4Addr>,
        /// The physical network [default: the only one with a range]
        #[arg(long)]
        network: Option<String>,
    },
    /// List the floating IP addresses
    #[command(after_help = "Example:\n  quorate network floating list")]
    List,
    /// Attach an address to a guest, or move it there
    #[command(after_help = "Example:\n  quorate network floating attach 192.0.2.100 web2")]
    Attach {
        ip: Ipv4Addr,
        #[arg(value_name = "VM[/NIC]", value_parser = parse_nic)]
        target: NicName,
    },
    /// Detach an address from its guest; it stays allocated
    #[command(after_help = "Example:\n  quorate network floating detach 192.0.2.100")]
    Detach { ip: Ipv4Addr },
    /// Return a detached address to its range
    #[command(after_help = "Example:\n  quorate network floating delete 192.0.2.100")]
    Delete { ip: Ipv4Addr },
    /// Manage the ranges that floating IP addresses come from
    #[command(subcommand)]
    Range(FloatingRangeCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum FloatingRangeCommand {
    /// Set the range of a physical network; no other machine or DHCP server may use it
    #[command(after_help = "Example:
  quorate network floating range set lan 192.0.2.100-192.0.2.119 --subnet 192.0.2.0/24 --gateway 192.0.2.1")]
    Set {
        network: String,
        #[arg(value_name = "FIRST-LAST", value_parser = parse_addresses)]
        range: (Ipv4Addr, Ipv4Addr),
        /// Subnet of the LAN
        #[arg(long, value_name = "CIDR", value_parser = parse_subnet)]
        subnet: Ipv4Net,
        /// Router of the LAN, or `none` if guests with these addresses need only the subnet
        #[arg(long, value_name = "IP", value_parser = parse_gateway)]
        gateway: Gateway,
    },
    /// List the ranges
    #[command(after_help = "Example:\n  quorate network floating range list")]
    List,
    /// Delete a range that has no floating IP address
    #[command(after_help = "Example:\n  quorate network floating range delete lan")]
    Delete { network: String },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SiteAddressCommand {
    /// Set the address, and wait until a host serves it
    ///
    /// With --server, the command does not wait for a replaced address.
    #[command(after_help = "Examples:
  quorate site address set 192.0.2.10
  quorate site address set 192.0.2.10:443")]
    Set {
        /// An unused address in a subnet of the hosts [default port: that of the cluster]
        #[arg(value_name = "IP[:PORT]", value_parser = parse_api_address)]
        address: (IpAddr, Option<u16>),
    },
    /// Show the address and its host
    #[command(after_help = "Example:\n  quorate site address show")]
    Show,
    /// Delete the address
    #[command(after_help = "Example:\n  quorate site address delete")]
    Delete,
}

#[derive(Debug, Clone)]
pub(crate) struct NicName {
    pub vm: String,
    pub nic: Option<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Gateway(pub Option<Ipv4Addr>);

/// One port of the hosts, or a range.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HostPorts {
    pub protocol: IpProtocol,
    pub first: u16,
    pub last: u16,
}

impl HostPorts {
    /// As many ports as these, from `first` on: `80` or `80-90`.
    pub(crate) fn format_range_from(&self, first: u16) -> String {
        match self.last.saturating_sub(self.first) {
            0 => first.to_string(),
            span => format!("{first}-{}", first.saturating_add(span)),
        }
    }

    /// Like [`HostPorts::format_range_from`], with the noun: `port 80` or `ports 80-90`.
    pub(crate) fn describe_range_from(&self, first: u16) -> String {
        format!("{} {}", if self.first == self.last { "port" } else { "ports" }, self.format_range_from(first))
    }
}

impl fmt::Display for HostPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.protocol, self.format_range_from(self.first))
    }
}

/// Also accepts `53/udp`, as Docker and firewalld write it.
fn parse_host_ports(text: &str) -> Result<HostPorts, String> {
    let (left, right) = text.trim().split_once('/').unwrap_or(("tcp", text.trim()));
    let parse_ports = |protocol: &str, port: &str| {
        let protocol = protocol.parse().ok().filter(|protocol: &IpProtocol| protocol.has_ports())?;
        let (first, last) = port.split_once('-').unwrap_or((port, port));
        Some(HostPorts { protocol, first: first.parse().ok()?, last: last.parse().ok()? })
            .filter(|it| it.first <= it.last)
    };
    let ports = parse_ports(left, right).or_else(|| parse_ports(right, left));
    ports.ok_or_else(|| "expected one port or an ascending range, such as 8080, udp/53 or 8000-8010".to_owned())
}

fn parse_nic(text: &str) -> Result<NicName, String> {
    if text.parse::<IpAddr>().is_ok() {
        return Err("expected the name of a VM, not an address".to_owned());
    }
    let (vm, nic) = text.split_once('/').map_or((text, None), |(vm, nic)| (vm, Some(nic.to_owned())));
    Ok(NicName { vm: vm.to_owned(), nic })
}

fn parse_target(text: &str) -> Result<(NicName, Option<u16>), String> {
    let Some((nic, port)) = text.rsplit_once(':') else { return Ok((parse_nic(text)?, None)) };
    Ok((parse_nic(nic)?, Some(port.parse().map_err(|_| "expected one port after the colon, as in web1:80")?)))
}

pub(crate) fn parse_addresses(text: &str) -> Result<(Ipv4Addr, Ipv4Addr), String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first.trim().parse().ok().zip(last.trim().parse().ok());
    range.ok_or_else(|| "expected two IPv4 addresses, such as 192.0.2.100-192.0.2.119".to_owned())
}

fn parse_gateway(text: &str) -> Result<Gateway, String> {
    let ip = (text != "none").then(|| text.trim().parse()).transpose();
    ip.map(Gateway).map_err(|_| "expected an IPv4 address, or `none`".to_owned())
}

fn parse_api_address(text: &str) -> Result<(IpAddr, Option<u16>), String> {
    let with_port = || text.trim().parse().map(|address: SocketAddr| (address.ip(), Some(address.port())));
    text.trim().parse().map(|ip| (ip, None)).or_else(|_| with_port()).map_err(|_| {
        "expected an IP address without a prefix length, such as 192.0.2.10, 192.0.2.10:443 or [fd00::10]:443"
            .to_owned()
    })
}
