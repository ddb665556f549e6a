//! The active alarms of a host, each with a next step: for `quorate status`, the journal and `systemctl status`.

use std::path::Path;
use std::sync::{MutexGuard, PoisonError};

use consensus::node::NodeMetrics;
use hostd_api::health::ActiveAlarm;
use hostd_api::rows::Message;
use hostd_api::rows::notice::power_saving_notice;
use hostd_node::{address_report, task_report};
use statemachine::reasons;
use statemachine::references::{self, DanglingReference};
use statemachine::{Fold, fencing, scheduler};

use crate::alarm_times::AlarmTimes;
use crate::host::Host;
use crate::member::Member;
use crate::{backup_report, capability_report, memory_report, network_alarms, protection, stalls};

const LOW_SPACE_DIVISOR: u64 = 10;
const ROUND_TRIPS_PER_HEARTBEAT: u128 = 3;

/// Consecutive guest exits, or failed webhook deliveries, that raise an alarm.
const FAILURES_BEFORE_ALARM: u32 = 3;
const MAX_ALARMS_PER_KIND: usize = 10;
/// Free space for logs and snapshots raises an alarm when it is below both this and a tenth of the disk.
const LOW_SPACE_MIB: u64 = 2048;
/// The status report to systemd checks the alarms at this interval, so their times do not depend on a client.
const CHECK_INTERVAL_MS: u64 = 5_000;

/// The alarm texts.
pub fn texts(host: &Host) -> Vec<String> {
    refresh(host).into_iter().map(|alarm| alarm.text).collect()
}

/// The alarms with their codes and parameters, for translation.
pub fn refresh(host: &Host) -> Vec<Message> {
    let alarms = evaluate(host);
    lock_alarm_times(host).record(host.member.local_host_id(), &alarms, host.member.now_ms());
    alarms
}

/// The result of a recent check, because every other host may request it.
pub(crate) fn active_alarms(host: &Host) -> Vec<ActiveAlarm> {
    let age_ms = lock_alarm_times(host).age_ms(host.member.now_ms());
    if age_ms > CHECK_INTERVAL_MS {
        refresh(host);
    }
    lock_alarm_times(host).active()
}

fn lock_alarm_times(host: &Host) -> MutexGuard<'_, AlarmTimes> {
    host.alarm_times.lock().unwrap_or_else(PoisonError::into_inner)
}

fn evaluate(host: &Host) -> Vec<Message> {
    let mut alarms = Vec::new();
    let member = &host.member;
    let (local_host, fold, raft) = (member.local_host_id(), member.current_fold(), member.node().metrics());
    if let Some(at) = fold.state.removed_hosts.get(&local_host) {
        let text = format!(
            "this host was removed from its site at seq {at}; to use the machine again, run `quorate leave` here and join it with a new token"
        );
        alarms.push(Message::new("host-removed", [("seq", at.to_string())], text));
        if member.ca_key_store().has_key() {
            let text = "this removed host still has the site's CA key; check that a voter has identity/ca.key, then delete it here";
            alarms.push(Message::new("ca-key-left", [], text));
        }
    } else if member.node().is_rejected_as_removed() {
        let text = "this host was removed from its site while it was unreachable; to use the machine again, run \
                    `quorate leave` here and join it with a new token";
        alarms.push(Message::new("host-removed", [], text));
    } else if !raft.has_leader {
        let port = member.configured_name_and_address().1.rsplit(':').next().unwrap_or_default();
        let text = format!(
            "no leader is known: writes wait until a majority of the voters is up and connected; if they are, check \
             that udp port {port} is open between the hosts in both directions"
        );
        alarms.push(Message::new("no-leader", [("port", port.to_owned())], text));
    }
    alarms.extend(low_disk_space(member.data_dir()));
    alarms.extend(config_mismatches(member, &fold));
    let other_hosts = fold.state.hosts.iter().map(|(id, _)| *id).filter(|id| *id != local_host);
    alarms
        .extend(other_hosts.filter_map(|id| address_report::alarm(member, &fold.state, id)).take(MAX_ALARMS_PER_KIND));
    alarms.extend(lost_hosts(&fold));
    let power_saving_failures = fold.state.power_saving_hosts.iter().filter(|(_, entry)| entry.phase.is_failure());
    alarms.extend(
        power_saving_failures.filter_map(|(id, _)| power_saving_notice(&fold.state, *id)).take(MAX_ALARMS_PER_KIND),
    );
    let (voters, is_witness) = (member.raft_view().voters, fold.state.is_witness(local_host));
    alarms.extend(protection::alarms(member, &fold.state, &voters));
    alarms.extend(host.fence_device_checks.alarms(&fold.state).into_iter().take(MAX_ALARMS_PER_KIND));
    alarms.extend(host.storage.alarms(&fold.state).into_iter().take(MAX_ALARMS_PER_KIND));
    alarms.extend(crate::image_refresh::alarms(&fold.state).take(MAX_ALARMS_PER_KIND));
    alarms.extend(crate::backup::report::alarms(&fold.state, member.now_ms()).into_iter().take(MAX_ALARMS_PER_KIND));
    alarms.extend(backup_report::alarms(&fold.state, member.now_ms()).into_iter().take(MAX_ALARMS_PER_KIND));
    alarms.extend(network_alarms::network_alarms(&fold.state, host.networks.warnings()));
    alarms.extend(network_alarms::host_network_alarms(&fold.state, host.networks.lost_seq()));
    alarms.extend(network_alarms::inbound_alarms(&fold.state));
    alarms.extend(memory_report::alarms(&fold.state, local_host, &host.memory_status.borrow()));
    alarms.extend(references::dangling_references(&fold.state).take(MAX_ALARMS_PER_KIND).map(dangling_reference));
    alarms.extend(stalls::stalled_pool_alarms(&fold, local_host, member.now_ms()).take(MAX_ALARMS_PER_KIND));
    alarms.extend(crash_loops(&fold));
    alarms.extend(stuck_webhooks(host, &fold));
    alarms.extend(host.warehouse_failures.borrow().alarm(&fold.state, local_host));
    alarms.extend(ha_reservation_alarms(&fold));
    let waiting_vm_alarms =
        stalls::waiting_vm_alarms(&fold, local_host, member.now_ms(), host.leader_tasks.unplaced_vms(&fold));
    alarms.extend(waiting_vm_alarms.into_iter().take(MAX_ALARMS_PER_KIND));
    if let Some(why) = host.preflight.host_preflight_failure().filter(|_| !is_witness) {
        let text = format!("this host cannot run guests: {why}");
        alarms.push(Message::new("host-runs-no-guest", [("why", why)], text));
    }
    alarms.extend(consensus_alarms(&raft));
    if member.node().is_restored() {
        let text = "this host's data directory was copied or restored, so it does not count towards the quorum until it \
             has caught up; start the other voters, or if their data is lost, run `quorate site recover` on the host \
             with the newest log and join the others again";
        alarms.push(Message::new("log-restored", [], text));
    }
    alarms.extend(member.certificates().alarms(member.now_ms()));
    alarms.extend(host.site_certificate.alarms(&fold.state, member.now_ms()));
    if voters.contains(&local_host) && !is_witness && !member.ca_key_store().has_key() {
        let text = "this voter does not have the CA key yet; no host can join while it is the leader";
        alarms.push(Message::new("no-authority-key", [], text));
    }
    alarms.extend(capability_report::alarms(&fold.state).take(MAX_ALARMS_PER_KIND));
    alarms.extend(task_report::alarms(member, &fold.state));
    alarms
}

