//! The arguments of `quorate network`.

use std::net::Ipv4Addr;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use ipnet::Ipv4Net;
use statemachine::network::{AddressRange, MacRange, NicFilter, VlanRange};

use super::dhcp::DhcpCommand;
use super::inbound::args::{FloatingCommand, ForwardCommand, parse_addresses};
use crate::commands::host::network::args::NetworkRoleCommand;
use crate::commands::security_group::args::ExplainArgs;

const UNTAGGED_VLAN: u16 = 0;

#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Create an overlay network with DHCP, DNS and NAT, or a physical network with --vlan or --uplink
    ///
    /// A new physical network is checked as by `network check`.
    #[command(after_help = "Examples:
  quorate network create default                    # the network that `quorate vm create` uses
  quorate network create backend --subnet 10.50.0.0/24 --nat false
  quorate network create app --router shop          # reaches the other networks of that router
  quorate network create lab --layer2               # an overlay without addresses, DHCP and NAT
  quorate network create lan20 --vlan 20            # VLAN 20 of the hosts' cluster interface
  quorate network create lan --uplink br0           # the untagged segment of a bridge")]
    Create {
        /// Name: lowercase letters, digits and -; it cannot be changed
        name: String,
        /// Create an overlay that only carries frames; it takes only --mtu and --encrypt
        #[arg(long)]
        layer2: bool,
        #[command(flatten)]
        settings: NetworkArgs,
    },
    /// Change a network
    #[command(
        after_help = "Omitted options keep their values; the defaults above apply to `network create`. While addresses are assigned, the subnet can only grow. The MTU and the encryption change only \
while no guest runs on the network.

Examples:
  quorate network set default --allow 192.0.2.20
  quorate network set default --router shop --outbound-addresses 192.0.2.200-192.0.2.215
  quorate network set lan20 --uplink bond0 --uplink host3=eno1"
    )]
    Set {
        name: String,
        #[command(flatten)]
        settings: NetworkArgs,
        /// Remove all allowed destinations
        #[arg(long, conflicts_with = "allow", hide = true)]
        no_allow: bool,
        /// Security group that every NIC on the network must have, or `none`; use it without other options
        #[arg(long, value_name = "GROUP")]
        require_group: Option<String>,
    },
    /// List networks
    #[command(after_help = "Example:\n  quorate network list")]
    List,
    /// Show a network with its NICs and problems
    #[command(after_help = "Example:\n  quorate network show default")]
    Show { name: String },
    /// Delete a network that no VM or template uses
    #[command(after_help = "Example:\n  quorate network delete backend")]
    Delete { name: String },
    /// Send probes along the paths of guests, and name the hosts on which a firewall, a VLAN or an MTU blocks them
    #[command(
        after_help = "The exit code is 1 if a host has a problem or is down.\n\nExample:\n  quorate network check lan20"
    )]
    Check {
        name: String,
        /// List the result of each path, instead of one for each host
        #[arg(long)]
        paths: bool,
    },
    /// Manage the DHCP options of an overlay network
    #[command(subcommand)]
    Dhcp(DhcpCommand),
    /// Create a physical network on an existing bridge, and move the bridge's NICs to it
    ///
    /// If that network exists and filters frames, the NICs get the unfiltered profile `adopted`. The default name is in
    /// lower case, with `-` for `_` and periods.
    #[command(after_help = "Running guests change at their next start. Their frames stay unfiltered.

