//! `/metrics` at this moment: gauges are read from the host, counters have been raised where things happen.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use consensus::node::{NodeMetrics, NodeStatus, Role};
use hostd_api::sample::Sample;
use prometheus::{IntCounter, IntGaugeVec};
use statemachine::view::{host_status, vm_status};
use statemachine::{HostId, State};

use crate::agent::plan::Phase;
use crate::host::Host;
use crate::metrics::Metrics;
use crate::{alarms, watchdog};

/// The text of `/metrics`.
pub fn text(host: &Host) -> Result<String, prometheus::Error> {
    let (member, node) = (&host.member, host.member.node());
    let metrics = &member.metrics;
    let (fold, raft) = (member.fold(), node.metrics());
    metrics.set_raft(&raft, &node.status());
    metrics.set_peers(&raft);
    metrics.events_applied_seq.set(fold.head.seq.0 as i64);
    metrics.events_oldest_seq.set(node.events().oldest().0 as i64);
    metrics.set_hosts(member.own(), &fold.state);
    metrics.set_services(host);
    metrics.alarms.set(alarms::of(host).len() as i64);
    if let Some(sample) = host.samples.borrow().as_deref() {
        metrics.set_usage(sample);
    }
    metrics.text()
}

impl Metrics {
    fn set_raft(&self, raft: &NodeMetrics, status: &NodeStatus) {
        self.raft_is_leader.set(i64::from(raft.is_leader));
        self.raft_has_leader.set(i64::from(raft.has_leader));
        self.raft_is_learner.set(i64::from(status.role == Role::Learner));
        self.raft_term.set(raft.term as i64);
        self.raft_last_log_index.set(raft.last_log_index as i64);
        self.raft_committed_index.set(raft.committed_index as i64);
        self.raft_applied_index.set(raft.applied_index as i64);
        self.raft_snapshot_index.set(raft.snapshot_index as i64);
        self.raft_queued_commands.set(raft.queued_commands as i64);
        self.raft_voters.set(status.voters.len() as i64);
        self.raft_learners.set(status.learners.len() as i64);
        self.raft_hand_overs.set(raft.guard.hand_overs as i64);
        self.disk_wal_syncs.set(raft.disk.wal_syncs as i64);
        self.disk_wal_sync_seconds.set(raft.disk.wal_sync_ns as f64 / 1e9);
        self.disk_wal_written_bytes.set(raft.disk.wal_bytes as i64);
        self.disk_wal_size_bytes.set(raft.disk.wal_disk_bytes as i64);
    }

    fn set_peers(&self, raft: &NodeMetrics) {
        self.peer_round_trip_seconds.reset();
        self.peer_lag_entries.reset();
        for peer in &raft.members {
            let label = peer.host.to_string();
            if let Some(round_trip_ms) = peer.round_trip_ms {
                self.peer_round_trip_seconds.with_label_values(&[label.as_str()]).set(round_trip_ms / 1e3);
            }
            if let Some(lag) = peer.lag_entries {
                self.peer_lag_entries.with_label_values(&[label.as_str()]).set(lag as i64);
            }
        }
    }

    /// What agent, lease, grants and duties counted for themselves.
    fn set_services(&self, host: &Host) {
        let (grants, lease, duties) = (host.grants.counters(), host.lease.counters(), host.duties.counters());
        count(&self.lease_granted, &grants.granted);
        count(&self.lease_grants_refused, &grants.refused);
        count(&self.lease_rounds, &grants.rounds);
        count(&self.lease_rounds_failed, &grants.rounds_failed);
        count(&self.lease_heartbeats, &lease.sent);
        count(&self.lease_confirmed, &lease.granted);
        count(&self.lease_heartbeats_refused, &lease.refused);
        count(&self.lease_heartbeats_failed, &lease.failed);
        count(&self.fence_suspected, &grants.suspected);
        count(&self.fence_unreachable, &grants.lost);
        count(&self.fence_recovered, &grants.recovered);
        count(&self.fence_fenced, &grants.fenced);
        count(&self.duties_issued, &duties.issued);
        count(&self.duties_accepted, &duties.accepted);
        count(&self.membership_steps, &duties.membership_steps);
        self.fence_watchdog_armed.set(i64::from(watchdog::timeout_ms(&host.watchdog.borrow()).is_some()));
        if let Some(remaining_ms) = host.lease.status().remaining_ms {
            self.lease_remaining_seconds.set(remaining_ms as f64 / 1e3);
        }
        set_all(&self.host_guests, host.agent.running().iter().map(|guest| phase_name(&guest.phase).to_owned()));
        self.set_storage(host, &host.member.fold().state);
    }

