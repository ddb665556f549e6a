//! The tasks that maintain this host's networks. They are separate, so that a hanging name server or a missing quorum
//! cannot delay the forwarding entries of a migration. The error of a single network does not fail a pass: it is
//! recorded in the log and has its own alarm.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use overlay::Reachability;
use statemachine::BootId;
use statemachine::command::{Command, TrafficCommand};
use statemachine::network::Infrastructure;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::networks::{SharedOverlay, blocking};
use crate::background::{self, NO_PERIOD, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::lease::record::ConfirmedGrant;

const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// Every so many repairs also compare the devices and forwarding entries.
const REPAIRS_PER_FULL_REPAIR: u64 = 12;
const FLOATING_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const ADDRESS_INTERVAL: Duration = Duration::from_secs(1);
const COUNT_INTERVAL: Duration = Duration::from_secs(10);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(60);
const PARALLEL_LOOKUPS_MAX: usize = 16;
const REPORT_RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) fn all(
    shared: &Arc<SharedOverlay>,
    cluster: Arc<dyn Cluster>,
    grant: watch::Receiver<Option<ConfirmedGrant>>,
    boot: BootId,
) -> Vec<Task> {
    let shared_for_grant = shared.clone();
    vec![
        // The first update removes what an earlier process has left.
        Task::new("networks", NO_PERIOD, (shared.clone(), true), |(shared, had_networks)| {
            apply_state(shared, had_networks).boxed()
        })
        .on_change(shared.fold.clone())
        .on_change_of(grant, move |_| shared_for_grant.has_caught_up()),
        Task::new(
            "network-repair",
            REPAIR_INTERVAL,
            (shared.clone(), cluster.clone(), 0_u64),
            |(shared, cluster, round)| {
                *round += 1;
                repair(shared, &**cluster, *round).boxed()
            },
        )
        .delay_first_pass(),
        Task::new("floating-addresses", FLOATING_INTERVAL, shared.clone(), |shared| hold_floating(shared).boxed())
            .on_change_of(shared.fold.clone(), |fold| fold.state.floating_attachments.is_empty())
            .without_time_scale(),
        Task::new(
            "network-probes",
            PROBE_INTERVAL,
            (shared.clone(), None::<Reachability>),
            |(shared, reachability)| probe(shared, reachability).boxed(),
        )
        .delay_first_pass()
        .without_time_scale(),
        Task::new("network-drops", COUNT_INTERVAL, shared.clone(), |shared| count_drops(shared).boxed())
            .delay_first_pass(),
        Task::new("network-servers", REPAIR_INTERVAL, (shared.clone(), ResolvedAt::new()), |(shared, resolved_at)| {
            resolve_servers(shared, resolved_at).boxed()
        })
        .on_change_of(shared.fold.clone(), |fold| {
            (Infrastructure::servers_digest(&fold.state), fold.state.networks.len())
        })
        // The host has caught up, and is about to start guests.
        .on_change_of(shared.status.subscribe(), Option::is_some),
        Task::new("network-report", NO_PERIOD, (shared.clone(), cluster.clone(), boot), |(shared, cluster, boot)| {
            report(shared, &**cluster, *boot).boxed()
        })
        .on_change(shared.status.subscribe())
        .on_change(shared.fold.clone())
        .backoff(REPORT_RETRY_DELAY, REPAIR_INTERVAL),
        Task::new("host-addresses", ADDRESS_INTERVAL, cluster.clone(), |cluster| report_addresses(&**cluster).boxed())
            .without_time_scale(),
        super::paths::task(shared.clone(), cluster.clone()),
        super::flows::task(shared.clone(), cluster),
    ]
}

async fn apply_state(shared: &Arc<SharedOverlay>, had_networks: &mut bool) -> PassResult {
    if !shared.has_caught_up() {
        return Ok(Pass::Skipped);
    }
    let has_networks = shared.fold.borrow().state.has_networks();
    if std::mem::replace(had_networks, has_networks) || has_networks {
        return Ok(shared.run(|_| Pass::Done).await.unwrap_or(Pass::Skipped));
    }
    Ok(Pass::Done)
}

async fn repair(shared: &Arc<SharedOverlay>, cluster: &dyn Cluster, round: u64) -> PassResult {
    let repair = move |overlay: &mut overlay::Overlay| {
        if round.is_multiple_of(REPAIRS_PER_FULL_REPAIR) {
            overlay.request_full_repair();
        }
        overlay.repair();
        overlay.take_firewall_restored()
    };
    let Some(is_restored) = shared.run(repair).await else { return Ok(Pass::Skipped) };
    if !is_restored {
        return Ok(Pass::Done);
    }
    // Without a quorum the event is lost, and the journal has the warning.
    let command = Command::ReportFirewallRestored { host: shared.host };
    let reported = tokio::time::timeout(REPAIR_INTERVAL, background::report(cluster, "a firewall repair", command));
    reported.await.map_err(|error| format!("cannot record a firewall repair: {error}"))?
}

async fn hold_floating(shared: &Arc<SharedOverlay>) -> PassResult {
    if shared.fold.borrow().state.floating_attachments.is_empty() {
        return Ok(Pass::RunAgainAfter(REPAIR_INTERVAL));
    }
    Ok(shared.run(|overlay| overlay.renew_floating_claims()).await.map_or(Pass::Skipped, |_| Pass::Done))
}

