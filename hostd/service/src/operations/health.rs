//! The health summary of the site. All clients of a host share one result, so that their number adds no work.

use std::time::Duration;

use futures::{StreamExt, stream};
use hostd_api::Problem;
use hostd_api::health::{DomainFreeSpace, HaCounts, HostHealth, SiteHealth};
use statemachine::storage::DomainPhase;
use statemachine::{HostId, State, scheduler, view};
use tokio::time::{Instant, timeout_at};

use super::{Reader, samples};
use crate::member::Member;
use crate::work_limit::WorkLimit;
use crate::{alarm_times, alarms, backup_report, protection};

const CACHE_BASE_MS: usize = 2_000;
const CACHE_MS_PER_HOST: usize = 40;
const VMS_PER_CACHE_MS: usize = 2;

/// For all hosts together.
const HOSTS_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_CONCURRENT_HOSTS: usize = 32;
static SUMMARIES: WorkLimit = WorkLimit::new("health summaries", 2, Duration::from_secs(20));

pub async fn site_health(reader: &Reader) -> Result<SiteHealth, Problem> {
    let mut cached = reader.host.cached_health.lock().await;
    if let Some((_, health)) = cached.as_ref().filter(|(expiry, _)| Instant::now() < *expiry) {
        return Ok(health.clone());
    }
    let member = reader.host.member.clone();
    let mut health = SUMMARIES.run_blocking(move || summarize_state(&member)).await?;
    add_host_health(reader, &mut health).await;
    *cached = Some((Instant::now() + cache_lifetime(&reader.host.member.current_fold().state), health.clone()));
    Ok(health)
}

pub async fn local_host_health(reader: &Reader) -> HostHealth {
    let load = samples::local_load(reader).await;
    HostHealth { alarms: alarms::active_alarms(&reader.host), load }
}

/// Grows with the cost of a summary: from 2 s to 32 s for 500 hosts and 20,000 VMs.
fn cache_lifetime(state: &State) -> Duration {
    Duration::from_millis(
        (CACHE_BASE_MS + CACHE_MS_PER_HOST * state.hosts.len() + state.vms.len() / VMS_PER_CACHE_MS) as u64,
    )
}

async fn add_host_health(reader: &Reader, health: &mut SiteHealth) {
    let fold = reader.host.member.current_fold();
    // A witness serves no API requests. Other hosts raise the alarms for its loss and its failing tasks.
    let hosts: Vec<HostId> = fold.state.hosts.iter().filter(|(_, it)| !it.is_witness()).map(|(id, _)| *id).collect();
    let deadline = Instant::now() + HOSTS_TIMEOUT;
    let requests = stream::iter(hosts)
        .map(|host| async move { (host, timeout_at(deadline, query_host_health(reader, host)).await) });
    let (mut responses, mut alarms) = (requests.buffer_unordered(MAX_CONCURRENT_HOSTS), Vec::new());
    while let Some((host, response)) = responses.next().await {
        if let Ok(Some(host_health)) = response {
            alarms.extend(host_health.alarms);
            health.loads.extend(host_health.load);
        } else {
            health.unchecked_hosts.push(host);
        }
    }
    health.alarms = alarm_times::merge(alarms);
    health.loads.sort_by_key(|load| load.host);
    health.unchecked_hosts.sort();
}

async fn query_host_health(reader: &Reader, host: HostId) -> Option<HostHealth> {
    let (fold, member) = (reader.host.member.current_fold(), &reader.host.member);
    if host == member.local_host_id() {
        return Some(local_host_health(reader).await);
    }
    if !view::is_up(&fold.state, host) {
        return None;
    }
    member.peers().get_json(&fold, host, "/v1/health/local").await.ok()
}

fn summarize_state(member: &Member) -> SiteHealth {
    let (fold, at) = (member.current_fold(), member.now_ms());
    let state = &fold.state;
    let active = state.domains.iter().filter(|(_, domain)| domain.phase == DomainPhase::Active);
    let domains = active.map(|(id, domain)| {
        let space = state.domain_space(*id);
        DomainFreeSpace {
            name: domain.name.clone(),
            shared: domain.location.local_host().is_none(),
            total_bytes: space.map(|space| space.total_bytes),
            free_bytes: space.map(|space| space.free_bytes),
        }
    });
    SiteHealth {
        at,
        domains: domains.collect(),
        backups: backup_report::counts(state, at),
        ha: ha_counts(member, state),
        networks: state.networks.len() as u64,
        ..SiteHealth::default()
    }
}

fn ha_counts(member: &Member, state: &State) -> HaCounts {
    let voters = member.raft_view().voters;
    let protection = protection::current_protection(member, state, &voters);
    let shortages = state.clusters.iter().filter_map(|(id, _)| scheduler::failover_shortage(state, *id));
    let mut counts =
        HaCounts { without_capacity: shortages.map(|it| u64::from(it.total_unplaced)).sum(), ..HaCounts::default() };
    for vm in state.vms.values().filter(|vm| vm.spec.highly_available) {
        let Some(permit) = vm.permit else { continue };
        counts.vms += 1;
        counts.protected += u64::from(view::is_up(state, permit.host) && protection.gaps(vm).is_empty());
    }
    counts
}