pub(crate) fn dangling_reference(DanglingReference { referrer, why, .. }: DanglingReference) -> Message {
    let text = format!("{referrer}: {why}");
    Message::new("dangling-reference", [("object", referrer), ("why", why)], text)
}

/// Alarms for problems that the consensus core detected with this host or its network.
fn consensus_alarms(raft: &NodeMetrics) -> Vec<Message> {
    let mut alarms = Vec::new();
    if let Some(why) = &raft.fatal_error {
        let text = format!("the consensus core of this host stopped ({why}); restart hostd, and see its log");
        alarms.push(Message::new("consensus-stopped", [("why", why.clone())], text));
    }
    if raft.health.has_gray_failure {
        let text = "this leader's disk or state machine is stalled, so it is transferring leadership; check the disk under \
             data_dir";
        alarms.push(Message::new("leader-hangs", [], text));
    }
    if raft.health.is_rejected_leader {
        let text = "this leader's peers are reachable but reject its requests, so it is stepping down; check the clocks and \
             load of the hosts";
        alarms.push(Message::new("leader-refused", [], text));
    }
    if raft.health.heartbeat_too_short {
        let p99 = raft.health.round_trip_p99.as_millis();
        let min_heartbeat_ms = ROUND_TRIPS_PER_HEARTBEAT * p99;
        let text = format!(
            "round trips between hosts reach {p99} ms; set timers.heartbeat_ms to at least {min_heartbeat_ms} in hostd.toml on every host"
        );
        let params = [("round_trip_ms", p99.to_string()), ("heartbeat_ms", min_heartbeat_ms.to_string())];
        alarms.push(Message::new("heartbeat-too-short", params, text));
    }
    alarms
}

/// Alarms for a name or address that differs between `hostd.toml` and the log. Neither is updated automatically.
fn config_mismatches(member: &Member, fold: &Fold) -> Vec<Message> {
    let Some(host_record) = fold.state.hosts.get(&member.local_host_id()) else { return Vec::new() };
    let (name, address) = member.configured_name_and_address();
    let pairs = [("name", name, &host_record.name), ("address", address, &host_record.address)];
    let mismatches = pairs.into_iter().filter(|(_, configured, logged)| configured != logged);
    let alarms = mismatches.map(|(key, configured, logged)| {
        let name = &host_record.name;
        let text = format!(
            "hostd.toml has {key} = \"{configured}\", but the site has {logged}; run `quorate host set {name} \
             --{key} {configured}` on any reachable host, or restore the old value"
        );
        let params = [
            ("host", name.clone()),
            ("key", key.to_owned()),
            ("configured", configured.clone()),
            ("known", logged.clone()),
        ];
        Message::new("host-misnamed", params, text)
    });
    alarms.collect()
}

