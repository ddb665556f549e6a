//! Renders `/metrics`. Gauges are read from the host at scrape time; counters are incremented where the events occur.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use consensus::node::{NodeMetrics, NodeStatus, Role};
use hostd_api::sample::Sample;
use hostd_api::task::{TaskLog, TaskView};
use prometheus::{IntCounter, IntGaugeVec};
use statemachine::network::{ApiPhase, HostNetworking, NetworkRole};
use statemachine::view::{host_status_in, vm_status};
use statemachine::{HostId, State};

use crate::host::Host;
use crate::metrics::Metrics;
use crate::reconcile::plan::Phase;
use crate::task_filter::without_internal_jobs;
use crate::{alarms, backup_report, capability_report, memory_report, watchdog};

/// The text of `/metrics`.
pub fn render_metrics(host: &Host) -> Result<String, prometheus::Error> {
    let (member, node) = (&host.member, host.member.node());
    let metrics = &member.metrics;
    let (fold, raft) = (member.current_fold(), node.metrics());
    set_raft(metrics, &raft, &node.status());
    set_peers(metrics, &raft);
    metrics.events_applied_seq.set(fold.head.seq.0 as i64);
    metrics.events_oldest_seq.set(node.events().oldest().0 as i64);
    set_hosts(metrics, member.local_host_id(), &fold.state);
    set_services(metrics, host);
    set_background_tasks(metrics, host);
    set_networks(metrics, member.local_host_id(), &fold.state);
    set_dropped_packets(metrics, host, &fold.state);
    set_host_network(metrics, member.local_host_id(), &fold.state);
    set_inbound(metrics, member.local_host_id(), &fold.state);
    set_quotas(metrics, &fold.state);
    set_projects(metrics, &fold.state);
    set_tasks(metrics, &fold.state);
    crate::site_import::set_metrics(metrics, &fold.state);
    crate::backup::report::set_metrics(metrics, &fold.state, member.now_ms());
    backup_report::set_metrics(metrics, &fold.state, member.now_ms());
    memory_report::set_metrics(metrics, &fold.state, member.local_host_id(), &host.memory_status.borrow());
    capability_report::set_metrics(metrics, &fold.state, member.local_host_id());
    set_pinning(metrics, host, &fold.state);
    set_mapped_devices(metrics, host.member.local_host_id(), &fold.state);
    set_site_certificate(metrics, &fold.state);
    metrics.alarms.set(alarms::texts(host).len() as i64);
    if let Some(sample) = host.latest_sample.borrow().as_deref() {
        set_usage(metrics, sample);
    }
    metrics.render_text()
}

fn set_raft(metrics: &Metrics, raft: &NodeMetrics, status: &NodeStatus) {
    metrics.raft_is_leader.set(i64::from(raft.is_leader));
    metrics.raft_has_leader.set(i64::from(raft.has_leader));
    metrics.raft_is_learner.set(i64::from(status.role == Role::Learner));
    metrics.raft_term.set(raft.term as i64);
    metrics.raft_last_log_index.set(raft.last_log_index as i64);
    metrics.raft_committed_index.set(raft.committed_index as i64);
    metrics.raft_applied_index.set(raft.applied_index as i64);
    metrics.raft_snapshot_index.set(raft.snapshot_index as i64);
    metrics.raft_queued_commands.set(raft.queued_commands as i64);
    metrics.raft_voters.set(status.voters.len() as i64);
    metrics.raft_learners.set(status.learners.len() as i64);
    metrics.raft_hand_overs.set(raft.health.leader_transfers as i64);
    metrics.disk_wal_syncs.set(raft.disk.wal_syncs as i64);
    metrics.disk_wal_sync_seconds.set(raft.disk.wal_sync_ns as f64 / 1e9);
    metrics.disk_wal_written_bytes.set(raft.disk.wal_bytes as i64);
    metrics.disk_wal_size_bytes.set(raft.disk.wal_disk_bytes as i64);
}

/// Counts only the tasks in the state, so that a scrape never reads the log.
fn set_tasks(metrics: &Metrics, state: &State) {
    let mut counts: BTreeMap<[&str; 2], i64> = BTreeMap::new();
    for task in without_internal_jobs(TaskView::all(state, &TaskLog::default())) {
        *counts.entry([task.kind.name(), task.state.name()]).or_default() += 1;
    }
    metrics.tasks.reset();
    for (labels, count) in counts {
        metrics.tasks.with_label_values(&labels).set(count);
    }
}

