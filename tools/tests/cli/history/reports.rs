//! Compares each kind of `quorate report` with the record of the long script.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::record::ModelVmState::{Missing, Stopped, Unknown, Up};
use super::record::{Comparison, ModelVmState, Range, Record, SAMPLE_S};
use super::rig::{GUEST_BYTES_PER_S, HOSTS, Rig};

const BARS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const BUCKETS: u32 = 24;
const EXISTING: &[ModelVmState] = &[Stopped, Up, Missing, Unknown];

/// The reports of one warehouse.
pub(crate) struct Reports<'a> {
    pub rig: &'a Rig,
    pub record: &'a Record,
    pub name: String,
    pub url: String,
    pub comparison: &'a mut Comparison,
}

fn row<'a>(rows: &'a [Value], name: &str) -> &'a Value {
    rows.iter().find(|row| row["name"] == name).unwrap_or(&Value::Null)
}

fn names(rows: &[Value]) -> Vec<&str> {
    rows.iter().filter_map(|row| row["name"].as_str()).collect()
}

/// The word at `index` of a cell such as `2.0 VMs, at most 3 vCPUs`, as a number.
fn number_in(cell: &Value, index: usize) -> Value {
    json!(cell.as_str().and_then(|text| text.split(' ').nth(index)?.parse::<f64>().ok()))
}

/// Cuts the cell out by its offset, because an empty bar is a space.
fn timeline_in(table: &str, name: &str) -> Option<String> {
    let mut lines = table.lines().map(str::trim_start);
    let offset = lines.next()?.find("TIMELINE")?;
    let line = lines.find(|line| line.split(' ').next() == Some(name))?;
    Some(line.chars().skip(offset).take(BUCKETS as usize).collect())
}