Example:
  quorate network adopt br0 --name lan")]
    Adopt {
        bridge: String,
        /// Name of the network [default: that of the bridge]
        #[arg(long)]
        name: Option<String>,
    },
    /// Show whether a connection would pass, and which rule or setting decides; sends no packet
    ///
    /// The exit code is 0 for every result; scripts read `.item.verdict` of `-o json`.
    #[command(after_help = "Examples:
  quorate network explain web1 db1:5432
  quorate network explain web1 192.0.2.53:53 --protocol udp
  quorate network explain 192.0.2.7 web1/net1")]
    Explain(ExplainArgs),
    /// Manage the ports of the hosts that lead to guests on overlay networks
    #[command(subcommand)]
    Forward(ForwardCommand),
    /// Manage the LAN addresses of guests on overlay networks
    #[command(subcommand)]
    Floating(FloatingCommand),
    /// Manage the NIC profiles of a physical network or a layer 2 overlay
    #[command(subcommand)]
    Profile(ProfileCommand),
    /// Manage the subnets for the hosts' migration, display and storage traffic
    #[command(subcommand)]
    Role(NetworkRoleCommand),
    /// Manage the ranges of MAC addresses for new NICs
    #[command(subcommand)]
    MacPool(MacPoolCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ProfileCommand {
    /// Create or change a profile; it applies to running guests immediately
    #[command(after_help = "`quorate network show` lists the profiles.

Examples:
  quorate network profile set lan router --filter vlan --trunk 10,20-29
  quorate network profile set lan tenant --address-filter --isolated
  quorate vm set fw1 --nic id=net0,network=lan,profile=router")]
    Set {
        network: String,
        /// Name; NICs without a profile have `default`
        name: String,
        /// `mac`: only the NIC's MAC address and the trunk's VLAN tags; `vlan`: any MAC address; `none`: all frames
        /// [default: mac]
        #[arg(long, value_parser = PossibleValuesParser::new(["mac", "vlan", "none"]).map(parse_filter))]
        filter: Option<NicFilter>,
        /// VLANs whose tagged frames pass, such as 10,20-29, or `none`; only on an untagged network
        #[arg(long, value_name = "VLANS", value_parser = parse_trunk)]
        trunk: Option<Trunk>,
        /// Pass only IPv4 and ARP from the addresses of `vm nic --addresses`, and DHCP requests [default: false]
        #[arg(long)]
        address_filter: Option<bool>,
        /// Keep the NICs of isolated profiles from reaching each other [default: false]
        #[arg(long)]
        isolated: Option<bool>,
        /// Device mapping from which each NIC gets an SR-IOV virtual function; only for a new or unused profile
        #[arg(long, value_name = "MAPPING", conflicts_with_all = ["filter", "trunk", "address_filter", "isolated"])]
        vf_mapping: Option<String>,
    },
    /// Delete a profile that no VM or template uses
    #[command(after_help = "Example:\n  quorate network profile delete lan router")]
    Delete { network: String, name: String },
}

#[derive(Debug, Clone)]
pub(crate) struct Trunk(pub Vec<VlanRange>);

#[derive(Debug, Subcommand)]
pub(crate) enum MacPoolCommand {
    /// Set the ranges from which new NICs get their MAC addresses; existing NICs keep theirs
    #[command(after_help = "Example:\n  quorate network mac-pool set 56:6f:00:00:00:00-56:6f:00:00:ff:ff")]
    Set {
        /// All ranges of the pool
        ///
        /// Both ends of a range must have the same first byte, which must be even.
        #[arg(required = true, value_name = "FIRST-LAST", value_delimiter = ',', value_parser = parse_mac_range)]
        ranges: Vec<MacRange>,
        /// Cluster name or ID [default: the first cluster]
        #[arg(long)]
        cluster: Option<String>,
    },
    /// List the MAC pools of the clusters
    #[command(alias = "show", after_help = "Example:\n  quorate network mac-pool list")]
    List,
    /// Delete a pool; new NICs then get addresses that are derived from their IDs
    #[command(after_help = "Example:\n  quorate network mac-pool delete")]
    Delete {
        /// Cluster name or ID [default: the first cluster]
        #[arg(long)]
        cluster: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct NetworkArgs {
    /// IPv4 subnet, from /16 to /29; its first address is the gateway [default: a free private /20]
    #[arg(long, value_name = "CIDR", value_parser = parse_subnet)]
    pub subnet: Option<Ipv4Net>,
    /// MTU of the guests [default: that of this host's cluster interface, less 110; 1500 for a physical network]
    ///
    /// The minimum is 576. On an overlay, the maximum is 9000, and it must fit the hosts' MTU with the tunnel's
    /// headers. On a physical network, the maximum is the MTU of the uplink. The default of a layer 2 overlay is 4
    /// less, which leaves room for a VLAN tag.
    #[arg(long, value_name = "N")]
    pub mtu: Option<u16>,
    /// Outbound access, with the address of the guest's host [default: true]
    #[arg(long)]
    pub nat: Option<bool>,
    /// Encrypt the traffic between hosts with WireGuard [default: true]
    #[arg(long)]
    pub encrypt: Option<bool>,
    /// Address or range of hosts, or of servers that hosts use, that guests may reach; repeatable, replaces the list
    ///
    /// The list has up to 64 entries. In `network set`, `none` clears it.
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = parse_range)]
    pub allow: Vec<Ipv4Net>,
    /// Also give guests IPv6 addresses, for traffic between them; `false` needs all guests stopped [default: false]
    #[arg(long)]
    pub ipv6: Option<bool>,
    /// Route to the other overlays with this router name, without NAT, or `none` [default: none]
    #[arg(long, value_name = "ROUTER")]
    pub router: Option<String>,
    /// Unused LAN addresses, one for each host, as the source of outbound traffic, or `none` [default: none]
    #[arg(long, value_name = "FIRST-LAST", value_parser = parse_outbound_addresses)]
    pub outbound_addresses: Option<OutboundAddresses>,
    /// Outbound IPv6 access, with the address of the guest's host; needs --nat and --ipv6 [default: false]
    #[arg(long)]
    pub outbound_ipv6: Option<bool>,
    /// VLAN of a physical network, from 1 to 4094, or `none` for untagged [default: none]
    #[arg(long, value_name = "ID", value_parser = parse_vlan)]
    pub vlan: Option<u16>,
    /// NIC, bond or bridge of a physical network, on all hosts or on one; repeatable; an empty name restores the default
    /// [default: the interface with each host's cluster address]
    #[arg(long, value_name = "[HOST=]INTERFACE")]
    pub uplink: Vec<String>,
    /// Place no guests at all on a host that lacks this physical network [default: false]
    #[arg(long)]
    pub required: Option<bool>,
}

#[derive(Debug, Clone)]
pub(crate) struct OutboundAddresses(pub Option<AddressRange>);

fn parse_outbound_addresses(text: &str) -> Result<OutboundAddresses, String> {
    let range = (text != "none").then(|| parse_addresses(text)).transpose()?;
    Ok(OutboundAddresses(range.map(|(first, last)| AddressRange { first, last })))
}

fn parse_filter(name: String) -> NicFilter {
    [NicFilter::Vlan, NicFilter::None].into_iter().find(|filter| filter.as_str() == name).unwrap_or_default()
}

/// Returns 0 for untagged.
fn parse_vlan(text: &str) -> Result<u16, String> {
    match text.trim() {
        "none" | "untagged" => Ok(UNTAGGED_VLAN),
        number => number.parse().map_err(|_| "expected a number from 1 to 4094, or `none`".to_owned()),
    }
}

/// Also accepts the semicolons of Proxmox VE, and spaces.
fn parse_trunk(text: &str) -> Result<Trunk, String> {
    let parts = text.split([',', ';']).map(str::trim).filter(|_| text != "none");
    let ranges = parts.map(|part| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(VlanRange { first: first.trim().parse().ok()?, last: last.trim().parse().ok()? })
    });
    ranges.collect::<Option<_>>().map(Trunk).ok_or_else(|| "expected VLANs such as 10,20-29, or `none`".to_owned())
}

