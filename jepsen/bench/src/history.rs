//! The data warehouse of a large site: writes days of history as `dwhd` does, and measures its size and the duration of
//! reports.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use dwh::aggregate::Retention;
use dwh::database::Database;
use dwh::history::Projection;
use dwh::meter::MinuteUsage;
use dwh::rows::{DiskUsageRow, HostUsageRow, NicUsageRow, Rows, StorageUsageRow, Usage, VmUsageRow};
use dwh::tally::{DAY_MS, HOUR_MS, MINUTE_MS};
use dwh::{entity, follow};
use hostd_api::event::EventView;
use statemachine::command::{Actor, Command, HostCandidate, ReportId, Request};
use statemachine::fold::Decision;
use statemachine::state::{Capacity, GuestStatus, TokenPurpose};
use statemachine::{Fold, HostId, SiteId, VmId};
use uuid::Uuid;

use super::synthetic::{FIRST_HOST, candidate, site_init, vm_define};

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// sqlite:PATH or postgres://...; one measurement for each. Existing data is deleted
    #[arg(long = "database", required = true)]
    databases: Vec<String>,
    #[arg(long, default_value_t = 100)]
    hosts: usize,
    #[arg(long, default_value_t = 5000)]
    vms: usize,
    #[arg(long, default_value_t = 24)]
    hours: i64,
    /// Timeout of a report in seconds
    #[arg(long, default_value_t = 60)]
    patience: u64,
}

