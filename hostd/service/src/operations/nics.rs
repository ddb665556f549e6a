//! The further addresses of a NIC, and its move to another network.

use hostd_api::Problem;
use hostd_api::network::{FurtherAddressesView, NicAddressesBody, NicNetworkBody};
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteResponse;
use statemachine::command::{NicDestination, TrafficCommand};

use super::{Reader, Writer};

pub async fn further_addresses(
    reader: &Reader,
    vm: &str,
    query: &ReadQuery,
) -> Result<List<FurtherAddressesView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let (id, _) = reader.caller.authorized_vm(&fold.state, vm)?;
    Ok(List { applied_seq: fold.head.seq, items: FurtherAddressesView::matching(&fold.state, |vm, _| vm == id) })
}

pub async fn set_addresses(
    writer: &Writer,
    vm: &str,
    nic: String,
    body: NicAddressesBody,
) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(vm).await?;
    writer.write(TrafficCommand::NicAddressesSet { vm, nic, ranges: body.addresses }.into()).await
}

pub async fn set_network(
    writer: &Writer,
    vm: &str,
    nic: String,
    body: NicNetworkBody,
) -> Result<WriteResponse, Problem> {
    let (vm, NicNetworkBody { network, profile, ip }) = (writer.resolve_vm(vm).await?, body);
    writer.write(TrafficCommand::NicMove { vm, nic, to: NicDestination { network, profile, ip } }.into()).await
}
