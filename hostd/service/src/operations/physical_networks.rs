//! The operations that only physical networks have, MAC pools, and the links of NICs.

use std::collections::BTreeMap;

use hostd_api::network::{
    HostCheck, MacPoolBody, MacPoolView, NetworkCheck, NetworkDetails, NetworkPatch, ProfileBody, host_name,
};
use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{Command, PhysicalSettings, ProfileSettings};
use statemachine::network::PhysicalNetwork;
use statemachine::reasons;
use statemachine::state::Liveness;
use statemachine::{Fold, HostId, Rejection, State};

use super::{Reader, Writer};
use hostd_agent::network::probe_hosts;

const HOST_IS_DOWN: &str = reasons::CHECK_SKIPPED_HOST_DOWN;

pub(super) async fn settings(writer: &Writer, patch: NetworkPatch) -> Result<PhysicalSettings, Problem> {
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

/// Without a body, it deletes the profile.
pub async fn set_profile(
    writer: &Writer,
    network: String,
    name: String,
    body: Option<ProfileBody>,
) -> Result<WriteResponse, Problem> {
    let settings = body.map(|ProfileBody { filter, trunk }| ProfileSettings { filter, trunk });
    writer.write(Command::NicProfileSet { network, name, settings }).await
}

/// A request that fails halfway leaves some NICs on the bridge, where they still work, and can be repeated.
pub async fn adopt(writer: &Writer, network: String, bridge: String) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let member = &writer.host.member;
    let command = |mtu| Command::BridgeAdopt { bridge: bridge.clone(), network: network.clone(), mtu };
    // A mistake in the request is the more useful error, and the kernel accepts only valid names.
    member.rehearse(writer.actor(), command(PhysicalNetwork::DEFAULT_MTU)).await?;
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

pub async fn check(writer: &Writer, name: &str) -> Result<NetworkCheck, Problem> {
    writer.require_site_admin()?;
    let fold = writer.host.member.read_linearizable().await?;
    let state = &fold.state;
    let hosts = state.hosts.iter().filter(|(_, host)| !host.is_witness());
    let (up, down): (Vec<_>, Vec<_>) = hosts.partition(|(_, host)| host.liveness == Liveness::Alive);
    let up: Vec<HostId> = up.into_iter().map(|(id, _)| *id).collect();
    let mut results = match state.physical_networks.get(name) {
        Some(network) => probe(writer, &fold, name, network, up).await,
        None => reported(state, name, &up)?,
    };
    results.extend(down.into_iter().map(|(id, _)| (*id, (0, Some(HOST_IS_DOWN.to_owned())))));
    let hosts =
        results.into_iter().map(|(id, (peers, problem))| HostCheck { host_name: host_name(state, id), peers, problem });
    Ok(NetworkCheck { network: name.to_owned(), hosts: hosts.collect() })
}

/// For each host, the number of hosts that it reaches, and its problem.
type Results = BTreeMap<HostId, (usize, Option<String>)>;

async fn probe(writer: &Writer, fold: &Fold, name: &str, network: &PhysicalNetwork, hosts: Vec<HostId>) -> Results {
    let (mut reports, mut results) = (BTreeMap::new(), Results::new());
    for (host, report) in probe_hosts(writer.host.member.node(), name, fold.head.seq, hosts).await {
        match report {
            Ok(report) => drop(reports.insert(host, report)),
            Err(why) => drop(results.insert(host, (0, Some(why)))),
        }
    }
    results.extend(overlay::diagnose(network, &reports, &|host| host_name(&fold.state, host)));
    results
}

/// Hosts probe an overlay all the time, so its check is their last report.
fn reported(state: &State, name: &str, hosts: &[HostId]) -> Result<Results, Rejection> {
    let network = NetworkDetails::of(state, name)?.network;
    let encrypted = network.overlay().is_some_and(|overlay| overlay.encrypted);
    let works = |host: &HostId| state.host_overlays.get(host).is_some_and(|it| !it.status.errors.contains_key(name));
    let working = hosts.iter().filter(|host| works(host)).count();
    let result = |host: &HostId| {
        let own_name = host_name(state, *host);
        let problem = network.problems.iter().find(|it| it.host_name == own_name).map(|it| it.message.clone());
        let peers =
            if works(host) { working.saturating_sub(1 + state.unreachable_peers(*host, encrypted).len()) } else { 0 };
        (*host, (peers, problem))
    };
    Ok(hosts.iter().map(result).collect())
}

pub async fn set_link(writer: &Writer, vm: &str, nic: String, is_up: bool) -> Result<WriteResponse, Problem> {
    let vm = writer.vm(vm).await?;
    writer.write(Command::VmLink { vm, nic, is_up }).await
}

pub async fn mac_pools(reader: &Reader, query: &ReadQuery) -> Result<List<MacPoolView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    Ok(List { applied_seq: fold.head.seq, items: MacPoolView::all(&fold.state) })
}

pub async fn set_mac_pool(writer: &Writer, cluster: &str, body: MacPoolBody) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let cluster = writer.named(|state| find::cluster(state, cluster)).await?;
    writer.write(Command::MacPoolSet { cluster, ranges: body.ranges }).await
}
