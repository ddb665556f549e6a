//! `network check`: all hosts probe one network at the same time.

use std::collections::{BTreeMap, BTreeSet};

use hostd_agent::network::{check_paths, probe_hosts};
use hostd_api::Problem;
use hostd_api::network::{HostCheck, NetworkCheck, NetworkDetails, PathCheck, host_name};
use statemachine::network::{NetworkPath, PathResult, PathStatus, PhysicalNetwork};
use statemachine::state::Liveness;
use statemachine::{Fold, HostId, Rejection, State, reasons};

use super::Writer;

pub async fn check(writer: &Writer, name: &str) -> Result<NetworkCheck, Problem> {
    writer.require_site_admin()?;
    let fold = writer.current_fold().await?;
    let state = &fold.state;
    let hosts = state.hosts.iter().filter(|(_, host)| !host.is_witness());
    let (alive_hosts, down_hosts): (Vec<_>, Vec<_>) = hosts.partition(|(_, host)| host.liveness == Liveness::Alive);
    let alive_hosts: Vec<HostId> = alive_hosts.into_iter().map(|(id, _)| *id).collect();
    // No switch carries the frames of a layer 2 overlay, so it is checked like any other overlay.
    let physical = state.physical_networks.get(name).filter(|network| !network.is_layer2_overlay());
    let mut results = match physical {
        Some(network) => probe(writer, &fold, name, network, alive_hosts).await,
        None => results_from_state(state, name, &alive_hosts)?,
    };
    // A fault of the switch would fail the probes of all other hosts too. An overlay's reports can be outdated.
    let hosts = results.iter().filter(|(_, (_, problem))| problem.is_none() || physical.is_none());
    let hosts = hosts.map(|(host, _)| *host).collect();
    let mut measurements = BTreeMap::new();
    for (host, result) in check_paths(writer.host.member.node(), name, fold.head.seq, hosts).await {
        match result {
            Ok(path_results) => drop(measurements.insert(host_name(state, host), (host, path_results))),
            Err(cause) => drop(results.insert(host, (0, Some(cause)))),
        }
    }
    let encrypted = state.tunnel_encryption(name);
    results.extend(measurements.iter().map(|(name_of_host, (host, _))| {
        (*host, reachable_peers_and_problem(state, &measurements, name_of_host, encrypted))
    }));
    let named_results = measurements
        .into_iter()
        .flat_map(|(name, (_, path_results))| path_results.into_iter().map(move |it| (name.clone(), it)));
    let paths = named_results.map(|(host_name, result)| PathCheck { host_name, result }).collect();
    results.extend(down_hosts.into_iter().map(|(id, _)| (*id, (0, Some(reasons::CHECK_SKIPPED_HOST_DOWN.to_owned())))));
    let hosts =
        results.into_iter().map(|(id, (peers, problem))| HostCheck { host_name: host_name(state, id), peers, problem });
    Ok(NetworkCheck { network: name.to_owned(), hosts: hosts.collect(), paths })
}

/// By host name.
type Measurements = BTreeMap<String, (HostId, Vec<PathResult>)>;

/// A host that is cut off fails the probes of its peers too, and only that host has the problem. `encrypted` is that of
/// an overlay, whose tunnel probes cover the peers that this check has not sampled.
fn reachable_peers_and_problem(
    state: &State,
    measurements: &Measurements,
    subject_host: &str,
    encrypted: Option<bool>,
) -> (usize, Option<String>) {
    let guest_paths = |host: &str| {
        measurements
            .get(host)
            .into_iter()
            .flat_map(|(_, path_results)| path_results)
            .filter(|it| it.path == NetworkPath::Guests)
    };
    let has_failed = |result: &&PathResult| result.status == PathStatus::Failed;
    let is_isolated = |host: &str| guest_paths(host).all(|result| has_failed(&result));
    let is_subject_fault = |result: &&PathResult| match result.path {
        NetworkPath::Guests => is_isolated(subject_host) || !is_isolated(&result.target),
        path => path != NetworkPath::Forward,
    };
    let (id, results) = &measurements[subject_host];
    let mut failures: Vec<&PathResult> = results.iter().filter(has_failed).filter(is_subject_fault).collect();
    // The bridge is the cause of the other failures.
    failures.sort_by_key(|failure| failure.path != NetworkPath::Lan);
    let is_subject_port = |result: &&PathResult| result.forwarded_port().is_some_and(|(_, host)| host == subject_host);
    failures.extend(
        measurements.values().flat_map(|(_, path_results)| path_results).filter(has_failed).filter(is_subject_port),
    );

    let sampled: BTreeSet<&str> = guest_paths(subject_host).map(|result| result.target.as_str()).collect();
    let reported_unreachable = encrypted.into_iter().flat_map(|encrypted| state.unreachable_peers(*id, encrypted));
    let reported_unreachable = reported_unreachable.map(|peer| host_name(state, peer));
    let blocked: Vec<String> =
        reported_unreachable.filter(|peer| measurements.contains_key(peer) && !sampled.contains(&**peer)).collect();
    let probes_lost_message = |peer: &String| reasons::path_to_guests_failed(peer, &reasons::PROBES_LOST);
    let problem = failures
        .first()
        .map(|it| it.problem())
        .or_else(|| blocked.iter().find(|it| !is_isolated(it)).map(probes_lost_message));
    let unreached = guest_paths(subject_host).filter(has_failed).count() + blocked.len();
    (if is_isolated(subject_host) { 0 } else { measurements.len().saturating_sub(1 + unreached) }, problem)
}

/// For each host, the number of hosts that it reaches, and its problem.
type PeerCountsAndProblems = BTreeMap<HostId, (usize, Option<String>)>;

async fn probe(
    writer: &Writer,
    fold: &Fold,
    name: &str,
    network: &PhysicalNetwork,
    hosts: Vec<HostId>,
) -> PeerCountsAndProblems {
    let (mut reports, mut results) = (BTreeMap::new(), PeerCountsAndProblems::new());
    for (host, report) in probe_hosts(writer.host.member.node(), name, fold.head.seq, hosts).await {
        match report {
            Ok(report) => drop(reports.insert(host, report)),
            Err(cause) => drop(results.insert(host, (0, Some(cause)))),
        }
    }
    results.extend(overlay::diagnose(network, &reports, &|host| host_name(&fold.state, host)));
    results
}

/// The last reports of the tunnel probes.
fn results_from_state(state: &State, name: &str, hosts: &[HostId]) -> Result<PeerCountsAndProblems, Rejection> {
    let network = NetworkDetails::of(state, name)?.network;
    let encrypted = state.tunnel_encryption(name) == Some(true);
    let is_working =
        |host: &HostId| state.host_overlays.get(host).is_some_and(|it| !it.status.errors.contains_key(name));
    let working_count = hosts.iter().filter(|host| is_working(host)).count();
    let result = |host: &HostId| {
        let name_of_host = host_name(state, *host);
        let problem = network.problems.iter().find(|it| it.host_name == name_of_host).map(|it| it.message.clone());
        let peers = if is_working(host) {
            working_count.saturating_sub(1 + state.unreachable_peers(*host, encrypted).len())
        } else {
            0
        };
        (*host, (peers, problem))
    };
    Ok(hosts.iter().map(result).collect())
}
