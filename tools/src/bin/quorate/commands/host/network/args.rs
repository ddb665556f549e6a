//! The arguments of `quorate host network` and `network role`.

use std::net::IpAddr;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use ipnet::IpNet;
use statemachine::network::{
    BondOptions, BondingMode, HostInterface, InterfaceKind, InterfaceOptions, NetworkRole, RouteMetric, StaticRoute,
};

use super::bond::try_set_bond_option;
use crate::args::parse_duration;

/// The value of `--interface`.
#[derive(Debug, Clone)]
pub(crate) struct InterfaceDefinition {
    pub name: String,
    pub interface: HostInterface,
    pub options: InterfaceOptions,
}

#[derive(Debug, Subcommand)]
pub(crate) enum HostNetworkCommand {
    /// Show a host's interfaces, their LLDP neighbors, the definitions that Quorate manages, and the last change
    #[command(after_help = "Example:\n  quorate host network show n2")]
    Show { host: String },
    /// Define or remove interfaces of a host in maintenance; it rolls back a change that does not work
    ///
    /// The command waits for the result, and exits with 1 if the host has rolled back. Without --interface and
    /// --remove, it applies the current definitions again.
    #[command(after_help = "A definition is a name, followed by options with commas:
  bond=NIC+NIC       a bond, with the options below
  bridge=PORT        a bridge on a NIC, bond or VLAN
  vlan=ID            a VLAN on parent=INTERFACE; a name like bond0.30 implies both
  address=IP/PREFIX  repeatable; `dhcp` and `autoconf` request IPv4 and IPv6 addresses
  gateway=IP         the default gateway
  metric=N           the metric of its default routes; the lowest is preferred
  onlink             its gateways may be outside its subnets, as with a /32 address
  route=SUBNET@IP    a route, with its gateway and an optional @METRIC; repeatable
  dns=IP             a name server for systemd-resolved; repeatable
  mtu=N              default: 1500, or what the interfaces on top need

Bond options have the kernel's names, and times are in milliseconds:
  mode=MODE          active-backup (default), 802.3ad, balance-rr, balance-xor, broadcast,
                     balance-tlb or balance-alb
  miimon=MS          the interval of the carrier check, by default 100; updelay=MS, downdelay=MS
  arp_interval=MS    ARP monitoring instead, with arp_ip_target=IP+IP;
                     arp_validate=none|active|backup|all
  primary=NIC        the preferred member; primary_reselect=always|better|failure
  lacp_rate=RATE     fast (default) or slow; min_links=N
  xmit_hash_policy=  layer2, layer2+3, layer3+4 (default for 802.3ad), encap2+3 or encap3+4

Examples:
  quorate host network set n2 --interface bond0,bond=eno1+eno2,address=192.0.2.12/24,gateway=192.0.2.1
  quorate host network set n2 --interface bond0.30,address=198.51.100.12/24,mtu=9000
  quorate host network set n2 --interface eno1,address=203.0.113.7/32,gateway=192.0.2.1,onlink
  quorate host network set n2 --remove bond0.30")]
    Set {
        host: String,
        /// The whole definition of an interface; repeatable. Other definitions stay
        #[arg(long, value_name = "NAME,OPTION,...", value_parser = parse_interface)]
        interface: Vec<InterfaceDefinition>,
        /// Remove the definition of an interface; repeatable
        #[arg(long, value_name = "NAME")]
        remove: Vec<String>,
        #[command(flatten)]
        trial: TrialArgs,
    },
    /// Give all interfaces back to their former network manager, with their former configuration
    #[command(after_help = "Example:\n  quorate host network release n2")]
    Release {
        host: String,
        #[command(flatten)]
        trial: TrialArgs,
    },
    /// Keep a change on a site without other hosts; run it in a new session on the host
    #[command(after_help = "Example:\n  quorate host network confirm n2")]
    Confirm { host: String },
    /// Roll a pending change back
    ///
    /// A host that does not respond rolls back at its timeout, and cannot be activated before it has reported that.
    /// Other hosts can change their networks in the meantime.
    #[command(after_help = "Example:\n  quorate host network cancel n2")]
    Cancel { host: String },
}

