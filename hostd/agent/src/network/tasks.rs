//! The loops that maintain this host's networks. They are separate, so that a hanging name server or a missing quorum
//! cannot delay the forwarding entries of a migration. None of them returns.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use overlay::Reachability;
use statemachine::BootId;
use statemachine::command::{Actor, Command, Request};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::networks::{Shared, blocking};
use crate::cluster::Cluster;
use crate::lease::record::ConfirmedGrant;

const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// Every so many repairs also compare the devices and forwarding entries.
const REPAIRS_PER_FULL_REPAIR: u64 = 12;
const FLOATING_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const COUNT_INTERVAL: Duration = Duration::from_secs(10);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(60);
const REPORT_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Waits for a change. A closed channel never changes again.
pub(super) async fn changed<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        std::future::pending().await
    }
}

pub(super) async fn apply_state(shared: &Arc<Shared>, mut grant: watch::Receiver<Option<ConfirmedGrant>>) {
    let mut fold = shared.fold.clone();
    while !shared.has_caught_up() {
        tokio::select! {
            () = changed(&mut grant) => {}
            () = changed(&mut fold) => {}
        }
    }
    // The first update removes what an earlier process has left.
    let mut had_networks = true;
    loop {
        let has_networks = fold.borrow_and_update().state.has_networks();
        if std::mem::replace(&mut had_networks, has_networks) || has_networks {
            shared.run(|_| ()).await;
        }
        changed(&mut fold).await;
    }
}

pub(super) async fn repair(shared: &Arc<Shared>, cluster: &dyn Cluster) {
    for round in 1_u64.. {
        sleep(REPAIR_INTERVAL).await;
        let repair = move |overlay: &mut overlay::Overlay| {
            if round.is_multiple_of(REPAIRS_PER_FULL_REPAIR) {
                overlay.request_full_repair();
            }
            overlay.repair();
            overlay.take_restored()
        };
        if shared.run(repair).await == Some(true) {
            // Without a quorum the event is lost, and the journal has the warning.
            let _ = tokio::time::timeout(
                REPAIR_INTERVAL,
                propose(cluster, Command::ReportFirewallRestored { host: shared.host }),
            )
            .await;
        }
    }
}

pub(super) async fn hold_floating_addresses(shared: &Arc<Shared>) {
    let mut fold = shared.fold.clone();
    loop {
        while fold.borrow_and_update().state.floating_attachments.is_empty() {
            changed(&mut fold).await;
        }
        shared.run(|overlay| overlay.hold_floating_addresses()).await;
        sleep(FLOATING_INTERVAL).await;
    }
}

pub(super) async fn probe(shared: &Arc<Shared>) {
    let mut reachability = None;
    loop {
        sleep(PROBE_INTERVAL).await;
        let result = match shared.run(|overlay| overlay.probe_round()).await {
            None => continue,
            Some(None) => Ok(BTreeMap::new()),
            Some(Some(round)) => blocking(move || round.run(PROBE_TIMEOUT)).await,
        };
        let Ok(result) = result.inspect_err(|error| tracing::warn!("cannot probe the overlay: {error}")) else {
            continue;
        };
        shared.status.send_if_modified(|status| {
            let Some(status) = status else { return false };
            let reachability = reachability.get_or_insert_with(|| Reachability::from_report(status));
            reachability.record(&result);
            let before = status.clone();
            (status.unreachable_encrypted, status.unreachable_plain) =
                (reachability.unreachable(true), reachability.unreachable(false));
            *status != before
        });
    }
}

/// Reads the drop counters in the background, because that starts programs, and a scrape must not wait for them.
pub(super) async fn count_drops(shared: &Arc<Shared>) {
    loop {
        sleep(COUNT_INTERVAL).await;
        let Some(count) = shared.run(|overlay| overlay.count_drops()).await else { continue };
        match blocking(count).await {
            Ok(counts) => *shared.drops.lock().unwrap_or_else(PoisonError::into_inner) = counts.into_iter().collect(),
            Err(error) => tracing::debug!("cannot read the drop counters of security groups: {error}"),
        }
    }
}

/// Resolves the names of storage servers and fence devices, which guests may not reach.
pub(super) async fn resolve_servers(shared: &Arc<Shared>) {
    let mut resolved_at: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        let names = shared.run(|overlay| overlay.server_names()).await.unwrap_or_default();
        resolved_at.retain(|name, at| names.contains(name) && at.elapsed() < RESOLVE_INTERVAL);
        for name in names {
            if resolved_at.contains_key(&name) {
                continue;
            }
            // After a failure the last known addresses stay denied.
            let Ok(found) = tokio::net::lookup_host((name.clone(), 0)).await else { continue };
            resolved_at.insert(name.clone(), Instant::now());
            let addresses: BTreeSet<_> =
                found.filter_map(|address| if let IpAddr::V4(ip) = address.ip() { Some(ip) } else { None }).collect();
            shared.run(move |overlay| overlay.set_server_addresses(name, addresses)).await;
        }
        sleep(REPAIR_INTERVAL).await;
    }
}

/// Reports the status whenever it differs from that in the log.
pub(super) async fn report(shared: &Arc<Shared>, cluster: &dyn Cluster, boot: BootId) {
    let (host, mut fold, mut status) = (shared.host, shared.fold.clone(), shared.status.subscribe());
    loop {
        let (applied, own) = (fold.borrow_and_update().clone(), status.borrow_and_update().clone());
        let (state, reported) = (&applied.state, applied.state.host_overlays.get(&host).map(|own| &own.status));
        let takes_part = state.hosts.get(&host).is_some_and(|host| !host.is_witness()) && state.has_networks();
        if let Some(own) = own.filter(|own| (takes_part || reported.is_some()) && reported != Some(own)) {
            propose(cluster, Command::ReportOverlay { host, boot, status: Box::new(own) }).await;
            sleep(REPORT_RETRY_DELAY).await;
            continue;
        }
        drop(applied);
        tokio::select! {
            () = changed(&mut status) => {}
            () = changed(&mut fold) => {}
        }
    }
}

async fn propose(cluster: &dyn Cluster, command: Command) {
    let host = cluster.host();
    if let Err(error) =
        cluster.propose(Request { actor: Actor::Host(host), origin: host, idempotency: None, command }).await
    {
        tracing::debug!("cannot report the status of the overlay: {error}");
    }
}