/// Common oVirt dashboard queries for PostgreSQL, each with its equivalent on Quorate's own views.
const REPORTS: [(&str, &str, &str); 10] = [
    (
        "current VMs with their last sample",
        "SELECT c.vm_name, s.cpu_usage_percent FROM v4_5_latest_configuration_vms AS c JOIN v4_5_statistics_vms_resources_usage_samples AS s ON s.vm_id = c.vm_id \
         WHERE s.history_id IN (SELECT MAX(history_id) FROM v4_5_statistics_vms_resources_usage_samples GROUP BY vm_id)",
        "SELECT name, cpu_percent FROM v1_vm_minutes WHERE to_ms = (SELECT MAX(at_ms) FROM vm_minute)",
    ),
    (
        "ten busiest VMs of the last day",
        "SELECT c.vm_name, AVG(s.cpu_usage_percent) AS cpu FROM v4_5_statistics_vms_resources_usage_samples AS s \
         JOIN v4_5_latest_configuration_vms AS c ON s.vm_id = c.vm_id WHERE s.history_datetime > $NOW - INTERVAL '1 day' GROUP BY c.vm_name ORDER BY cpu DESC LIMIT 10",
        "SELECT name, AVG(cpu_percent) AS cpu FROM v1_vm_hours WHERE from_ms > $MS - 86400000 GROUP BY name ORDER BY cpu DESC LIMIT 10",
    ),
    (
        "CPU usage of all hosts over a day",
        "SELECT history_datetime, AVG(cpu_usage_percent) FROM v4_5_statistics_hosts_resources_usage_samples WHERE history_datetime > $NOW - INTERVAL '1 day' \
         GROUP BY history_datetime ORDER BY history_datetime",
        "SELECT to_ms, AVG(cpu_percent) FROM v1_host_minutes WHERE to_ms > $MS - 86400000 GROUP BY to_ms ORDER BY to_ms",
    ),
    (
        "VMs up, minute by minute",
        "SELECT history_datetime, COUNT(*) FROM v4_5_statistics_vms_resources_usage_samples WHERE vm_status = 1 AND history_datetime > $NOW - INTERVAL '6 hours' \
         GROUP BY history_datetime ORDER BY history_datetime",
        "SELECT at_ms, COUNT(*) FROM vm_minute WHERE status = 1 AND at_ms > $MS - 21600000 GROUP BY at_ms ORDER BY at_ms",
    ),
    (
        "uptime of VMs by hours",
        "SELECT c.vm_name, SUM(CASE WHEN s.vm_status = 1 THEN s.minutes_in_status END) / SUM(s.minutes_in_status) FROM v4_5_statistics_vms_resources_usage_hourly AS s \
         JOIN v4_5_latest_configuration_vms AS c ON s.vm_id = c.vm_id GROUP BY c.vm_name",
        "SELECT name, SUM(CASE WHEN status = 1 THEN status_ms END) * 1.0 / SUM(status_ms) FROM v1_vm_hours GROUP BY name",
    ),
    (
        "one VM over a day",
        "SELECT history_datetime, cpu_usage_percent, memory_usage_percent FROM v4_5_statistics_vms_resources_usage_samples \
         WHERE vm_id = (SELECT vm_id FROM v4_5_latest_configuration_vms LIMIT 1) ORDER BY history_datetime",
        "SELECT to_ms, cpu_percent FROM v1_vm_minutes WHERE name = 'vm7' ORDER BY to_ms",
    ),
    (
        "latency of disks, ten worst",
        "SELECT vm_disk_id, MAX(max_read_latency_seconds) AS worst FROM v4_5_statistics_vms_disks_resources_usage_hourly GROUP BY vm_disk_id \
         ORDER BY worst DESC LIMIT 10",
        "SELECT name, MAX(read_seconds) AS worst FROM v1_disk_hours GROUP BY name ORDER BY worst DESC LIMIT 10",
    ),
    (
        "network of VMs by hours",
        "SELECT history_datetime, SUM(received_total_byte) FROM v4_5_statistics_vms_interfaces_resources_usage_hourly GROUP BY history_datetime ORDER BY 1",
        "SELECT from_ms, SUM(received_bytes_per_s) FROM v1_nic_hours GROUP BY from_ms ORDER BY from_ms",
    ),
    (
        "hosts with their VMs now",
        "SELECT c.host_name, s.active_vms, s.total_vms_vcpus FROM v4_5_latest_configuration_hosts AS c JOIN v4_5_statistics_hosts_resources_usage_samples AS s \
         ON s.host_id = c.host_id AND s.history_datetime = (SELECT MAX(history_datetime) FROM v4_5_statistics_hosts_resources_usage_samples)",
        "SELECT name, vms, vcpus FROM v1_host_minutes WHERE to_ms = (SELECT MAX(at_ms) FROM host_minute)",
    ),
    (
        "clusters by hours",
        "SELECT c.cluster_name, AVG(s.memory_usage_percent) FROM v4_5_statistics_hosts_resources_usage_hourly AS s \
         JOIN v4_5_latest_configuration_hosts AS h ON h.host_id = s.host_id JOIN v4_5_latest_configuration_clusters AS c ON c.cluster_id = h.cluster_id GROUP BY c.cluster_name",
        "SELECT cluster_id, AVG(memory_percent) FROM v1_host_hours JOIN v1_hosts ON v1_hosts.host_id = v1_host_hours.host_id AND v1_hosts.to_ms IS NULL GROUP BY cluster_id",
    ),
];

/// A synthetic site whose VMs all run, spread over its hosts.
struct SyntheticSite {
    fold: Fold,
    history: Projection,
    now_ms: u64,
    rows: Rows,
}