fn parse_mac_range(text: &str) -> Result<MacRange, String> {
    let parse = || {
        let (first, last) = text.split_once('-')?;
        Some(MacRange { first: first.trim().parse().ok()?, last: last.trim().parse().ok()? })
    };
    parse().ok_or_else(|| "expected two MAC addresses, such as 56:6f:00:00:00:00-56:6f:00:00:ff:ff".to_owned())
}

/// Accepts a netmask in place of the prefix length.
pub(crate) fn parse_subnet(text: &str) -> Result<Ipv4Net, String> {
    let parsed = text.trim().split_once('/').and_then(|(address, length)| {
        let address = address.parse().ok()?;
        match length.parse::<Ipv4Addr>() {
            Ok(mask) => Ipv4Net::with_netmask(address, mask).ok(),
            Err(_) => Ipv4Net::new(address, length.parse().ok()?).ok(),
        }
    });
    parsed.ok_or_else(|| "expected an IPv4 address with a prefix length, such as 10.50.0.0/24".to_owned())
}

pub(crate) fn parse_range(text: &str) -> Result<Ipv4Net, String> {
    let range = text.trim().parse::<Ipv4Addr>().map(Ipv4Net::from).or_else(|_| parse_subnet(text));
    range.map_err(|_| "expected an IPv4 address or range, such as 192.0.2.20 or 192.0.2.0/24".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_people_type_them() {
        let read = |text| parse_range(text).map(|range| range.to_string()).ok();
        assert_eq!(read("192.0.2.20").unwrap(), "192.0.2.20/32");
        assert_eq!(read(" 10.50.0.0/255.255.255.0").unwrap(), "10.50.0.0/24");
        for invalid in ["10.50.0.0/33", "10.50.0/24", "010.50.0.0/24", "10.50.0.0/255.0.255.0", "fd00::/64", "nas1"] {
            assert_eq!(read(invalid), None, "{invalid}");
        }
        assert!(parse_subnet("10.50.0.0").is_err());
    }
}