/// hostd exits if it cannot write its log, so warn before the disk is full.
fn low_disk_space(data_dir: &Path) -> Option<Message> {
    let disk = rustix::fs::statvfs(data_dir).ok()?;
    let mib = |blocks: u64| blocks.saturating_mul(disk.f_frsize) >> 20;
    let (free_mib, total_mib) = (mib(disk.f_bavail), mib(disk.f_blocks));
    let dir = data_dir.display();
    (free_mib < LOW_SPACE_MIB && free_mib < total_mib / LOW_SPACE_DIVISOR).then(|| {
        let text = format!(
            "the disk of {dir} has {free_mib} of {total_mib} MiB left, and hostd stops when it is full; find files to delete \
             with `du -xh {dir} | sort -h`"
        );
        let params = [("directory", dir.to_string()), ("free_mib", free_mib.to_string()), ("total_mib", total_mib.to_string())];
        Message::new("disk-nearly-full", params, text)
    })
}

/// Alarms for unreachable hosts that have guests, and for disarmed fencing.
fn lost_hosts(fold: &Fold) -> Vec<Message> {
    let state = &fold.state;
    let lost_entries = state.lost_hosts.iter().filter_map(|(id, _)| Some((id, state.hosts.get(id)?)));
    let lost_with_guests = lost_entries.filter(|(_, host)| host.usage.vms > 0);
    let alarms = lost_with_guests.map(|(id, host)| {
        let failover_summary = fencing::failover_summary(state, *id);
        let text = reasons::on_host(&host.name, &failover_summary);
        Message::new("host-lost", [("host", host.name.clone()), ("outlook", failover_summary)], text)
    });
    let disarmed = state.disarmed.values().map(|since| {
        let text = format!(
            "fencing is disarmed since seq {since}: guests of unreachable hosts do not fail over; when the work is \
             done, run `quorate site fencing arm`"
        );
        Message::new("fencing-disarmed", [("seq", since.to_string())], text)
    });
    alarms.take(MAX_ALARMS_PER_KIND).chain(disarmed).collect()
}

/// Alarms for clusters with an HA reservation that lack the capacity for a host failure.
fn ha_reservation_alarms(fold: &Fold) -> Vec<Message> {
    let state = &fold.state;
    let reserving_clusters = state.cluster_options.iter().filter(|(_, options)| options.ha_reservation);
    let alarms = reserving_clusters.filter_map(|(id, _)| {
        let (cluster, shortage) = (state.clusters.get(id)?, scheduler::failover_shortage(state, *id)?);
        let host = &state.hosts.get(&shortage.worst_host)?.name;
        let text = format!(
            "cluster {} has no capacity for {} if host {host} fails; run `quorate simulate host-failure {host}` for \
             details",
            cluster.name,
            fencing::format_guest_count(shortage.unplaced_vms as usize)
        );
        let params =
            [("cluster", cluster.name.clone()), ("host", host.clone()), ("vms", shortage.unplaced_vms.to_string())];
        Some(Message::new("cluster-lacks-reserve", params, text))
    });
    alarms.collect()
}

/// Alarms for webhooks whose deliveries fail repeatedly.
fn stuck_webhooks(host: &Host, fold: &Fold) -> Vec<Message> {
    let names = fold.state.webhooks.iter().map(|(name, _)| name);
    let stuck = names.filter_map(|name| {
        Some((name, host.webhooks.delivery_failure(name).filter(|stuck| stuck.attempts >= FAILURES_BEFORE_ALARM)?))
    });
    let alarms = stuck.map(|(name, stuck)| {
        let why = &stuck.error;
        let text = format!(
            "cannot deliver events to webhook {name}: {why}; they are sent when the receiver recovers; see `quorate \
             webhook list`"
        );
        Message::new("webhook-stuck", [("webhook", name.clone()), ("why", why.clone())], text)
    });
    alarms.collect()
}

/// Alarms for guests in a crash loop.
fn crash_loops(fold: &Fold) -> Vec<Message> {
    let failing = fold.state.restart_backoffs.iter().filter(|(_, backoff)| backoff.count >= FAILURES_BEFORE_ALARM);
    let alarms = failing.filter_map(|(vm, backoff)| {
        let vm_record = fold.state.vms.get(vm)?;
        let why = vm_record.last_exit.as_ref().map(|exit| exit.detail.as_str()).filter(|detail| !detail.is_empty());
        let cause_suffix = why.map(|detail| format!(": {detail}")).unwrap_or_default();
        let name = &vm_record.name;
        let text = format!(
            "VM {name} exits repeatedly{cause_suffix}; it is restarted with increasing delay until the cause is fixed; \
             see `quorate vm show {name}`"
        );
        let why = why.unwrap_or_default().to_owned();
        let params = [("vm", name.clone()), ("why", why), ("count", backoff.count.to_string())];
        Some(Message::new("vm-ends-again", params, text))
    });
    alarms.take(MAX_ALARMS_PER_KIND).collect()
}