impl SyntheticSite {
    fn new(args: &HistoryArgs, begin_ms: i64) -> anyhow::Result<SyntheticSite> {
        let mut synthetic = SyntheticSite {
            fold: Fold::default(),
            history: Projection::default(),
            now_ms: begin_ms.unsigned_abs(),
            rows: Rows::default(),
        };
        let Command::SiteInit { site, name, ca, .. } = site_init() else { unreachable!("it begins a site") };
        synthetic.submit(Actor::Root(FIRST_HOST), Command::SiteInit { site, name, ca, first_host: large_host(1) })?;
        for number in 2..=args.hosts {
            let mut secret_hash = [0; 32];
            secret_hash[..8].copy_from_slice(&(number as u64).to_le_bytes());
            let token =
                Command::TokenCreate { purpose: TokenPurpose::Join, secret_hash, ttl_ms: 60_000, note: String::new() };
            synthetic.submit(Actor::Root(FIRST_HOST), token)?;
            synthetic.submit(Actor::JoiningHost, Command::HostJoin { secret_hash, candidate: large_host(number) })?;
        }
        for host in synthetic.hosts() {
            let facts = synthetic.fold.state.hosts.get(&host).context("joined")?.facts.clone();
            synthetic
                .submit(Actor::Host(host), Command::ReportHost { report: report_id(host, facts.boot, 1), facts })?;
        }
        let hosts = synthetic.hosts();
        for number in 0..args.vms {
            synthetic.submit(Actor::Root(FIRST_HOST), vm_define(number))?;
            let vm = synthetic.fold.state.vm_by_name(&format!("vm{number}")).context("defined")?.0;
            let host = hosts[number % hosts.len()];
            synthetic.submit(Actor::Root(FIRST_HOST), Command::VmStart { vm, host: Some(host) })?;
            let permit = synthetic.fold.state.vms.get(&vm).and_then(|vm| vm.permit).context("it runs")?;
            let report = report_id(host, permit.boot, number as u64 + 2);
            let status = GuestStatus::Up;
            synthetic.submit(Actor::Host(host), Command::ReportVmStatus { report, vm, epoch: permit.epoch, status })?;
        }
        Ok(synthetic)
    }

    fn hosts(&self) -> Vec<HostId> {
        self.fold.state.hosts.iter().map(|(id, _)| *id).collect()
    }

    fn submit(&mut self, actor: Actor, command: Command) -> anyhow::Result<()> {
        let origin = match actor {
            Actor::Host(host) => host,
            _ => FIRST_HOST,
        };
        let request = Request { actor, origin, idempotency: None, command };
        match self.fold.decide(&request, self.now_ms) {
            Decision::Batch { batch, encoded, .. } => {
                self.fold.append(&batch, &encoded);
                self.rows.append(self.history.apply_batch(&EventView::of_batch(SiteId(Uuid::from_u128(1)), &batch))?);
                Ok(())
            }
            Decision::NoChange(_) => Ok(()),
            Decision::Rejected(why) => anyhow::bail!("{why}"),
        }
    }
}

/// A host with capacity for its share of the VMs.
fn large_host(number: usize) -> HostCandidate {
    let mut host = candidate(number);
    host.facts.capacity = Capacity { cpu_threads: 256, memory_mib: 1 << 20 };
    host
}

fn report_id(host: HostId, boot: statemachine::BootId, counter: u64) -> ReportId {
    ReportId { host, boot, counter }
}

