//! `quorate vm nic`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use clap::Args;
use hostd_api::network::{NicAddressesBody, NicNetworkBody};
use hostd_api::routes;
use ipnet::Ipv4Net;

use crate::args::parse_rate_kbps;
use crate::commands::network::args::parse_range;
use crate::commands::{Context, security_group};
use crate::common::lookup;
use crate::exit::Failure;
use crate::output;

#[derive(Debug, Args)]
pub(crate) struct NicArgs {
    pub vm: String,
    /// ID of the NIC
    pub nic: String,
    /// All security groups of the NIC, or `none` to pass all traffic
    #[arg(long, value_name = "GROUP,...", value_parser = parse_groups)]
    pub groups: Option<BTreeSet<String>>,
    /// Limit of the traffic to the guest, such as 100Mbit or 12.5MB/s, or `none`
    #[arg(long, value_name = "RATE", value_parser = parse_rate_kbps)]
    pub rate_in: Option<u32>,
    /// Limit of the traffic from the guest
    #[arg(long, value_name = "RATE", value_parser = parse_rate_kbps)]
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

pub(crate) async fn change(context: &Context, args: NicArgs) -> Result<(), Failure> {
    let (vm, nic) = (&args.vm, &args.nic);
    if args.network.is_none() && args.addresses.is_none() {
        return security_group::change_nic(context, args).await;
    }
    let old_addresses = further_addresses(context, vm).await.remove(nic).unwrap_or_default();
    let (response, outcome) = match &args.network {
        Some(network) => {
            // Within a network, an omitted option keeps its value.
            let nics = context.client.call(routes::vms_show(vm)).await?.item.spec.nics.clone();
            let current = nics.iter().find(|it| it.id == *nic && it.network == *network);
            let profile = args.profile.clone().or_else(|| Some(current?.profile.clone()).filter(|it| !it.is_empty()));
            let body = NicNetworkBody { network: network.clone(), profile, ip: args.ip.or_else(|| current?.ip) };
            (
                context.client.call(routes::vms_nics_network_set_network(vm, nic, &body)).await?,
                format!("is on network {network}"),
            )
        }
        None => {
            let body = NicAddressesBody { addresses: args.addresses.iter().flat_map(|it| it.0.clone()).collect() };
            (context.client.call(routes::vms_nics_addresses_set_addresses(vm, nic, &body)).await?, "updated".to_owned())
        }
    };
    let new_addresses = further_addresses(context, vm).await.remove(nic).unwrap_or_default();
    for range in old_addresses.iter().filter(|range| !new_addresses.iter().any(|new| new.contains(*range))) {
        output::warn(&format!("{range} is no longer among the further addresses of NIC {nic} of VM {vm}"));
    }
    super::warn_of_boot_problems(context, vm, response.seq).await;
    output::print_result(context.format, &response, &format!("NIC {nic} of VM {vm} {outcome} (seq {})", response.seq))
}

/// By NIC ID. Empty for JSON and YAML output.
pub(crate) async fn further_addresses(context: &Context, vm: &str) -> BTreeMap<String, Vec<Ipv4Net>> {
    let read = async { context.client.call(routes::vms_further_addresses_list(vm)).await.ok() };
    let views = lookup::for_table(context, read).await.into_iter().flat_map(|list| list.items);
    views.map(|view| (view.nic, view.addresses)).collect()
}