fn set_peers(metrics: &Metrics, raft: &NodeMetrics) {
    metrics.peer_round_trip_seconds.reset();
    metrics.peer_lag_entries.reset();
    for peer in &raft.members {
        let label = peer.host.to_string();
        if let Some(round_trip_ms) = peer.round_trip_ms {
            metrics.peer_round_trip_seconds.with_label_values(&[label.as_str()]).set(round_trip_ms / 1e3);
        }
        if let Some(lag) = peer.lag_entries {
            metrics.peer_lag_entries.with_label_values(&[label.as_str()]).set(lag as i64);
        }
    }
}

/// Copies the counters that the agent, the lease, the grants and the leader tasks maintain.
fn set_services(metrics: &Metrics, host: &Host) {
    let (grants, lease, leader_tasks) = (host.grants.counters(), host.lease.counters(), host.leader_tasks.counters());
    sync_counter(&metrics.lease_granted, &grants.granted);
    sync_counter(&metrics.lease_grants_refused, &grants.rejected);
    sync_counter(&metrics.lease_rounds, &grants.rounds);
    sync_counter(&metrics.lease_rounds_failed, &grants.rounds_failed);
    sync_counter(&metrics.lease_heartbeats, &lease.sent);
    sync_counter(&metrics.lease_confirmed, &lease.granted);
    sync_counter(&metrics.lease_heartbeats_refused, &lease.rejected);
    sync_counter(&metrics.lease_heartbeats_failed, &lease.failed);
    sync_counter(&metrics.fence_suspected, &grants.suspected);
    sync_counter(&metrics.fence_unreachable, &grants.lost);
    sync_counter(&metrics.fence_recovered, &grants.recovered);
    sync_counter(&metrics.fence_fenced, &grants.fenced);
    sync_counter(&metrics.duties_issued, &leader_tasks.issued);
    sync_counter(&metrics.duties_accepted, &leader_tasks.accepted);
    sync_counter(&metrics.membership_steps, &leader_tasks.membership_steps);
    metrics.fence_watchdog_armed.set(i64::from(watchdog::timeout_ms(&host.watchdog.borrow()).is_some()));
    if let Some(remaining_ms) = host.lease.status().remaining_ms {
        metrics.lease_remaining_seconds.set(remaining_ms as f64 / 1e3);
    }
    set_counts_by_label(
        &metrics.host_guests,
        host.agent.running().iter().map(|guest| phase_name(&guest.phase).to_owned()),
    );
    set_storage(metrics, host, &host.member.current_fold().state);
}

fn set_background_tasks(metrics: &Metrics, host: &Host) {
    metrics.background_task_passes.reset();
    metrics.background_task_seconds.reset();
    metrics.background_task_running_seconds.reset();
    metrics.background_task_failing.reset();
    for task in host.member.tasks().statuses() {
        let name = task.name.as_str();
        for (result, total) in [("ok", task.successes), ("failed", task.failures)] {
            let passes = metrics.background_task_passes.with_label_values(&[name, result]);
            passes.inc_by(total.saturating_sub(passes.get()));
        }
        let seconds = metrics.background_task_seconds.with_label_values(&[name]);
        seconds.inc_by((task.busy_time.as_secs_f64() - seconds.get()).max(0.0));
        let running_s = task.running_since.map_or(0.0, |since| since.elapsed().as_secs_f64());
        metrics.background_task_running_seconds.with_label_values(&[name]).set(running_s);
        if task.successes + task.failures > 0 {
            metrics.background_task_failing.with_label_values(&[name]).set(i64::from(task.persistent_error.is_some()));
        }
    }
}