/// One minute of a host's usage. The values vary, so that the database size is realistic.
fn synthetic_usage(host: u64, vms: &[(VmId, i64)], at_ms: i64) -> Usage {
    let spread = |seed: i64| (at_ms / MINUTE_MS * 7919 + seed * 104_729).rem_euclid(10_007) as f64;
    let percent = |seed: i64| Some(spread(seed) / 100.1);
    let mut usage = Usage {
        host: Some(HostUsageRow {
            at_ms,
            host: entity::host_id(host),
            ms: MINUTE_MS,
            cpu: percent(1),
            cpu_max: percent(2),
            cpu_user: percent(3),
            cpu_system: percent(4),
            load_1min: percent(5),
            load_1min_max: percent(5),
            memory: percent(6),
            memory_max: percent(6),
            swap_mib: Some(0.0),
            swap_mib_max: Some(0.0),
        }),
        ..Usage::default()
    };
    let owner = format!("host/{host}");
    let nic = |name: dwh::rows::EntityRow, seed: i64| NicUsageRow {
        at_ms,
        nic: name.entity,
        ms: MINUTE_MS,
        at_end: 1,
        received_bytes: Some(spread(seed) * 1e3),
        received_bytes_max: Some(spread(seed) * 2e3),
        sent_bytes: Some(spread(seed + 1) * 1e3),
        sent_bytes_max: Some(spread(seed + 1) * 2e3),
        received_total: at_ms,
        sent_total: at_ms,
        ..NicUsageRow::default()
    };
    for nic_index in 0..4 {
        usage.nics.push(nic(entity::child_row(&owner, "nic", &format!("eth{nic_index}")), nic_index));
    }
    usage.storage.push(StorageUsageRow {
        at_ms,
        storage: entity::child_row(&owner, "storage", "/srv").entity,
        ms: MINUTE_MS,
        used_mib: 1 << 20,
        available_mib: 1 << 20,
    });
    for (index, (vm, epoch)) in vms.iter().enumerate() {
        let (seed, epoch) = (index as i64 + 10, *epoch);
        usage.vms.push(VmUsageRow {
            at_ms,
            vm: entity::vm_id(vm.0),
            epoch,
            ms: MINUTE_MS,
            cpu: percent(seed),
            cpu_max: percent(seed + 1),
            cpu_devices: percent(seed + 2),
            memory: percent(seed + 3),
            memory_max: percent(seed + 3),
        });
        let owner = format!("vm/{vm}");
        usage.disks.push(DiskUsageRow {
            at_ms,
            disk: entity::child_row(&owner, "disk", "root").entity,
            ms: MINUTE_MS,
            at_end: 1,
            read_bytes: Some(spread(seed) * 1e3),
            read_bytes_max: Some(spread(seed) * 3e3),
            written_bytes: Some(spread(seed + 5) * 1e3),
            written_bytes_max: Some(spread(seed + 5) * 3e3),
            read_seconds: Some(spread(seed) / 1e7),
            read_seconds_max: Some(spread(seed) / 1e6),
            reads_total: at_ms,
            writes_total: at_ms,
            allocated_mib: Some(9000),
            size_mib: Some(10_240),
            ..DiskUsageRow::default()
        });
        usage.nics.push(nic(entity::child_row(&owner, "nic", "lan"), seed));
    }
    usage
}

