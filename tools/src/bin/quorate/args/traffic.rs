//! `quorate security-group ...`, `vm nic`, `vm capture` and `network explain`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use ipnet::{IpNet, Ipv4Net};
use statemachine::network::IpProtocol;

use super::{parse_duration, parse_range};

#[derive(Debug, Subcommand)]
pub(crate) enum SecurityGroupCommand {
    /// Create a group that allows all outbound connections and no inbound ones
    #[command(after_help = "Examples:
  quorate security-group create web
  quorate security-group create quarantine --no-outbound")]
    Create {
        /// Name: lowercase letters, digits and -; it cannot be changed
        name: String,
        /// Omit the rule `out any`
        #[arg(long)]
        no_outbound: bool,
    },
    /// Add a rule; it applies to running guests immediately
    #[command(after_help = "Examples:
  quorate security-group allow web in tcp 80,443
  quorate security-group allow web in icmp from 192.0.2.0/24
  quorate security-group allow db in tcp 5432 from group web
  quorate security-group allow db in tcp 22 from set office
  quorate security-group allow db out udp 123 to 192.0.2.1")]
    Allow(RuleArgs),
    /// Add a rule that overrides all allow rules, and stop its connections
    ///
    /// It also overrides the allow rules of a NIC's other groups. A NIC with any group passes only what a rule allows,
    /// so to block only these connections, also allow `in any` and `out any`.
    #[command(after_help = "Examples:
  quorate security-group deny web out tcp 25
  quorate security-group deny web in any from set blocklist")]
    Deny(RuleArgs),
    /// Remove a rule, and stop the connections that no other rule allows
    ///
    /// Specify the rule as the group has it, with `deny` before a deny rule.
    #[command(after_help = "Examples:
  quorate security-group revoke web in tcp 80
  quorate security-group revoke web deny out tcp 25")]
    Revoke(RuleArgs),
    /// List security groups
    #[command(after_help = "Example:\n  quorate security-group list")]
    List,
    /// Show a group with its rules and NICs
    #[command(after_help = "Example:\n  quorate security-group show web")]
    Show { name: String },
    /// Delete a group that no VM, template or other group uses
    #[command(after_help = "Example:\n  quorate security-group delete web")]
    Delete { name: String },
    /// Show the packets that a running VM's groups have dropped
    ///
    /// Packets with the same addresses, protocol and destination port share a row, which lasts 10 minutes. After a
    /// burst of 100, each NIC gets one new row per second and direction. The log stays behind when the VM migrates.
    #[command(after_help = "Example:\n  quorate security-group log web1")]
    Log { vm: String },
    /// Manage named lists of addresses, to which rules refer
    #[command(subcommand, after_help = "Example:\n  quorate security-group address-set create office 192.0.2.0/24")]
    AddressSet(AddressSetCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AddressSetCommand {
    /// Create an address set
    #[command(after_help = "Example:\n  quorate security-group address-set create office 192.0.2.0/24 2001:db8::/48")]
    Create {
        /// Name: lowercase letters, digits and -; it cannot be changed
        name: String,
        /// Addresses and subnets of either IP version
        #[arg(value_name = "ADDRESS[/PREFIX]", value_delimiter = ',', value_parser = parse_entry)]
        addresses: Vec<IpNet>,
    },
    /// Add and remove entries; applies to running guests immediately
    #[command(after_help = "Example:\n  quorate security-group address-set set office --add 198.51.100.7")]
    Set {
        name: String,
        /// Addresses and subnets to add
        #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',', value_parser = parse_entry)]
        add: Vec<IpNet>,
        /// Entries to remove, as the set has them
        #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',', value_parser = parse_entry)]
        remove: Vec<IpNet>,
    },
    /// List address sets
    #[command(after_help = "Example:\n  quorate security-group address-set list")]
    List,
    /// Show a set with its entries and the groups that refer to it
    #[command(after_help = "Example:\n  quorate security-group address-set show office")]
    Show { name: String },
    /// Delete a set that no rule refers to
    #[command(after_help = "Example:\n  quorate security-group address-set delete office")]
    Delete { name: String },
}

#[derive(Debug, Args)]
pub(crate) struct RuleArgs {
    /// Name of the group
    pub name: String,
    /// in|out tcp|udp|icmp|any [PORTS] [from|to ADDRESS[/PREFIX] | group NAME | set NAME]
    #[arg(required = true)]
    pub rule: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct NicArgs {
    pub vm: String,
    /// ID of the NIC
    pub nic: String,
    /// All security groups of the NIC, or `none` to pass all traffic
    #[arg(long, value_name = "GROUP,...", value_parser = parse_groups)]
    pub groups: Option<BTreeSet<String>>,
    /// Limit of the traffic to the guest, such as 100Mbit or 12.5MB/s, or `none`
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    pub rate_in: Option<u32>,
    /// Limit of the traffic from the guest
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    pub rate_out: Option<u32>,
    /// Receive a copy of the network's frames on this VM's host, in place of the NIC's own traffic
    #[arg(long)]
    pub mirror: Option<bool>,
    /// All addresses and subnets that the NIC may use besides its assigned one, or `none`
    #[arg(long, value_name = "ADDRESS[/LEN],...", value_parser = parse_further_addresses)]
    #[arg(conflicts_with_all = POLICY_OPTIONS, conflicts_with_all = ["network", "profile", "ip"])]
    pub addresses: Option<FurtherAddresses>,
    /// Move the NIC to this network
    #[arg(long, conflicts_with_all = POLICY_OPTIONS)]
    pub network: Option<String>,
    /// Profile on that network [default: default]
    #[arg(long, requires = "network", conflicts_with_all = POLICY_OPTIONS)]
    pub profile: Option<String>,
    /// Fixed address on that overlay [default: a free one]
    #[arg(long, requires = "network", conflicts_with_all = POLICY_OPTIONS)]
    pub ip: Option<Ipv4Addr>,
}

/// The policy, the addresses and the network are separate requests, so a combination could fail halfway.
const POLICY_OPTIONS: [&str; 4] = ["groups", "rate_in", "rate_out", "mirror"];

#[derive(Debug, Clone)]
pub(crate) struct FurtherAddresses(pub Vec<Ipv4Net>);

#[derive(Debug, Args)]
pub(crate) struct CaptureArgs {
    pub vm: String,
    /// ID of the NIC; required if the VM has several
    #[arg(long, value_name = "ID")]
    pub nic: Option<String>,
    /// New file for the capture [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    pub write: Option<PathBuf>,
    /// Stop after this time, at most 1h
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration, default_value = "1h")]
    pub for_duration: Duration,
    /// Stop after this many packets
    #[arg(long, short, value_name = "N")]
    pub count: Option<u32>,
    /// Bytes to keep of each packet, from 64 to 262144
    #[arg(long, value_name = "BYTES", default_value_t = 262_144)]
    pub snap_length: u32,
}

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// The end that connects: VM, VM/NIC, either with @ADDRESS, or an address
    pub source: String,
    /// The other end, with :PORT for TCP and UDP; an IPv6 address then needs brackets
    #[arg(value_parser = parse_destination)]
    pub destination: (String, Option<u16>),
    /// tcp, udp or icmp [default: tcp with a port, icmp without]
    #[arg(long)]
    pub protocol: Option<IpProtocol>,
}