async fn probe(shared: &Arc<SharedOverlay>, reachability: &mut Option<Reachability>) -> PassResult {
    let Some(round) = shared.run(|overlay| overlay.probe_round()).await else { return Ok(Pass::Skipped) };
    let reported = || shared.status.borrow().as_ref().map(Reachability::from_report).unwrap_or_default();
    let reachability = reachability.get_or_insert_with(reported);
    let result = match round {
        None => Ok(BTreeMap::new()),
        Some(mut round) => {
            reachability.sample(&mut round);
            blocking(move || round.run(PROBE_TIMEOUT)).await
        }
    };
    let result = result.map_err(|error| format!("cannot probe the overlay: {error}"))?;
    shared.status.send_if_modified(|status| {
        let Some(status) = status else { return false };
        reachability.record(&result);
        let previous_status = status.clone();
        (status.unreachable_encrypted, status.unreachable_plain) =
            (reachability.unreachable(true), reachability.unreachable(false));
        *status != previous_status
    });
    Ok(Pass::Done)
}

/// Reads the drop counters in the background, because that starts programs, and a scrape must not wait for them.
async fn count_drops(shared: &Arc<SharedOverlay>) -> PassResult {
    let Some(count) = shared.run(|overlay| overlay.count_drops()).await else { return Ok(Pass::Skipped) };
    let counts = blocking(count).await;
    let counts = counts.map_err(|error| format!("cannot read the drop counters of security groups: {error}"))?;
    *shared.drops.lock().unwrap_or_else(PoisonError::into_inner) = counts.into_iter().collect();
    Ok(Pass::Done)
}

/// By server name.
type ResolvedAt = BTreeMap<String, Instant>;

/// Resolves the names of the servers that guests may not reach. After a failure, the last known addresses stay denied.
async fn resolve_servers(shared: &Arc<SharedOverlay>, resolved_at: &mut ResolvedAt) -> PassResult {
    let all_names = shared.run(|overlay| (overlay.server_names(), overlay.dedicated_server_names())).await;
    let Some((mut names, dedicated)) = all_names else { return Ok(Pass::Skipped) };
    resolved_at.retain(|name, at| names.contains(name) && at.elapsed() < RESOLVE_INTERVAL);
    names.retain(|name| !resolved_at.contains_key(name));
    let mut lookups = futures::stream::iter(names).map(resolve).buffer_unordered(PARALLEL_LOOKUPS_MAX);
    let mut outcome = Ok(Pass::Done);
    while let Some((name, result)) = lookups.next().await {
        match result {
            Ok(addresses) => {
                resolved_at.insert(name.clone(), Instant::now());
                shared.run(move |overlay| overlay.set_server_addresses(name, addresses)).await;
            }
            Err(error) if dedicated.contains(&name) => {
                outcome = Err(format!("cannot resolve {name}, which guests must not reach: {error}"));
            }
            // A host behind a proxy resolves no public name, and the users of these services report their own errors.
            Err(error) => tracing::debug!("cannot resolve {name}: {error}"),
        }
    }
    outcome
}

async fn resolve(name: String) -> (String, io::Result<BTreeSet<IpAddr>>) {
    let addresses = tokio::net::lookup_host((name.clone(), 0)).await;
    (name, addresses.map(|addresses| addresses.map(|address| address.ip()).collect()))
}

/// Other hosts deny their guests these addresses. The inventory is too slow for that, and omits some interfaces.
async fn report_addresses(cluster: &dyn Cluster) -> PassResult {
    let (host, fold) = (cluster.host(), cluster.fold());
    let state = &fold.state;
    let is_needed = !state.networks.is_empty() && state.hosts.get(&host).is_some_and(|host| !host.is_witness());
    if !is_needed {
        return Ok(Pass::RunAgainAfter(REPAIR_INTERVAL));
    }
    let mut host_ips = blocking(overlay::host_addresses).await.map_err(|error| error.to_string())?;
    // It is denied in any case, and moves between hosts.
    host_ips.retain(|ip| state.api_address().is_none_or(|api| api.address.ip() != *ip));
    let addresses: BTreeSet<_> = host_ips.iter().copied().take(Infrastructure::MAX_HOST_ADDRESSES).collect();
    if state.host_addresses.get(&host) != Some(&addresses) {
        let command = TrafficCommand::ReportAddresses { host, addresses }.into();
        background::report(cluster, "the addresses of this host", command).await?;
    }
    match host_ips.len() {
        ..=Infrastructure::MAX_HOST_ADDRESSES => Ok(Pass::Done),
        count => Err(format!(
            "this host has {count} IPv4 addresses, and the guests of other hosts are denied only {}; remove some",
            Infrastructure::MAX_HOST_ADDRESSES
        )),
    }
}

/// Reports the status if it differs from that in the log.
async fn report(shared: &SharedOverlay, cluster: &dyn Cluster, boot: BootId) -> PassResult {
    let (host, fold, local_status) = (shared.host, cluster.fold(), shared.status.borrow().clone());
    let Some(local_status) = local_status else { return Ok(Pass::Skipped) };
    let (state, reported) = (&fold.state, fold.state.host_overlays.get(&host).map(|local_status| &local_status.status));
    let is_participant = state.hosts.get(&host).is_some_and(|host| !host.is_witness()) && state.has_networks();
    if reported.map_or(!is_participant, |reported| *reported == local_status) {
        return Ok(Pass::Done);
    }
    let command = Command::ReportOverlay { host, boot, status: Box::new(local_status) };
    background::report(cluster, "the status of the overlay", command).await?;
    // Limits the log entries of a flapping status. A gap between all passes would also delay the first report.
    sleep(REPORT_RETRY_DELAY).await;
    Ok(Pass::RunAgainAfter(Duration::ZERO))
}