pub async fn run(args: &HistoryArgs) -> anyhow::Result<()> {
    let now_ms = follow::now_ms() / HOUR_MS * HOUR_MS;
    let begin_ms = now_ms - args.hours * HOUR_MS;
    let retention = Retention { minutes_ms: 48 * HOUR_MS, hours_ms: 60 * DAY_MS, days_ms: 1826 * DAY_MS };
    for url in &args.databases {
        let is_file = url.starts_with("sqlite:");
        if let Some(path) = url.strip_prefix("sqlite:") {
            for suffix in ["", "-wal", "-shm"] {
                let _ = std::fs::remove_file(format!("{path}{suffix}"));
            }
        }
        let database = Database::open(url, true).await?;
        database.ensure_site(SiteId(Uuid::from_u128(1))).await?;
        let mut synthetic = SyntheticSite::new(args, begin_ms)?;
        database.write(&std::mem::take(&mut synthetic.rows)).await?;
        let (hosts, vms) =
            (synthetic.hosts(), synthetic.fold.state.vms.iter().map(|(id, vm)| (*id, vm.permit)).collect::<Vec<_>>());
        let vms_on = |host: &HostId| {
            let permits_on_host =
                vms.iter().filter_map(|(vm, permit)| permit.filter(|permit| permit.host == *host).map(|it| (*vm, it)));
            permits_on_host.map(|(vm, permit)| (vm, permit.epoch.0 as i64)).collect()
        };
        let vms_by_host: BTreeMap<u64, Vec<(VmId, i64)>> = hosts.iter().map(|host| (host.0, vms_on(host))).collect();
        let entities_by_host = entities(&vms_by_host);
        let (began, mut rows) = (Instant::now(), 0);
        for minute in 1..=args.hours * 60 {
            let at_ms = begin_ms + minute * MINUTE_MS;
            let completed_periods = synthetic.history.complete_periods(at_ms);
            rows += completed_periods.vm_minutes.len()
                + completed_periods.host_minutes.len()
                + completed_periods.vm_hours.len();
            database.write(&Rows { completed_periods, ..Rows::default() }).await?;
            for (host, vms) in &vms_by_host {
                let mut usage = synthetic_usage(*host, vms, at_ms);
                if minute == 1 {
                    usage.entities = entities_by_host[host].clone();
                }
                rows += 2 + usage.vms.len() + usage.disks.len() + usage.nics.len();
                let metered = MinuteUsage { ends_ms: at_ms, usage, last_sample_id: minute.unsigned_abs() };
                database.write_usage(entity::host_id(*host), &metered).await?;
            }
            if minute % 60 == 2 {
                database.aggregate(at_ms, retention).await?;
            }
            if minute % 20 == 0 {
                let rate = rows as f64 / began.elapsed().as_secs_f64();
                eprintln!("{minute} of {} minutes, {rows} rows, {rate:.0} rows/s", args.hours * 60);
            }
        }
        let write_duration = began.elapsed();
        database.aggregate(now_ms + DAY_MS, Retention { minutes_ms: 4 * DAY_MS, ..retention }).await?;
        database.analyze().await?;
        let size = match url.strip_prefix("sqlite:") {
            Some(path) => std::fs::metadata(path)?.len() as f64,
            None => database.query("SELECT pg_database_size(current_database()) AS bytes").await?[1][0].parse()?,
        };
        println!(
            "{}: {} hosts, {} VMs, {} hours: {rows} rows in {:.0} s ({:.0} rows/s, {:.0} times real time), {:.2} GB",
            if is_file { "SQLite" } else { "PostgreSQL" },
            args.hosts,
            args.vms,
            args.hours,
            write_duration.as_secs_f64(),
            rows as f64 / write_duration.as_secs_f64(),
            args.hours as f64 * 3600.0 / write_duration.as_secs_f64(),
            size / 1e9,
        );
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN).set_header(["report", "rows", "seconds"]);
        for (report_name, ovirt_query, sqlite_query) in REPORTS {
            let sql = if is_file { sqlite_query } else { ovirt_query };
            let sql =
                sql.replace("$NOW", &format!("to_timestamp({})", now_ms / 1000)).replace("$MS", &now_ms.to_string());
            let started = Instant::now();
            let result = tokio::time::timeout(Duration::from_secs(args.patience), database.query(&sql)).await;
            let rows = match result {
                Ok(rows) => rows.with_context(|| report_name.to_owned())?.len().saturating_sub(1).to_string(),
                Err(_) => "timed out".to_owned(),
            };
            table.add_row([report_name.to_owned(), rows, format!("{:.2}", started.elapsed().as_secs_f64())]);
        }
        println!("{table}");
    }
    Ok(())
}

/// Names of devices, by host.
fn entities(vms_by_host: &BTreeMap<u64, Vec<(VmId, i64)>>) -> BTreeMap<u64, Vec<dwh::rows::EntityRow>> {
    let rows_of_host = |host: &u64, vms: &Vec<(VmId, i64)>| {
        let owner = format!("host/{host}");
        let nics = (0..4).map(|nic_index| entity::child_row(&owner, "nic", &format!("eth{nic_index}")));
        let host_rows = nics.chain([entity::child_row(&owner, "storage", "/srv")]);
        let vm_rows = vms.iter().flat_map(|(vm, _)| {
            let owner = format!("vm/{vm}");
            [entity::child_row(&owner, "disk", "root"), entity::child_row(&owner, "nic", "lan")]
        });
        host_rows.chain(vm_rows).collect()
    };
    vms_by_host.iter().map(|(host, vms)| (*host, rows_of_host(host, vms))).collect()
}