fn set_storage(metrics: &Metrics, host: &Host, state: &State) {
    crate::image_refresh::set_metrics(metrics, state);
    metrics.storage_probe_seconds.reset();
    metrics.storage_bytes.reset();
    metrics.storage_paths.reset();
    metrics.storage_stale_writes.reset();
    metrics.storage_registered.reset();
    metrics.storage_encrypted_disks.reset();
    for (id, domain) in state.domains.iter() {
        let (name, Some(latency)) = (domain.name.as_str(), host.storage.latency(*id)) else { continue };
        metrics.storage_probe_seconds.with_label_values(&[name]).set(latency.as_secs_f64());
        if state.domain_keys.contains(id) || state.encrypting_domains.contains(id) {
            let encryption = hostd_api::storage::DomainEncryption::of(state, *id);
            for (status, disks) in [
                ("encrypted", encryption.encrypted),
                ("partial", encryption.partial),
                ("unencrypted", encryption.unencrypted),
            ] {
                metrics.storage_encrypted_disks.with_label_values(&[name, status]).set(disks.len() as i64);
            }
        }
        if state.domain_reservations.contains(id) {
            let is_registered = state.is_registered(*id, host.member.local_host_id()) && state.is_reserved(*id);
            metrics.storage_registered.with_label_values(&[name]).set(i64::from(is_registered));
        }
        metrics.storage_stale_writes.with_label_values(&[name]).set(state.facts_of_domain(*id).stale_writes as i64);
        for (kind, bytes) in
            state.domain_space(*id).into_iter().flat_map(|it| [("total", it.total_bytes), ("free", it.free_bytes)])
        {
            metrics.storage_bytes.with_label_values(&[name, kind]).set(bytes as i64);
        }
        for (kind, paths) in
            host.storage.paths(*id).into_iter().flat_map(|it| [("active", it.active), ("expected", it.expected)])
        {
            metrics.storage_paths.with_label_values(&[name, kind]).set(paths as i64);
        }
    }
}

fn set_dropped_packets(metrics: &Metrics, host: &Host, state: &State) {
    metrics.network_filtered_packets.reset();
    let drops = host.networks.drop_counts();
    for (id, vm, _) in state.permits_on(host.member.local_host_id()).take_while(|_| !drops.is_empty()) {
        for nic in vm.granted_spec.iter().flat_map(|spec| &spec.nics) {
            let counts = drops.get(&nic.effective_mac(id)).into_iter();
            for (direction, packets) in counts.flat_map(|count| [("in", count.inbound), ("out", count.outbound)]) {
                let counter = metrics.network_filtered_packets.with_label_values(&[
                    &*id.to_string(),
                    &vm.name,
                    &nic.id,
                    direction,
                ]);
                counter.inc_by(packets.saturating_sub(counter.get()));
            }
        }
    }
}

fn set_host_network(metrics: &Metrics, local_host: HostId, state: &State) {
    metrics.network_role_missing.reset();
    for role in NetworkRole::ALL.into_iter().filter(|role| state.role_subnet(local_host, *role).is_some()) {
        metrics
            .network_role_missing
            .with_label_values(&[role.as_str()])
            .set(state.missing_role_subnet(local_host, role).is_some().into());
    }
    let Some(HostNetworking { status, pending, last }) = state.host_networks.get(&local_host) else { return };
    for (name, is_set) in [
        ("pending", pending.is_some()),
        ("failed", last.as_ref().is_some_and(|last| last.failure.is_some())),
        ("restored", status.is_restored),
        ("edited", !status.edited_files.is_empty()),
    ] {
        metrics.network_host_change.with_label_values(&[name]).set(is_set.into());
    }
}

fn set_inbound(metrics: &Metrics, local_host: HostId, state: &State) {
    let error_count = state.host_overlays.get(&local_host).map_or(0, |overlay| overlay.status.inbound_errors.len());
    let (forwards, floating) = (state.port_forwards.len(), state.floating_ips.len());
    for (kind, count) in [("port_forward", forwards), ("floating_ip", floating), ("failed", error_count)] {
        metrics.network_inbound.with_label_values(&[kind]).set(count as i64);
    }
    metrics.network_api_address.reset();
    if let Some(api) = state.api_address() {
        let is_holder = api.holder == Some(local_host) && api.phase == ApiPhase::Active;
        metrics.network_api_address.with_label_values(&[api.address.to_string()]).set(is_holder.into());
    }
}

fn set_site_certificate(metrics: &Metrics, state: &State) {
    metrics.site_certificate_expiry.reset();
    if let Some(certificate) = state.site_certificate() {
        let name = certificate.names.first().map_or("", String::as_str);
        metrics.site_certificate_expiry.with_label_values(&[name]).set((certificate.not_after_ms / 1000) as i64);
    }
}