#[derive(Debug, Args)]
pub(crate) struct TrialArgs {
    /// Roll back unless the change works within this time, from 10s to 10m
    #[arg(long, value_name = "DURATION", default_value = "90s", value_parser = parse_duration)]
    pub timeout: Duration,
    /// Accept the loss of existing interfaces, addresses, routes, options and edits that the definitions lack
    #[arg(long)]
    pub discard: bool,
    /// Check only the addresses and the connection to the cluster, not links, gateways, storage and other subnets
    #[arg(long)]
    pub skip_checks: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NetworkRoleCommand {
    /// Assign a role to a subnet; each host uses the address that it has there
    #[command(after_help = "Example:\n  quorate network role set migration 198.51.100.0/24")]
    Set {
        #[arg(value_parser = role_parser())]
        role: NetworkRole,
        #[arg(value_parser = parse_cidr)]
        subnet: IpNet,
        /// Cluster name or ID [default: the first cluster]
        #[arg(long)]
        cluster: Option<String>,
    },
    /// List the roles, with the hosts that lack an address for them
    #[command(after_help = "Example:\n  quorate network role list")]
    List,
    /// Delete a role
    #[command(after_help = "Example:\n  quorate network role delete migration")]
    Delete {
        #[arg(value_parser = role_parser())]
        role: NetworkRole,
        /// Cluster name or ID [default: the first cluster]
        #[arg(long)]
        cluster: Option<String>,
    },
}

fn role_parser() -> impl TypedValueParser<Value = NetworkRole> {
    let find = |name: String| NetworkRole::ALL.into_iter().find(|role| role.as_str() == name).ok_or("unknown role");
    PossibleValuesParser::new(NetworkRole::ALL.map(NetworkRole::as_str)).try_map(find)
}

/// Accepts a netmask in place of the prefix length.
fn parse_cidr(text: &str) -> Result<IpNet, String> {
    let parsed = text.trim().split_once('/').and_then(|(address, length)| match length.parse::<IpAddr>() {
        Ok(mask) => IpNet::with_netmask(address.parse().ok()?, mask).ok(),
        Err(_) => IpNet::new(address.parse().ok()?, length.parse().ok()?).ok(),
    });
    parsed.ok_or_else(|| format!("{text:?} is not an address with a prefix length, such as 192.0.2.12/24"))
}

fn parse_ip(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| format!("{text:?} is not an IP address"))
}

fn parse_metric(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| format!("the metric {text:?} is not a number up to {}", u32::MAX))
}