fn parse_entry(text: &str) -> Result<IpNet, String> {
    let entry = text.trim().parse::<std::net::IpAddr>().map(IpNet::from).or_else(|_| text.trim().parse());
    entry.map_err(|_| "expected an address or a subnet, such as 192.0.2.7 or 2001:db8::/48".to_owned())
}

fn parse_further_addresses(text: &str) -> Result<FurtherAddresses, String> {
    let items = text.split(',').filter(|_| text.trim() != "none");
    items.map(parse_range).collect::<Result<_, _>>().map(FurtherAddresses)
}

fn parse_groups(text: &str) -> Result<BTreeSet<String>, String> {
    let groups: BTreeSet<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
    match text.trim() {
        "none" => Ok(BTreeSet::new()),
        // An unset shell variable must not remove the filter.
        _ if groups.contains("") => Err("a name is empty; to remove all groups, write `none`".to_owned()),
        _ => Ok(groups),
    }
}

/// Returns kbit/s, and 0 for no limit. The unit is required, because other products default to different ones.
pub(crate) fn parse_rate(text: &str) -> Result<u32, String> {
    let text = text.trim();
    if ["none", "0"].contains(&text) {
        return Ok(0);
    }
    let parse = || {
        let (number, unit) = text.split_at(text.find(|it: char| it.is_ascii_alphabetic())?);
        let (prefix, rest) = unit.split_at_checked(1)?;
        let (_, exponent) =
            [("k", 0), ("m", 1), ("g", 2)].into_iter().find(|(it, _)| prefix.eq_ignore_ascii_case(it))?;
        let bits = match rest {
            "B/s" | "Bps" => 8.0,
            "iB/s" => 8.0 * 1.024_f64.powi(exponent + 1),
            "b/s" | "bps" => 1.0,
            _ if ["bit", "bit/s"].contains(&rest.to_lowercase().as_str()) => 1.0,
            _ => return None,
        };
        let kbps = (number.trim().parse::<f64>().ok()? * 1e3_f64.powi(exponent) * bits).round();
        (1.0..=f64::from(u32::MAX)).contains(&kbps).then_some(kbps as u32)
    };
    parse().ok_or_else(|| {
        "expected a rate with its unit, such as 500kbit, 100Mbit, 1Gbit or 12.5MB/s, or `none`".to_owned()
    })
}

fn parse_destination(text: &str) -> Result<(String, Option<u16>), String> {
    let has_port = |(host, _): &(&str, &str)| !host.contains(':') || host.ends_with(']');
    let (host, port) = text.rsplit_once(':').filter(has_port).map_or((text, None), |(host, port)| (host, Some(port)));
    let port = port.map(str::parse).transpose().map_err(|_| "the port must be a number from 1 to 65535".to_owned())?;
    Ok((host.replace(['[', ']'], ""), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_its_unit() {
        let rates = ["100Mbit", "100 mbit/s", "100Mbps", "12.5MB/s", "0.1Gbit", "100000kbit"];
        assert_eq!(rates.map(parse_rate), [const { Ok(100_000) }; 6]);
        for invalid in ["100", "100M", "100MB", "1,5Gbit", "-1Mbit", "0.1kbit", "9000Gbit", "Mbit", "", "1é"] {
            assert!(parse_rate(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_destination_can_be_an_ipv6_address() {
        let cases =
            [("db:22", "db", Some(22)), ("fd00::22", "fd00::22", None), ("db@[fd00::1]:22", "db@fd00::1", Some(22))];
        for (text, host, port) in cases {
            assert_eq!(parse_destination(text), Ok((host.to_owned(), port)));
        }
    }
}