fn set_pinning(metrics: &Metrics, host: &Host, state: &State) {
    let local_host = host.member.local_host_id();
    metrics.host_dedicated_cpus.set(state.dedicated_cpus_on(local_host).len() as i64);
    metrics.host_misplaced_vcpus.set(host.misplaced_vcpus.borrow().len() as i64);
    metrics.host_numa_memory_bytes.reset();
    for node in hostd_api::numa::NumaNodeView::of_host(state, local_host) {
        let id = node.id.to_string();
        for memory in node.memory {
            for (kind, mib) in [("total", memory.total_mib), ("booked", memory.booked_mib)] {
                let labels = [id.as_str(), memory.pages.as_str(), kind];
                metrics.host_numa_memory_bytes.with_label_values(&labels).set((mib << 20) as i64);
            }
        }
    }
}

fn set_mapped_devices(metrics: &Metrics, local_host: HostId, state: &State) {
    metrics.host_mapped_devices.reset();
    for (name, mapping) in state.device_mappings.iter() {
        let entries = mapping.devices.iter().filter(|entry| entry.host == local_host);
        let views = entries.map(|entry| hostd_api::host_device::MappedDeviceView::of(state, entry));
        let Some((total, free)) = views.map(|it| (it.total, it.free)).reduce(|a, b| (a.0 + b.0, a.1 + b.1)) else {
            continue;
        };
        for (kind, count) in [("total", total), ("free", free)] {
            metrics.host_mapped_devices.with_label_values(&[name.as_str(), kind]).set(count as i64);
        }
    }
}

fn set_quotas(metrics: &Metrics, state: &State) {
    metrics.cluster_quota.reset();
    for view in hostd_api::inventory::QuotaView::of(state, state.quotas.iter().map(|(cluster, _)| *cluster)) {
        for (resource, limit, used) in [
            ("vcpus", view.limits.vcpus, view.usage.vcpus),
            ("memory_mib", view.limits.memory_mib, view.usage.memory_mib),
            ("storage_bytes", view.limits.storage_bytes, view.usage.storage_bytes),
        ] {
            for (kind, value) in limit.into_iter().flat_map(|limit| [("limit", limit), ("used", used)]) {
                metrics
                    .cluster_quota
                    .with_label_values(&[view.cluster_name.as_str(), resource, kind])
                    .set(value as f64);
            }
        }
    }
}

fn set_projects(metrics: &Metrics, state: &State) {
    metrics.project_quota.reset();
    for (id, usage) in statemachine::quota::project_usage(state, state.projects.iter().map(|(id, _)| *id)) {
        let (name, limits) = (state.project_name(id).unwrap_or_default(), state.project_quota(id));
        for (resource, limit, used) in [
            ("vcpus", limits.vcpus, usage.vcpus),
            ("memory_mib", limits.memory_mib, usage.memory_mib),
            ("storage_bytes", limits.storage_bytes, usage.storage_bytes),
        ] {
            for (kind, value) in limit.map(|limit| ("limit", limit)).into_iter().chain([("used", used)]) {
                metrics.project_quota.with_label_values(&[name, resource, kind]).set(value as f64);
            }
        }
    }
}

fn set_networks(metrics: &Metrics, local_host: HostId, state: &State) {
    metrics.network_addresses.reset();
    metrics.network_failed.reset();
    metrics.network_unreachable_hosts.reset();
    metrics.network_failed_paths.reset();
    for (_, network, failure) in state.failed_paths().filter(|(host, ..)| *host == local_host) {
        metrics.network_failed_paths.with_label_values(&[network, failure.path.as_str()]).inc();
    }
    let status = state.host_overlays.get(&local_host).map(|overlay| &overlay.status);
    let has_failed =
        |name: &str| status.is_some_and(|it| it.errors.contains_key(name) || it.networks_without_link.contains(name));
    for (name, _) in state.physical_networks.iter() {
        metrics.network_failed.with_label_values(&[name]).set(has_failed(name).into());
    }
    for (name, network) in state.networks.iter() {
        let (name, used) = (name.as_str(), state.addresses_in(network).count() as i64);
        metrics.network_addresses.with_label_values(&[name, "used"]).set(used);
        metrics.network_addresses.with_label_values(&[name, "total"]).set(network.pool_size().into());
        metrics.network_failed.with_label_values(&[name]).set(has_failed(name).into());
    }
    for encrypted in [true, false] {
        let unreachable = state.unreachable_peers(local_host, encrypted).len();
        for (name, _) in state.tunneled_networks(encrypted) {
            metrics.network_unreachable_hosts.with_label_values(&[name]).set(unreachable as i64);
        }
    }
}