impl Reports<'_> {
    fn run_report(&self, kind: &str, period: Range, format: &str) -> Result<String, String> {
        let [from, to] = [period.0, period.1].map(|at_s| Timestamp::from_millisecond((at_s * 1000.0) as i64).unwrap());
        self.rig.hosts[0].try_to(&format!("report {kind} --database {} --from {from} --to {to} -o {format}", self.url))
    }

    /// A failed report is a mismatch, and has no rows.
    fn report(&mut self, kind: &str, period: Range) -> Vec<Value> {
        let output = self.run_report(kind, period, "json");
        let rows = output.and_then(|text| serde_json::from_str::<Vec<Value>>(&text).map_err(|error| error.to_string()));
        rows.unwrap_or_else(|error| {
            self.comparison.add(&format!("{}: report {kind}", self.name), "rows", &error, false);
            Vec::new()
        })
    }

    /// The possible share of uptime in percent, and whether there may be no time to take a share of.
    fn up_percent(&self, subject: &str, period: Range) -> (Range, bool) {
        let tolerance_s = self.record.tolerance_s(period);
        let up = self.record.seconds(subject, &[Up], period).widened(tolerance_s);
        let down = self.record.seconds(subject, &[Missing, Unknown], period).widened(tolerance_s);
        (Range(100.0 * up.0 / (up.0 + down.1), 100.0 * up.1 / (up.1 + down.0)), up.0 + down.0 <= 0.0)
    }

    /// `report hosts` and `report uptime`.
    pub(crate) fn compare_uptime(&mut self, label: &str, period: Range) {
        let record = self.record;
        let vms = record.vms.keys().map(String::as_str).filter(|vm| record.seconds(vm, EXISTING, period).0 > 0.0);
        for (kind, subjects) in [("hosts", HOSTS.to_vec()), ("uptime", vms.collect())] {
            let rows = self.report(kind, period);
            let prefix = format!("{}: report {kind} ({label})", self.name);
            self.comparison.equal(&format!("{prefix} names"), &subjects[..], &names(&rows)[..]);
            let table = self.run_report(kind, period, "table").unwrap_or_default();
            for subject in subjects {
                let prefix = format!("{prefix} {subject}");
                self.compare_uptime_row(&prefix, subject, period, row(&rows, subject));
                self.compare_timeline(&prefix, subject, period, &timeline_in(&table, subject).unwrap_or_default());
            }
        }
    }

    fn compare_uptime_row(&mut self, prefix: &str, subject: &str, period: Range, row: &Value) {
        let record = self.record;
        let seconds = |state| record.seconds(subject, &[state], period);
        for (column, state) in [
            ("up_s", Up),
            ("resting_s", Stopped),
            ("unknown_s", Unknown),
            ("missing_s", Missing),
            ("longest_s", Missing),
        ] {
            let expected = seconds(state).widened(record.tolerance_s(period));
            self.comparison.within(&format!("{prefix} {column}"), expected, &row[column]);
        }
        let (percent, may_be_empty) = self.up_percent(subject, period);
        if !(may_be_empty && row["up_percent"].is_null()) {
            self.comparison.within(&format!("{prefix} up_percent"), percent, &row["up_percent"]);
        }
        // Only a setup or a recovery is in the log as an outage, in up to three parts. A requested start is none.
        let most = if seconds(Missing).1 > 0.0 { 3.0 * (record.outages_in(period) + 1.0) } else { 0.0 };
        self.comparison.within(&format!("{prefix} outages"), Range(0.0, most), &row["outages"]);
    }

    fn compare_timeline(&mut self, prefix: &str, subject: &str, period: Range, timeline: &str) {
        let width_s = (period.1 - period.0) / f64::from(BUCKETS);
        let is_wrong = |(index, bar): &(u32, char)| {
            let from_s = period.0 + f64::from(*index) * width_s;
            let (percent, may_be_empty) = self.up_percent(subject, Range(from_s, from_s + width_s));
            let levels = (percent.0 * 0.08).floor() as usize..=(percent.1 * 0.08).ceil() as usize;
            BARS.iter().position(|it| it == bar).map_or(!may_be_empty, |level| !levels.contains(&level))
        };
        let wrong: Vec<(u32, char)> = (0..BUCKETS).zip(timeline.chars()).filter(is_wrong).collect();
        let is_match = wrong.is_empty() && timeline.chars().count() == BUCKETS as usize;
        self.comparison.add(
            &format!("{prefix} timeline"),
            "no wrong bar",
            &format!("[{timeline}] {wrong:?}"),
            is_match,
        );
    }

    /// `report top` and `report capacity`. Both leave out an aggregated hour that began before their period.
    pub(crate) fn compare_usage(&mut self, period: Range) {
        let hours = Range((period.0 / 3600.0).floor() * 3600.0, period.1);
        let top = self.report("top", hours);
        self.compare_top(&top, period);
        let capacity = self.report("capacity", hours);
        for host in HOSTS {
            self.compare_host(host, row(&capacity, host), period);
        }
        self.compare_domain(&capacity);
    }

    fn compare_top(&mut self, rows: &[Value], period: Range) {
        let record = self.record;
        let prefix = format!("{}: report top", self.name);
        let never_ran = |name: &&str| record.vms.get(*name).is_none_or(|vm| vm.starts == 0);
        let unexpected: Vec<&str> = names(rows).into_iter().filter(never_ran).collect();
        self.comparison.equal(&format!("{prefix} VMs that never ran"), Vec::new(), unexpected);
        let is_sorted = rows.is_sorted_by(|one, next| one["cpu_percent"].as_f64() >= next["cpu_percent"].as_f64());
        self.comparison.equal(&format!("{prefix} is sorted by CPU usage"), true, is_sorted);
        for (name, vm) in &record.vms {
            // The sample before and the sample after each run or outage are not measured.
            let up = record.seconds(name, &[Up], period);
            let measured_s = up.0 - 2.0 * SAMPLE_S * (f64::from(vm.starts) + record.outages_in(period));
            let row = row(rows, name);
            if row.is_null() && measured_s <= 0.0 {
                continue;
            }
            // A frozen guest is measured too, and does nothing.
            let frozen_s = if vm.is_ha { record.seconds(name, &[Unknown], period).1 } else { 0.0 };
            let active_share = measured_s.max(0.0) / (up.1 + frozen_s + SAMPLE_S * f64::from(vm.starts));
            // The limits allow for a slow boot, and for timer interrupts that are lost or late on a busy machine.
            let cpu =
                Range(0.2 * vm.idle_cpu_percent * active_share, (110.0 * vm.cpu_s / measured_s.max(1.0)).min(100.0));
            let mean = row["cpu_percent"].as_f64().unwrap_or_default();
            let disk = Range(0.75 * GUEST_BYTES_PER_S * active_share, 1.25 * GUEST_BYTES_PER_S);
            for (column, expected) in
                [("cpu_percent", cpu), ("cpu_percent_max", Range(mean, 100.0)), ("disk_bytes_per_s", disk)]
            {
                self.comparison.within(&format!("{prefix} {name} {column}"), expected, &row[column]);
            }
            // The guests have no balloon driver and no NIC.
            for column in ["memory_percent", "network_bytes_per_s"] {
                self.comparison.equal(&format!("{prefix} {name} {column}"), &Value::Null, &row[column]);
            }
        }
    }

    fn compare_host(&mut self, host: &str, row: &Value, period: Range) {
        let record = self.record;
        let prefix = format!("{}: report capacity {host}", self.name);
        let capacity = &self.rig.show(&format!("host show {host}"))["capacity"];
        let expected = json!(format!("{} threads, {} MiB", capacity["cpu_threads"], capacity["memory_mib"]));
        self.comparison.equal(&format!("{prefix} capacity"), &expected, &row["capacity"]);

        // Guests are counted at the end of each minute, and a minute weighs as much as the host was up in it.
        let guests: Vec<_> = record.vms.iter().filter(|(_, vm)| vm.host == host).collect();
        let (mut counted, mut up_s, mut most) = (Range(0.0, 0.0), 0.0, Range(0.0, 0.0));
        for minute in (period.0 / 60.0).ceil() as i64..=(period.1 / 60.0) as i64 {
            let end_s = minute as f64 * 60.0;
            let weight_s = record.seconds(host, &[Up], Range(end_s - 60.0, end_s)).1;
            let mut placed = Range(0.0, 0.0);
            for (name, _) in &guests {
                let seconds = record.seconds(name, &[Up, Missing, Unknown], Range(end_s - 1.0, end_s));
                placed = Range(placed.0 + seconds.0.floor(), placed.1 + seconds.1.ceil());
            }
            counted = Range(counted.0 + placed.0 * weight_s, counted.1 + placed.1 * weight_s);
            up_s += weight_s;
            most = Range(if weight_s > 59.0 { most.0.max(placed.0) } else { most.0 }, most.1.max(placed.1));
        }
        let unmeasured_s = 2.0 * SAMPLE_S * (record.outages_in(period) + 1.0);
        let vms = Range(counted.0 / up_s, counted.1 / up_s).widened(0.05 + unmeasured_s / up_s);
        self.comparison.within(&format!("{prefix} VMs"), vms, &number_in(&row["taken"], 0));
        // One more: `web` has two vCPUs at times, and `db` may restart on another host after the power cut.
        self.comparison.within(&format!("{prefix} vCPUs"), Range(most.0, most.1 + 1.0), &number_in(&row["taken"], 4));

        // All hosts measure this machine, which may have been idle or busy while a host took no samples.
        let measured = ((record.seconds(host, &[Up], period).0 - unmeasured_s) / (period.1 - period.0)).max(0.01);
        let cpu = Range((record.cpu_percent - 100.0 * (1.0 - measured)) / measured, record.cpu_percent / measured);
        let readings = record.memory_percent.iter().copied();
        let memory = Range(readings.clone().fold(100.0, f64::min), readings.fold(0.0, f64::max));
        for (column, expected) in [("cpu_percent", cpu), ("memory_percent", memory)] {
            self.comparison.within(&format!("{prefix} {column}"), expected.widened(2.0), &row[column]);
            let (highest, mean) = (format!("{column}_max"), row[column].as_f64().unwrap_or_default());
            self.comparison.within(&format!("{prefix} {highest}"), Range(mean, 100.0), &row[&highest]);
        }
    }

    fn compare_domain(&mut self, rows: &[Value]) {
        let record = self.record;
        let prefix = format!("{}: report capacity data", self.name);
        let domains: Vec<Value> = rows.iter().filter(|row| !row["storage_type"].is_null()).cloned().collect();
        self.comparison.equal(&format!("{prefix} is the only domain"), vec!["data"], names(&domains));
        let row = row(rows, "data");
        let sizes: Vec<u32> =
            record.existing_vms().map(|(_, vm)| vm.disk_mib).chain(record.disks.values().copied()).collect();
        let stats = rustix::fs::statvfs(self.rig.dir.path("one")).unwrap();
        for (column, expected) in [
            ("storage_type", json!("shared")),
            ("disks", json!(sizes.len())),
            ("disks_mib", json!(sizes.iter().sum::<u32>())),
            ("capacity", json!(format!("{} MiB", (stats.f_blocks * stats.f_frsize) >> 20))),
        ] {
            self.comparison.equal(&format!("{prefix} {column}"), &expected, &row[column]);
        }
        // Hosts report a change of 1 %, and other programs share the file system.
        let used = 100.0 - 100.0 * stats.f_bavail as f64 / stats.f_blocks as f64;
        self.comparison.within(
            &format!("{prefix} taken"),
            Range(used, used).widened(3.0),
            &number_in(&row["taken"], 0),
        );
    }

    /// The rows of `report changes` of the kinds that the script recorded.
    pub(crate) fn compare_changes(&mut self, period: Range) {
        let changes = &self.record.changes;
        let prefix = format!("{}: report changes", self.name);
        let mut rows = self.report("changes", period);
        rows.retain(|row| changes.iter().any(|change| change.text.split(' ').next() == row["what"].as_str()));
        self.comparison.equal(&format!("{prefix} rows"), changes.len(), rows.len());
        for (change, row) in changes.iter().zip(&rows) {
            let cells: Vec<&str> =
                ["who", "what", "about", "detail"].iter().filter_map(|it| row[*it].as_str()).collect();
            self.comparison.equal(&prefix, format!("root@host/1 {}", change.text), cells.join(" "));
            let at = row["at"].as_str().and_then(|at| at.parse::<Timestamp>().ok());
            let at_s = json!(at.map(|at| at.as_millisecond() as f64 / 1000.0));
            self.comparison.within(&format!("{prefix} time of {}", change.text), change.at.widened(1.0), &at_s);
        }
    }
}
