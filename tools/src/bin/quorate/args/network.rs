//! `quorate network ...`.

use std::net::Ipv4Addr;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand};
use ipnet::Ipv4Net;

#[derive(Debug, Subcommand)]
pub enum NetworkCommand {
    /// Create an overlay network with DHCP, DNS and outbound access
    #[command(after_help = "Examples:
  quorate network create default                      the network that `quorate vm create` uses
  quorate network create backend --subnet 10.50.0.0/24 --nat off")]
    Create {
        /// Name: lowercase letters, digits and -; it cannot be changed
        name: String,
        #[command(flatten)]
        settings: NetworkArgs,
    },
    /// Change a network
    #[command(
        after_help = "Omitted options keep their values; the defaults above apply to `network create`. The subnet changes only while no address is assigned, and the MTU and the encryption only \
while no guest runs on the network.

Example:
  quorate network set default --allow 192.0.2.20"
    )]
    #[command(alias = "change")]
    Set {
        name: String,
        #[command(flatten)]
        settings: NetworkArgs,
        /// Remove all allowed destinations
        #[arg(long, conflicts_with = "allow")]
        no_allow: bool,
    },
    /// List networks
    #[command(after_help = "Example:\n  quorate network list")]
    List,
    /// Show a network with its addresses and problems
    #[command(after_help = "Example:\n  quorate network show default")]
    Show { name: String },
    /// Delete a network that no VM uses
    #[command(after_help = "Example:\n  quorate network delete backend")]
    Delete { name: String },
}

#[derive(Debug, Args)]
pub struct NetworkArgs {
    /// IPv4 subnet, from /16 to /29; its first address is the gateway [default: a free private /20]
    #[arg(long, value_name = "CIDR", value_parser = parse_subnet)]
    pub subnet: Option<Ipv4Net>,
    /// MTU of the guests [default: that of this host's cluster interface, less 110]
    #[arg(long, value_name = "N")]
    pub mtu: Option<u16>,
    /// Outbound access, with the address of the guest's host [default: on]
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub nat: Option<bool>,
    /// Encrypt the traffic between hosts with WireGuard [default: on]
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub encrypt: Option<bool>,
    /// Address or range of hosts, storage servers or fence devices that guests may reach; repeatable, replaces the list
    #[arg(long, value_name = "CIDR", value_delimiter = ',', value_parser = parse_range)]
    pub allow: Vec<Ipv4Net>,
}

/// Accepts a netmask in place of the prefix length.
fn parse_subnet(text: &str) -> Result<Ipv4Net, String> {
    let parsed = text.trim().split_once('/').and_then(|(address, length)| {
        let address = address.parse().ok()?;
        match length.parse::<Ipv4Addr>() {
            Ok(mask) => Ipv4Net::with_netmask(address, mask).ok(),
            Err(_) => Ipv4Net::new(address, length.parse().ok()?).ok(),
        }
    });
    parsed.ok_or_else(|| "expected an IPv4 address with a prefix length, such as 10.50.0.0/24".to_owned())
}

fn parse_range(text: &str) -> Result<Ipv4Net, String> {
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
