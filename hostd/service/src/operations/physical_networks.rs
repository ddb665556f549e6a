//! The operations that only physical networks have, MAC pools, and the links of NICs.

use hostd_api::network::{MacPoolBody, MacPoolView, NetworkPatch, ProfileBody};
use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{
    Command, OverlayOptionsChange, PhysicalSettings, ProfileOptionsChange, ProfileSettings, TrafficCommand,
};
use statemachine::network::PhysicalNetwork;
use statemachine::{Rejection, State};

use super::{Reader, Writer};

pub(super) async fn settings(writer: &Writer, patch: NetworkPatch) -> Result<PhysicalSettings, Problem> {
    if patch.options() != OverlayOptionsChange::default() {
        let why = "a physical network has no router and no outbound settings, because its LAN routes its traffic; omit \
                   these settings";
        return Err(Rejection::Invalid { field: "network".to_owned(), why: why.to_owned() }.into());
    }
    if patch.has_overlay_settings() {
        let why = "a network with a VLAN or an uplink is physical, and has no subnet, NAT, IPv6, encryption or allowed \
                   destinations; its guests get their addresses from the LAN";
        return Err(Rejection::Invalid { field: "network".to_owned(), why: why.to_owned() }.into());
    }
    let NetworkPatch { uplink, vlan, mtu, required, .. } = patch;
    let mut host_uplinks = Vec::new();
    for (host, uplink) in patch.host_uplinks {
        host_uplinks.push((writer.host(&host).await?, uplink));
    }
    Ok(PhysicalSettings { uplink, host_uplinks, vlan, mtu, required })
}

pub async fn remove_profile(writer: &Writer, network: String, name: String) -> Result<WriteResponse, Problem> {
    writer.write(Command::NicProfileSet { network, name, settings: None }).await
}

pub async fn set_profile(
    writer: &Writer,
    network: String,
    name: String,
    body: ProfileBody,
) -> Result<WriteResponse, Problem> {
    let ProfileBody { filter, trunk, address_filter, isolated } = body;
    let settings = ProfileSettings { filter, trunk };
    let options = ProfileOptionsChange { address_filter, isolated };
    writer.write(TrafficCommand::ProfileSet { network, name, settings, options }.into()).await
}

/// A request that fails halfway leaves some NICs on the bridge, where they still work, and can be repeated.
pub async fn adopt(writer: &Writer, network: String, bridge: String) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let member = &writer.host.member;
    let command = |mtu| Command::BridgeAdopt { bridge: bridge.clone(), network: network.clone(), mtu };
    // A mistake in the request is the more useful error, and the kernel accepts only valid names.
    member.dry_run_command(writer.actor(), command(PhysicalNetwork::DEFAULT_MTU)).await?;
    let name = bridge.clone();
    let mtu = tokio::task::spawn_blocking(move || overlay::bridge_mtu(&name)).await;
    let mtu = mtu.map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    let command = command(mtu.map_err(|why| Rejection::Invalid { field: "bridge".to_owned(), why: why.to_string() })?);
    let mut response = writer.write(command.clone()).await?;
    let is_in_use = |state: &State| state.vms.values().flat_map(|vm| &vm.spec.nics).any(|nic| nic.bridge == bridge);
    while !writer.dry_run && is_in_use(&member.read_linearizable().await?.state) {
        response = writer.propose(None, command.clone()).await?.into();
    }
    Ok(response)
}

pub async fn set_link(writer: &Writer, vm: &str, nic: String, is_up: bool) -> Result<WriteResponse, Problem> {
    let vm = writer.resolve_vm(vm).await?;
    writer.write(Command::VmLink { vm, nic, is_up }).await
}

pub async fn mac_pools(reader: &Reader, query: &ReadQuery) -> Result<List<MacPoolView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    Ok(List { applied_seq: fold.head.seq, items: MacPoolView::all(&fold.state) })
}

pub async fn set_mac_pool(writer: &Writer, cluster: &str, body: MacPoolBody) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let cluster = writer.resolve(|state| find::cluster(state, cluster)).await?;
    writer.write(Command::MacPoolSet { cluster, ranges: body.ranges }).await
}
