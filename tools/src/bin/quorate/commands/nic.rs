//! `quorate vm nic`.

use std::collections::BTreeMap;

use hostd_api::network::{FurtherAddressesView, NicAddressesBody, NicNetworkBody};
use hostd_api::read::List;
use hostd_api::write::WriteResponse;
use ipnet::Ipv4Net;

use super::{Context, lookup, security_group};
use crate::args::NicArgs;
use crate::exit::Failure;
use crate::output;

pub(crate) async fn change(context: &Context, args: NicArgs) -> Result<(), Failure> {
    let (vm, nic) = (&args.vm, &args.nic);
    let path = |part| ["v1", "vms", vm, "nics", nic, part];
    if args.network.is_none() && args.addresses.is_none() {
        return security_group::change_nic(context, args).await;
    }
    let before = further_addresses(context, vm).await.remove(nic).unwrap_or_default();
    let (response, outcome): (WriteResponse, _) = match &args.network {
        Some(network) => {
            // Within a network, an omitted option keeps its value.
            let nics = context.client.vm(vm, None).await?.item.spec.nics.clone();
            let current = nics.iter().find(|it| it.id == *nic && it.network == *network);
            let profile = args.profile.clone().or_else(|| Some(current?.profile.clone()).filter(|it| !it.is_empty()));
            let body = NicNetworkBody { network: network.clone(), profile, ip: args.ip.or_else(|| current?.ip) };
            (context.client.put(&path("network"), &body).await?, format!("is on network {network}"))
        }
        None => {
            let body = NicAddressesBody { addresses: args.addresses.iter().flat_map(|it| it.0.clone()).collect() };
            (context.client.put(&path("addresses"), &body).await?, "updated".to_owned())
        }
    };
    let after = further_addresses(context, vm).await.remove(nic).unwrap_or_default();
    for range in before.iter().filter(|range| !after.iter().any(|new| new.contains(*range))) {
        output::warn(&format!("{range} is no longer among the further addresses of NIC {nic} of VM {vm}"));
    }
    super::vm::warn_of_boot(context, vm, response.seq).await;
    output::done(context.format, &response, &format!("NIC {nic} of VM {vm} {outcome} (seq {})", response.seq))
}

/// By NIC ID. Empty for JSON and YAML output.
pub(super) async fn further_addresses(context: &Context, vm: &str) -> BTreeMap<String, Vec<Ipv4Net>> {
    let path = ["v1", "vms", vm, "further-addresses"];
    let read = async { context.client.get::<List<FurtherAddressesView>>(&path, &()).await.ok() };
    let views = lookup::for_table(context, read).await.into_iter().flat_map(|list| list.items);
    views.map(|view| (view.nic, view.addresses)).collect()
}