    fn set_storage(&self, host: &Host, state: &State) {
        self.storage_probe_seconds.reset();
        self.storage_bytes.reset();
        self.storage_stale_writes.reset();
        for (id, domain) in state.domains.iter() {
            let (name, Some(latency)) = (domain.name.as_str(), host.storage.latency(*id)) else { continue };
            self.storage_probe_seconds.with_label_values(&[name]).set(latency.as_secs_f64());
            self.storage_stale_writes.with_label_values(&[name]).set(state.facts_of_domain(*id).stale_writes as i64);
            for (kind, bytes) in
                state.domain_space(*id).into_iter().flat_map(|it| [("total", it.total_bytes), ("free", it.free_bytes)])
            {
                self.storage_bytes.with_label_values(&[name, kind]).set(bytes as i64);
            }
        }
    }

    fn set_usage(&self, sample: &Sample) {
        let cpu = sample.host.cpu;
        let modes = [
            ("user", cpu.user_ms),
            ("system", cpu.system_ms),
            ("idle", cpu.idle_ms),
            ("iowait", cpu.iowait_ms),
            ("steal", cpu.steal_ms),
        ];
        for (mode, ms) in modes {
            let counter = self.host_cpu_seconds.with_label_values(&[mode]);
            counter.inc_by((ms as f64 / 1e3 - counter.get()).max(0.0));
        }
        self.host_memory_bytes.with_label_values(&["total"]).set(sample.host.memory_total_bytes as i64);
        self.host_memory_bytes.with_label_values(&["available"]).set(sample.host.memory_available_bytes as i64);
        self.host_storage_bytes.reset();
        for (directory, storage) in &sample.storage {
            let kinds = [("total", storage.total_bytes), ("available", storage.available_bytes)];
            for (kind, bytes) in kinds {
                self.host_storage_bytes.with_label_values(&[directory.as_str(), kind]).set(bytes as i64);
            }
        }
    }

    fn set_hosts(&self, own: HostId, state: &State) {
        for gauge in [&self.hosts, &self.host_count] {
            set_all(gauge, state.hosts.values().map(|host| host_status(host).to_string()));
        }
        for gauge in [&self.host_vms, &self.host_vm_count] {
            let guests = state.permits_on(own);
            set_all(gauge, guests.map(|(id, vm, _)| vm_status(state, id, vm).to_string()));
        }
        self.host_info.reset();
        let Some(host) = state.hosts.get(&own) else { return };
        let label = own.to_string();
        self.host_info.with_label_values(&[label.as_str(), &host.name, &host.facts.version]).set(1);
        let capacity = host.facts.capacity;
        self.host_memory_mib.with_label_values(&["capacity"]).set(capacity.memory_mib as i64);
        self.host_memory_mib.with_label_values(&["used"]).set(host.usage.memory_mib as i64);
        self.host_vcpus.with_label_values(&["threads"]).set(i64::from(capacity.cpu_threads));
        self.host_vcpus.with_label_values(&["used"]).set(i64::from(host.usage.vcpus));
    }
}

/// Counts labels. Those that nobody has any more disappear, rather than stay at their last number.
fn set_all(gauge: &IntGaugeVec, labels: impl Iterator<Item = String>) {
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
        Phase::Gone(_) => "gone",
    }
}

/// Brings a counter to a total that is kept elsewhere and only rises.
fn count(counter: &IntCounter, total: &AtomicU64) {
    counter.inc_by(total.load(Ordering::Relaxed).saturating_sub(counter.get()));
}