fn set_usage(metrics: &Metrics, sample: &Sample) {
    let cpu = sample.host.cpu;
    let modes = [
        ("user", cpu.user_ms),
        ("system", cpu.system_ms),
        ("idle", cpu.idle_ms),
        ("iowait", cpu.iowait_ms),
        ("steal", cpu.steal_ms),
    ];
    for (mode, ms) in modes {
        let counter = metrics.host_cpu_seconds.with_label_values(&[mode]);
        counter.inc_by((ms as f64 / 1e3 - counter.get()).max(0.0));
    }
    metrics.host_memory_bytes.with_label_values(&["total"]).set(sample.host.memory_total_bytes as i64);
    metrics.host_memory_bytes.with_label_values(&["available"]).set(sample.host.memory_available_bytes as i64);
    metrics.host_storage_bytes.reset();
    for (directory, storage) in &sample.storage {
        let kinds = [("total", storage.total_bytes), ("available", storage.available_bytes)];
        for (kind, bytes) in kinds {
            metrics.host_storage_bytes.with_label_values(&[directory.as_str(), kind]).set(bytes as i64);
        }
    }
}

fn set_hosts(metrics: &Metrics, local_host: HostId, state: &State) {
    metrics.fence_lease_wait_seconds.set(statemachine::fencing::profile::lease_wait(state, local_host).as_secs_f64());
    metrics.fence_watchdog_suspended.set(i64::from(state.suspended_watchdogs.contains(&local_host)));
    set_counts_by_label(
        &metrics.hosts,
        state.hosts.iter().map(|(id, host)| host_status_in(state, *id, host).to_string()),
    );
    metrics.host_power_saving.reset();
    for (id, entry) in state.power_saving_hosts.iter() {
        let Some(host) = state.hosts.get(id) else { continue };
        metrics.host_power_saving.with_label_values(&[host.name.as_str(), entry.phase.as_str()]).set(1);
    }
    set_counts_by_label(
        &metrics.host_vms,
        state.permits_on(local_host).map(|(id, vm, _)| vm_status(state, id, vm).to_string()),
    );
    metrics.host_info.reset();
    let Some(host) = state.hosts.get(&local_host) else { return };
    let label = local_host.to_string();
    metrics.host_info.with_label_values(&[label.as_str(), &host.name, &host.facts.version]).set(1);
    let capacity = host.facts.capacity;
    metrics.host_memory_mib.with_label_values(&["capacity"]).set(capacity.memory_mib as i64);
    metrics.host_memory_mib.with_label_values(&["used"]).set(host.usage.memory_mib as i64);
    metrics.host_vcpus.with_label_values(&["threads"]).set(i64::from(capacity.cpu_threads));
    metrics.host_vcpus.with_label_values(&["used"]).set(i64::from(host.usage.vcpus));
}

/// Sets the gauge to the count of each label. Labels that no longer occur are removed rather than left at their last
/// value.
fn set_counts_by_label(gauge: &IntGaugeVec, labels: impl Iterator<Item = String>) {
    let mut counts: BTreeMap<String, i64> = BTreeMap::new();
    for label in labels {
        *counts.entry(label).or_default() += 1;
    }
    gauge.reset();
    for (label, count) in counts {
        gauge.with_label_values(&[label.as_str()]).set(count);
    }
}

fn phase_name(phase: &Phase) -> &'static str {
    match phase {
        Phase::Launching => "launching",
        Phase::Incoming { .. } => "incoming",
        Phase::Alive { quiesced: true, .. } => "quiesced",
        Phase::Alive { .. } => "alive",
        Phase::Exited(_) => "gone",
    }
}

/// Raises a counter to a monotonic total that is maintained elsewhere.
fn sync_counter(counter: &IntCounter, total: &AtomicU64) {
    counter.inc_by(total.load(Ordering::Relaxed).saturating_sub(counter.get()));
}