fn parse_interface(text: &str) -> Result<InterfaceDefinition, String> {
    let mut parts = text.split(',').map(str::trim);
    let name = parts.next().map(|name| name.strip_prefix("name=").unwrap_or(name)).unwrap_or_default();
    if name.is_empty() || name.contains('=') {
        return Err("start with the name of the interface, as in bond0,bond=eno1+eno2".to_owned());
    }
    let (mut interface, mut options) = (HostInterface::default(), InterfaceOptions::default());
    let [mut bond, mut bridge, mut vlan, mut parent, mut mtu, mut metric] = [None; 6];
    for option in parts {
        let (key, value) = option.split_once('=').map_or((option, ""), |(key, value)| (key.trim(), value.trim()));
        let set_once =
            |slot: &mut Option<_>| slot.replace(value).map_or(Ok(()), |_| Err(format!("{key}= is given twice")));
        match (key, value) {
            ("dhcp", "") => interface.dhcp = true,
            ("autoconf", "") => interface.autoconf = true,
            ("onlink", "") => options.onlink = true,
            (_, "") => {
                return Err(format!(
                    "{option:?} is not an option with a value; join bond members and ARP targets with +"
                ));
            }
            ("address", _) => interface.addresses.push(parse_cidr(value)?),
            ("gateway", _) => interface.gateways.push(parse_ip(value)?),
            ("dns", _) => interface.dns.push(parse_ip(value)?),
            ("route", _) => {
                let (to, via) = value.split_once('@').ok_or("write a route as SUBNET@GATEWAY")?;
                let (via, metric) = via.split_once('@').map_or((via, None), |(via, metric)| (via, Some(metric)));
                let (to, via) = (parse_cidr(to)?, parse_ip(via)?);
                interface.routes.push(StaticRoute { to, via });
                let metric = metric.map(parse_metric).transpose()?;
                options.route_metrics.extend(metric.map(|metric| RouteMetric { to, via, metric }));
            }
            ("bond", _) => set_once(&mut bond)?,
            ("metric", _) => set_once(&mut metric)?,
            ("bridge", _) => set_once(&mut bridge)?,
            ("vlan", _) => set_once(&mut vlan)?,
            ("parent", _) => set_once(&mut parent)?,
            ("mtu", _) => set_once(&mut mtu)?,
            _ if try_set_bond_option(&mut options.bond, key, value)? => {}
            _ => return Err(format!("unknown option {option:?}; see `quorate host network set --help`")),
        }
    }
    let number =
        |key: &str, text: &str| text.parse::<u16>().map_err(|_| format!("{key}={text} is not a number up to 65535"));
    interface.mtu = mtu.map(|mtu| number("mtu", mtu)).transpose()?;
    options.metric = metric.map(parse_metric).transpose()?;
    let implied_vlan = name.rsplit_once('.').filter(|(_, id)| id.parse::<u16>().is_ok());
    interface.kind = match (bond, bridge, vlan.or(parent).is_some()) {
        (Some(members), None, false) => {
            let mode = options.bond.mode.unwrap_or(BondingMode::ActiveBackup).base_mode();
            // The interface stores a base mode itself. As an option too, it would make equal definitions differ.
            options.bond.mode.take_if(|it| *it == mode.into());
            InterfaceKind::Bond { mode, members: members.split('+').map(|member| member.trim().to_owned()).collect() }
        }
        (None, Some(ports), false) if ports.contains('+') => {
            return Err("a bridge has one port; bond the NICs first".to_owned());
        }
        (None, Some(port), false) => InterfaceKind::Bridge { port: port.to_owned() },
        (None, None, false) if implied_vlan.is_none() => InterfaceKind::Nic,
        (None, None, _) => {
            match (parent.or(implied_vlan.map(|(parent, _)| parent)), vlan.or(implied_vlan.map(|(_, id)| id))) {
                (Some(parent), Some(id)) => InterfaceKind::Vlan { parent: parent.to_owned(), id: number("vlan", id)? },
                _ => return Err("a VLAN needs both vlan= and parent=".to_owned()),
            }
        }
        _ => return Err("an interface is one of bond, bridge and VLAN; define each layer separately".to_owned()),
    };
    match options.bond.settings().first().filter(|_| bond.is_none()) {
        Some((option, _)) => Err(format!("{option}= needs bond=")),
        None => Ok(InterfaceDefinition { name: name.to_owned(), interface, options }),
    }
}

