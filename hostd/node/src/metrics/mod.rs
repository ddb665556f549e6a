//! The series of `/metrics`: counters that hostd's components increment, and gauges that are read at each scrape.
//!
//! Each node has one [`Metrics`] with a separate registry, shared by all components. Metric names are API, guarded by
//! `golden.txt` in this directory. Per-VM series are in [`vms`], because their number grows with the guests. Start at
//! [`Metrics::new`].

pub mod vms;

use std::time::Duration;

use prometheus::core::Collector;
use prometheus::{CounterVec, Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

/// Media type of the text form.
pub const MEDIA_TYPE: &str = prometheus::TEXT_FORMAT;

macro_rules! metrics {
    ($($(#[$doc:meta])* $field:ident : $type:ident $([$($label:literal),+])? = $name:literal, $help:literal;)*) => {
        /// Every series of a node.
        pub struct Metrics {
            registry: Registry,
            $($(#[$doc])* pub $field: $type,)*
        }

        impl Metrics {
            /// Registers everything once; two nodes in one process do not share series.
            pub fn new() -> Result<Metrics, prometheus::Error> {
                let registry = Registry::new();
                $(let $field = metrics!(@make $type, $name, $help $(, [$($label),+])?)?;
                  registry.register(Box::new($field.clone()))?;)*
                Ok(Metrics { registry, $($field,)* })
            }
        }
    };
    (@make $type:ident, $name:literal, $help:literal) => { $type::with_opts(Opts::new($name, $help)) };
    (@make $type:ident, $name:literal, $help:literal, [$($label:literal),+]) => {
        $type::new(Opts::new($name, $help), &[$($label),+])
    };
}

metrics! {
    // -- Raft, in etcd's mental model
    raft_is_leader: IntGauge = "quorate_raft_is_leader", "Whether this host is the leader (1) or not (0).";
    raft_has_leader: IntGauge = "quorate_raft_has_leader", "Whether a leader is known (1) or not (0).";
    raft_is_learner: IntGauge = "quorate_raft_is_learner", "Whether this host is a non-voting learner (1) or not (0).";
    raft_leader_changes: IntCounter = "quorate_raft_leader_changes_seen_total", "Leader changes seen since hostd started.";
    raft_term: IntGauge = "quorate_raft_term", "Current term.";
    raft_last_log_index: IntGauge = "quorate_raft_last_log_index", "Index of the last entry in this host's log.";
    raft_committed_index: IntGauge = "quorate_raft_committed_index", "Index of the last entry that this host knows to be committed.";
    raft_applied_index: IntGauge = "quorate_raft_applied_index", "Index of the last applied entry.";
    raft_snapshot_index: IntGauge = "quorate_raft_snapshot_index", "Index of the last entry in the newest snapshot.";
    raft_queued_commands: IntGauge = "quorate_raft_queued_commands", "Commands queued for the decider on this leader.";
    raft_hand_overs: IntGauge = "quorate_raft_hand_overs", "Leadership transfers by this host because its disk hung, since hostd started.";
    raft_voters: IntGauge = "quorate_raft_voters", "Voting members.";
    raft_learners: IntGauge = "quorate_raft_learners", "Members without a vote.";
    raft_proposals: IntCounterVec["outcome"] = "quorate_raft_proposals_total", "Commands sent to the leader through this host, by outcome.";

    // -- storage domains
    backup_vms: IntGaugeVec["coverage"] = "quorate_backup_vms", "VMs of the site by backup coverage: protected, pending, unscheduled or overdue.";
    backup_drills: IntGaugeVec["result"] = "quorate_backup_drills", "VMs by the result of their last restore drill: passed or failed.";
    backup_live_restore_disks: IntGaugeVec["state"] = "quorate_backup_live_restore_disks", "Disks that still depend on a backup, by the state of their live restore: copying or stalled.";
    backup_repository_bytes: IntGaugeVec["repository"] = "quorate_backup_repository_bytes", "Size of a backup repository after its last prune.";
    backup_copy_failing: IntGaugeVec["repository"] = "quorate_backup_copy_failing", "1 if the last run of the copy job into a repository failed.";
    backup_damaged: IntGaugeVec["repository"] = "quorate_backup_damaged", "Backups of a repository that cannot be restored completely.";
    backup_tasks: IntGaugeVec["repository"] = "quorate_backup_tasks", "Backups and maintenance tasks of a repository that have not ended.";
    site_backup_failing: IntGaugeVec["repository"] = "quorate_site_backup_failing", "1 if the site's log is not being uploaded to a repository.";
    standby_claims_failing: IntGaugeVec["repository"] = "quorate_standby_claims_failing", "1 if the failover claims in a repository cannot be read or written.";
    standby_vms: IntGaugeVec["state"] = "quorate_standby_vms", "Replicated VMs by their state on this site.";
    vm_imports: IntGaugeVec["phase"] = "quorate_vm_imports", "VMs with an import record, by its phase.";
    storage_probe_seconds: GaugeVec["domain"] = "quorate_storage_probe_seconds", "Duration of this host's last probe read of a storage domain.";
    image_refresh_failed: IntGaugeVec["source"] = "quorate_image_refresh_failed", "1 if the last refresh of an image source has failed.";
    storage_bytes: IntGaugeVec["domain", "kind"] = "quorate_storage_bytes", "Size and free space of a storage domain.";
    storage_paths: IntGaugeVec["domain", "kind"] = "quorate_storage_paths", "Active and expected paths from this host to the most degraded LUN of a block domain.";
    storage_encrypted_disks: IntGaugeVec["domain", "status"] = "quorate_storage_encrypted_disks", "The disks on a domain by encryption status: encrypted, partial or unencrypted. Only for domains that have a key or encrypt by default.";
    storage_registered: IntGaugeVec["domain"] = "quorate_storage_registered", "1 if this host's key is on all LUNs of a block domain that uses reservations, and they are reserved.";
    storage_stale_writes: IntGaugeVec["domain"] = "quorate_storage_stale_writes", "Storage operations rejected because of a stale fencing token.";

    tasks: IntGaugeVec["kind", "state"] = "quorate_tasks", "Active tasks of the site, and finished ones whose result the state retains.";

    // -- site certificate
    site_certificate_expiry: IntGaugeVec["name"] = "quorate_site_certificate_expiry_timestamp_seconds", "Unix time at which the site certificate expires, labeled with its first DNS name.";

    // -- clusters
    cluster_quota: GaugeVec["cluster", "resource", "kind"] = "quorate_cluster_quota", "Limit and usage of each resource that the quota of a cluster limits.";
    project_quota: GaugeVec["project", "resource", "kind"] = "quorate_project_quota", "Usage of each resource by a project, and its limit if it has one.";

    // -- networks
    network_addresses: IntGaugeVec["network", "kind"] = "quorate_network_addresses", "Used and total addresses of a network.";
    network_failed: IntGaugeVec["network"] = "quorate_network_failed", "Whether this host cannot set up a network, or its uplink has no link (1), or the network works (0).";
    network_filtered_packets: IntCounterVec["vm", "name", "nic", "direction"] = "quorate_network_filtered_packets_total", "Packets to (in) and from (out) a guest on this host that its security groups have dropped.";
    network_inbound: IntGaugeVec["kind"] = "quorate_network_inbound", "The site's port forwards (port_forward) and floating addresses (floating_ip), and those that this host cannot serve (failed).";
    network_api_address: IntGaugeVec["address"] = "quorate_network_api_address", "Whether the log shows this host as the active holder of the site's API address (1) or not (0).";
    network_role_missing: IntGaugeVec["role"] = "quorate_network_role_missing", "Whether this host lacks an address in the subnet of a role (1) or has one (0).";
    network_host_change: IntGaugeVec["state"] = "quorate_network_host_change", "Whether a change of this host's own network is pending, the last one has failed or was undone after a reboot (restored), or its files were edited (1).";
    network_failed_paths: IntGaugeVec["network", "path"] = "quorate_network_failed_paths", "Targets for which the probes of this host's synthetic guest keep failing, by kind of path.";
    network_unreachable_hosts: IntGaugeVec["network"] = "quorate_network_unreachable_hosts", "Hosts that are up, but do not respond to this host over the overlay of a network.";

    // -- disk and peers
    disk_wal_syncs: IntGauge = "quorate_disk_wal_syncs", "Write groups synced to the write-ahead log since hostd started.";
    disk_wal_sync_seconds: Gauge = "quorate_disk_wal_sync_seconds", "Time spent syncing the write-ahead log.";
    disk_wal_written_bytes: IntGauge = "quorate_disk_wal_written_bytes", "Bytes written to the write-ahead log since hostd started.";
    disk_wal_size_bytes: IntGauge = "quorate_disk_wal_size_bytes", "Size of the write-ahead log on disk.";
    peer_round_trip_seconds: GaugeVec["peer"] = "quorate_peer_round_trip_seconds", "Smoothed round-trip time to another host.";
    peer_lag_entries: IntGaugeVec["peer"] = "quorate_peer_lag_entries", "On the leader: log entries that a member does not have yet.";

    // -- events
    events_applied_seq: IntGauge = "quorate_events_applied_seq", "Seq of the last applied batch.";
    events_oldest_seq: IntGauge = "quorate_events_oldest_seq", "Seq of the oldest batch that the stream serves.";
    events_subscribers: IntGauge = "quorate_events_subscribers", "Open event streams.";
    events_delivered: IntCounter = "quorate_events_delivered_total", "Events sent to subscribers.";
    events_overflows: IntCounter = "quorate_events_overflows_total", "Event streams closed because the client was too slow.";
    rows_subscribers: IntGauge = "quorate_rows_subscribers", "Open row streams (clients with a live view of the site).";
    rows_changes: IntCounter = "quorate_rows_changes_total", "State changes converted into row updates, counted once for all subscribers.";

    // -- hosts
    host_info: IntGaugeVec["host", "name", "version"] = "quorate_host_info", "This host; always 1.";
    hosts: IntGaugeVec["status"] = "quorate_hosts", "Hosts of the site by status, as this host sees them.";
    host_power_saving: IntGaugeVec["host_name", "phase"] = "quorate_host_power_saving", "1 for each host that power saving has powered off and not activated again.";
    host_vms: IntGaugeVec["status"] = "quorate_host_vms", "VMs with a permit on this host, by status.";
    host_memory_mib: IntGaugeVec["kind"] = "quorate_host_memory_mib", "Memory for guests on this host: capacity, used by permits, and guaranteed to them.";
    host_memory_short: IntGauge = "quorate_host_memory_short", "Whether this host is overcommitted and its guests need more memory than it has (1) or not (0).";
    host_balloon_bytes: IntGaugeVec["vm", "name", "kind"] = "quorate_host_balloon_bytes", "Memory that the balloon of a guest on this host should take (target), and has taken (actual).";
    host_ksm_saved_bytes: IntGauge = "quorate_host_ksm_saved_bytes", "Memory that KSM saves on this host.";
    host_dedicated_cpus: IntGauge = "quorate_host_dedicated_cpus", "CPU threads of this host whose cores are dedicated to VMs.";
    host_capability: IntGaugeVec["name", "status"] = "quorate_host_capability", "1 for the status of each optional kernel feature of this host: available, missing or unknown.";
    host_mapped_devices: IntGaugeVec["mapping", "kind"] = "quorate_host_mapped_devices", "Devices that this host offers in a device mapping: total, and free.";
    host_misplaced_vcpus: IntGauge = "quorate_host_misplaced_vcpus", "vCPUs on this host whose CPU affinity could not be set.";
    host_numa_memory_bytes: IntGaugeVec["node", "pages", "kind"] = "quorate_host_numa_memory_bytes", "Memory of a NUMA node of this host by page size: total, and booked for guest NUMA nodes.";
    host_vcpus: IntGaugeVec["kind"] = "quorate_host_vcpus", "CPU threads of this host, and vCPUs of its permits.";
    host_guests: IntGaugeVec["phase"] = "quorate_host_guests", "VMM processes on this host, by phase.";
    alarms: IntGauge = "quorate_alarms", "Alarms that `quorate status` shows on this host.";
    host_cpu_seconds: CounterVec["mode"] = "quorate_host_cpu_seconds_total", "CPU time of this host since boot; guest time is included in user.";
    host_memory_bytes: IntGaugeVec["kind"] = "quorate_host_memory_bytes", "Memory of this host: total, and available to processes and guests.";
    host_storage_bytes: IntGaugeVec["directory", "kind"] = "quorate_host_storage_bytes", "Total and available space of the file systems that may hold VM disks.";
    duties_issued: IntCounter = "quorate_host_duties_issued_total", "Commands issued by this host's leader tasks.";
    duties_accepted: IntCounter = "quorate_host_duties_accepted_total", "Commands of this host's leader tasks that were accepted.";
    membership_steps: IntCounter = "quorate_host_membership_steps_total", "Raft membership changes made by this host as leader.";

    // -- background tasks
    background_task_passes: IntCounterVec["task", "result"] = "quorate_background_task_passes_total", "Passes of a background task of this host, by result: ok or failed.";
    background_task_seconds: CounterVec["task"] = "quorate_background_task_seconds_total", "Time spent in the finished passes of a background task.";
    background_task_running_seconds: GaugeVec["task"] = "quorate_background_task_running_seconds", "Duration of the current pass of a background task; 0 between passes.";
    background_task_failing: IntGaugeVec["task"] = "quorate_background_task_failing", "Whether a background task keeps failing (1) or not (0); absent until a pass has a result.";

    // -- leases
    lease_granted: IntCounter = "quorate_lease_granted_total", "Grants issued by this host as leader.";
    lease_grants_refused: IntCounter = "quorate_lease_grants_refused_total", "Heartbeats rejected by this host as leader.";
    lease_rounds: IntCounter = "quorate_lease_rounds_total", "ReadIndex rounds started for grants by this host as leader.";
    lease_rounds_failed: IntCounter = "quorate_lease_rounds_failed_total", "ReadIndex rounds for grants that failed.";
    lease_heartbeats: IntCounter = "quorate_lease_heartbeats_total", "Heartbeats that this host sent.";
    lease_confirmed: IntCounter = "quorate_lease_confirmed_total", "Grants that this host received.";
    lease_heartbeats_refused: IntCounter = "quorate_lease_heartbeats_refused_total", "Heartbeats of this host that the leader rejected.";
    lease_heartbeats_failed: IntCounter = "quorate_lease_heartbeats_failed_total", "Heartbeats of this host that got no valid response in time.";
    lease_remaining_seconds: Gauge = "quorate_lease_remaining_seconds", "Time until this host's lease expires; negative after expiry.";

    // -- failure detection and fencing
    fence_suspected: IntCounter = "quorate_fence_suspected_total", "Hosts that this host, as leader, suspected.";
    fence_unreachable: IntCounter = "quorate_fence_unreachable_total", "Hosts that this host, as leader, declared unreachable.";
    fence_recovered: IntCounter = "quorate_fence_recovered_total", "Suspected or unreachable hosts that this host, as leader, declared recovered.";
    fence_fenced: IntCounter = "quorate_fence_fenced_total", "Unreachable hosts that this host, as leader, fenced.";
    fence_lease_wait_seconds: Gauge = "quorate_fence_lease_wait_seconds", "Time from this host's last grant until lease expiry can fence it, by the failover profile that is in effect for it.";
    fence_watchdog_armed: IntGauge = "quorate_fence_watchdog_armed", "Whether this host's watchdog is armed (1) or not (0).";
    fence_watchdog_suspended: IntGauge = "quorate_fence_watchdog_suspended", "Whether `site fencing disarm` has suspended this host's watchdog (1) or not (0).";

    // -- the API
    admission_open: IntGaugeVec["kind"] = "quorate_admission_open", "Connections, requests and streams that count against this host's limits.";
    admission_rejections: IntCounterVec["reason"] = "quorate_admission_rejections_total", "Connections and requests that a limit, a deadline or a revocation has rejected or ended.";
    http_requests: IntCounterVec["method", "route", "status"] = "quorate_http_requests_total", "API requests handled.";
    http_seconds: CounterVec["method", "route"] = "quorate_http_request_seconds_total", "Time spent handling API requests.";
}

impl Metrics {
    /// Records an API request. A series is never removed, so `route` must be a pattern of the router and not the
    /// client's path, and all extension methods share the label `other`.
    pub fn record_http_request(&self, method: &str, route: &str, status: &str, duration: Duration) {
        const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT", "TRACE"];
        let method = if METHODS.contains(&method) { method } else { "other" };
        self.http_requests.with_label_values(&[method, route, status]).inc();
        self.http_seconds.with_label_values(&[method, route]).inc_by(duration.as_secs_f64());
    }

    /// The text of `/metrics`: all registered series and the process metrics, sorted by name.
    pub fn render_text(&self) -> Result<String, prometheus::Error> {
        let mut families = self.registry.gather();
        families.extend(process_families());
        families.sort_by(|a, b| a.name().cmp(b.name()));
        prometheus::TextEncoder::new().encode_to_string(&families)
    }
}

fn process_families() -> Vec<prometheus::proto::MetricFamily> {
    prometheus::process_collector::ProcessCollector::for_self().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Names with kind and labels, as scrapers and dashboards know them.
    fn described() -> BTreeSet<String> {
        let source = include_str!("mod.rs");
        let named = source.lines().filter_map(|line| {
            let (left, right) = line.trim().split_once(" = \"quorate_")?;
            let (_, kind) = left.split_once(": ")?;
            let (name, _) = right.split_once('"')?;
            Some(format!("quorate_{name} {kind}"))
        });
        named.collect()
    }

    #[test]
    fn names_are_api_and_change_only_with_the_golden_list() {
        let golden: BTreeSet<String> = include_str!("golden.txt").lines().map(str::to_owned).collect();
        assert_eq!(described(), golden, "a changed name breaks dashboards; change golden.txt on purpose");
    }

    #[test]
    fn every_series_of_a_scrape_is_on_the_golden_list() {
        let metrics = Metrics::new().unwrap();
        metrics.raft_proposals.with_label_values(&["ok"]).inc();
        let text = metrics.render_text().unwrap();
        assert!(text.contains("quorate_raft_proposals_total{outcome=\"ok\"} 1"));
        let golden = include_str!("golden.txt");
        for line in text.lines().filter(|line| line.starts_with("# TYPE quorate_")) {
            let name = line.split(' ').nth(2).unwrap();
            assert!(golden.lines().any(|known| known.split(' ').next() == Some(name)), "{name}");
        }
        assert!(text.contains("process_resident_memory_bytes"));
    }

    /// The rules of `promtool check metrics` that our names could break.
    #[test]
    fn names_follow_the_prometheus_naming_rules() {
        let metrics = Metrics::new().unwrap();
        metrics.hosts.with_label_values(&["Up"]).set(1);
        let text = metrics.render_text().unwrap();
        assert!(text.contains("quorate_hosts{status=\"Up\"} 1"));
        for line in text.lines().filter(|line| line.starts_with("# TYPE ")) {
            let [.., name, kind] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let last = name.rsplit('_').next().unwrap();
            assert_eq!(kind == "counter", last == "total", "{line}");
            assert!(!["count", "sum", "bucket", "ms", "us", "ns", "kb", "mb", "gb"].contains(&last), "{line}");
            assert!(text.contains(&format!("# HELP {name} ")), "{line}");
        }
    }

    /// Every metric in the shipped rules and dashboards exists, and every alert has a runbook.
    #[test]
    fn rules_and_dashboards_use_only_existing_metrics() {
        let rules = include_str!("../../../packaging/monitoring/quorate.rules.yml");
        let dashboard = include_str!("../../../packaging/monitoring/dashboard-prometheus.json");
        let known = |name: &str| {
            let listed = |list: &str| list.lines().any(|line| line.split([' ', '{']).next() == Some(name));
            let recorded = rules.contains(&format!("record: {name}\n"));
            listed(include_str!("golden.txt")) || listed(include_str!("golden_vms.txt")) || recorded
        };
        let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
        let tokens = [rules, dashboard].into_iter().flat_map(|text| text.split(|c: char| !is_part(c)));
        let named: BTreeSet<&str> =
            tokens.filter(|token| token.starts_with("quorate_") || token.starts_with("quorate:")).collect();
        let missing: Vec<_> = named.iter().filter(|name| !known(name)).collect();
        assert!(named.len() > 20 && missing.is_empty(), "{missing:?}");
        for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
            let runbook = format!("{}/../../docs/reference/runbooks/{alert}.md", env!("CARGO_MANIFEST_DIR"));
            assert!(
                std::path::Path::new(&runbook).exists() && rules.contains(&format!("runbooks/{alert}.md")),
                "{alert}"
            );
        }
    }

    #[test]
    fn two_nodes_in_one_process_have_separate_counters() {
        let (one, two) = (Metrics::new().unwrap(), Metrics::new().unwrap());
        one.events_delivered.inc();
        assert_eq!((one.events_delivered.get(), two.events_delivered.get()), (1, 0));
    }
}