/// The text that [`parse_interface`] reads.
pub(crate) fn format_interface(name: &str, interface: &HostInterface, extras: &InterfaceOptions) -> String {
    let HostInterface { kind, mtu, addresses, dhcp, autoconf, gateways, routes, dns } = interface;
    let mut options = vec![name.to_owned()];
    options.extend(match kind {
        InterfaceKind::Nic => None,
        InterfaceKind::Bond { mode, members } => {
            let settings = BondOptions { mode: Some(extras.bond.mode(*mode)), ..extras.bond.clone() }.settings();
            let settings = settings.iter().map(|(option, value)| format!(",{option}={}", value.replace(',', "+")));
            Some(format!("bond={}{}", members.join("+"), settings.collect::<String>()))
        }
        InterfaceKind::Bridge { port } => Some(format!("bridge={port}")),
        InterfaceKind::Vlan { parent, id } => Some(format!("vlan={id},parent={parent}")),
    });
    options.extend(addresses.iter().map(|address| format!("address={address}")));
    options.extend(
        [(dhcp, "dhcp"), (autoconf, "autoconf")]
            .iter()
            .filter(|(is_set, _)| **is_set)
            .map(|(_, flag)| (*flag).to_owned()),
    );
    options.extend(gateways.iter().map(|gateway| format!("gateway={gateway}")));
    options.extend(extras.metric.map(|metric| format!("metric={metric}")));
    options.extend(extras.onlink.then(|| "onlink".to_owned()));
    options.extend(routes.iter().map(|route| {
        let metric = extras.route_metric(route).map(|metric| format!("@{metric}")).unwrap_or_default();
        format!("route={}@{}{metric}", route.to, route.via)
    }));
    options.extend(dns.iter().map(|server| format!("dns={server}")));
    options.extend(mtu.map(|mtu| format!("mtu={mtu}")));
    options.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<String, String> {
        parse_interface(text).map(|it| format_interface(&it.name, &it.interface, &it.options))
    }

    #[test]
    fn a_definition_is_shown_as_it_can_be_typed() {
        for (typed, shown) in [
            ("eno1, address = 192.0.2.1/255.255.255.0", "eno1,address=192.0.2.1/24"),
            ("name=bond0,mode=lacp,bond=a+b,mtu=9000", "bond0,bond=a+b,mode=802.3ad,mtu=9000"),
            (
                "x,bond=a,mode=2,xmit-hash-policy=layer2+3,updelay=200",
                "x,bond=a,mode=balance-xor,updelay=200,xmit_hash_policy=layer2+3",
            ),
            (
                "x,bond=a,arp_ip_target=10.0.0.1,arp_ip_target=10.0.0.2,arp_interval=500,primary=a",
                "x,bond=a,mode=active-backup,primary=a,arp_interval=500,arp_ip_target=10.0.0.1+10.0.0.2",
            ),
            ("a,onlink,route=10.0.0.0/8@10.0.0.1@7,metric=5", "a,metric=5,onlink,route=10.0.0.0/8@10.0.0.1@7"),
            ("bond0.30,dhcp", "bond0.30,vlan=30,parent=bond0,dhcp"),
            ("br0.5,bridge=a,autoconf", "br0.5,bridge=a,autoconf"),
            ("a,dns=::1,route=fd00::/8@fe80::1,gateway=10.0.0.1", "a,gateway=10.0.0.1,route=fd00::/8@fe80::1,dns=::1"),
        ] {
            assert_eq!([read(typed).unwrap(), read(shown).unwrap()], [shown, shown]);
        }
    }

    #[test]
    fn the_two_base_bond_modes_need_no_options() {
        for typed in ["x,bond=a,mode=active-backup", "x,bond=a,mode=4"] {
            assert_eq!(parse_interface(typed).unwrap().options, InterfaceOptions::default());
        }
    }

    #[test]
    fn a_mistake_in_a_definition_is_named() {
        for (typed, expected) in [
            ("bond=a+b", "start with the name"),
            ("bond0,bond=a,b", "join bond members and ARP targets with +"),
            ("a,address=192.0.2.1", "prefix length"),
            ("a,mtu=1500,mtu=9000", "mtu= is given twice"),
            ("a,mode=802.3ad", "mode= needs bond="),
            ("a,bond=b,mode=7", "use one of balance-rr, active-backup"),
            ("a,primary=b", "primary= needs bond="),
            ("a,bond=b,miimon=1,miimon=2", "miimon= is given twice"),
            ("a,bond=b,miimon=100ms", "omit any unit"),
            ("a,bond=b,arp_ip_target=::1", "not an IPv4 address"),
            ("a,route=10.0.0.0/8@10.0.0.1@", "is not a number"),
            ("a,bond=b,vlan=3", "one of bond, bridge and VLAN"),
            ("a,vlan=3", "both vlan= and parent="),
            ("a,dhcp=off", "unknown option"),
        ] {
            assert!(read(typed).unwrap_err().contains(expected), "{typed}: {:?}", read(typed));
        }
    }
}
