//! Compares minutes, hours and days with sums over the samples, across a reboot, a gap and a clock step.

use std::collections::BTreeMap;

use dwh::aggregate::Retention;
use dwh::database::Database;
use dwh::entity;
use dwh::meter::{MinuteUsage, SampleAggregator};
use dwh::report::Period;
use dwh::rows::{CompletedPeriods, HostHourRow, HostRow, Rows, VmHourRow, VmRow};
use dwh::tally::{DAY_MS, HOUR_MS, StatusClass};
use hostd_api::chart::{ChartSubject, HistoryQuery};
use hostd_api::report::ReportKind;
use hostd_api::sample::{CpuTimes, DiskSample, HostSample, SAMPLE_PERIOD_MS, Sample, VcpuSample, VmSample};
use hostd_api::usage::SampleInterval;
use proptest::prelude::*;
use serde_json::json;
use statemachine::command::Command;
use statemachine::state::StopMode;
use statemachine::{BootId, Epoch, VmId};
use uuid::Uuid;

use super::postgres::Postgres;
use super::{block_on, open, reports, site};

const HOST: u64 = 5;
const KEEP: Retention = Retention { minutes_ms: 50 * HOUR_MS, hours_ms: 60 * DAY_MS, days_ms: 1826 * DAY_MS };

fn vm() -> VmId {
    VmId(Uuid::from_u128(77))
}

/// A host with one guest, whose load varies between samples.
struct World {
    clock_ms: i64,
    uptime_ms: u64,
    boot: u128,
    epoch: u64,
    run_ms: u64,
    busy_ms: u64,
    next: u64,
    /// The delay of every second sample.
    late_ms: u64,
}

impl World {
    fn new(clock_ms: i64) -> World {
        World { clock_ms, uptime_ms: 1_000_000, boot: 1, epoch: 7, run_ms: 0, busy_ms: 0, next: 0, late_ms: 0 }
    }

    fn sample(&mut self) -> Sample {
        self.next += 1;
        self.clock_ms += SAMPLE_PERIOD_MS as i64;
        let late = if self.next.is_multiple_of(2) { self.late_ms as i64 } else { -(self.late_ms as i64) };
        let ms = SAMPLE_PERIOD_MS.saturating_add_signed(late);
        self.uptime_ms += ms;
        let percent = self.next * 7 % 100;
        self.run_ms += ms * percent / 100;
        self.busy_ms += ms * percent / 50;
        let cpu = CpuTimes { user_ms: self.busy_ms, idle_ms: self.uptime_ms * 4 - self.busy_ms, ..CpuTimes::default() };
        let guest = VmSample {
            epoch: Epoch(self.epoch),
            user_ms: self.run_ms,
            vcpus: vec![VcpuSample { run_ms: self.run_ms, wait_ms: 0 }],
            disks: [1, 2]
                .map(|kb| (format!("d{kb}"), DiskSample { read_bytes: self.uptime_ms * kb, ..DiskSample::default() }))
                .into(),
            ..VmSample::default()
        };
        Sample {
            id: self.next,
            at: jiff::Timestamp::from_millisecond(self.clock_ms + 3).expect("a time"),
            boot: BootId(Uuid::from_u128(self.boot)),
            uptime_ms: self.uptime_ms,
            host: HostSample {
                cpu,
                memory_total_bytes: 1 << 30,
                memory_available_bytes: 1 << 29,
                ..HostSample::default()
            },
            nics: BTreeMap::new(),
            storage: BTreeMap::new(),
            vms: BTreeMap::from([(vm(), guest)]),
        }
    }

    /// Reboots the host after a delay, and restarts its guest.
    fn reboot(&mut self, after_ms: i64) {
        self.clock_ms += after_ms;
        (self.uptime_ms, self.run_ms, self.busy_ms) = (0, 0, 0);
        self.boot += 1;
        self.epoch += 1;
    }
}

/// The vCPU time between consecutive samples, and the total time measured.
fn direct(samples: &[Sample]) -> (f64, u64) {
    let spans = samples.windows(2).filter_map(|two| SampleInterval::between(&two[0], &two[1]));
    spans.fold((0.0, 0), |(ran, ms), span| {
        let usage = span.vms().next().expect("the guest").1;
        (ran + usage.cpu_percent * span.duration_ms as f64 / 100.0, ms + span.duration_ms)
    })
}

async fn write(database: &Database, metered: &[MinuteUsage]) {
    for minute in metered {
        database.write_usage(entity::host_id(HOST), minute).await.expect("written");
    }
}

/// Records that the host and the guest were up in these hours.
async fn was_up(database: &Database, from_ms: i64, hours: i64) {
    let vm_hours = (0..hours).map(|hour| VmHourRow {
        at_ms: from_ms + hour * HOUR_MS,
        vm: entity::vm_id(vm().0),
        status: StatusClass::Up as i64,
        status_ms: HOUR_MS,
        host: Some(entity::host_id(HOST)),
        version: 1,
    });
    let host_hours = (0..hours).map(|hour| HostHourRow {
        at_ms: from_ms + hour * HOUR_MS,
        host: entity::host_id(HOST),
        status: StatusClass::Up as i64,
        status_ms: HOUR_MS,
        ..HostHourRow::default()
    });
    let completed_periods = CompletedPeriods {
        vm_hours: vm_hours.collect(),
        host_hours: host_hours.collect(),
        ..CompletedPeriods::default()
    };
    database.write(&Rows { completed_periods, ..Rows::default() }).await.expect("written");
}

/// Records the names of the host and the guest.
async fn named(database: &Database) {
    let hosts = vec![HostRow { host: HOST as i64, seq: 1, name: "h1".into(), memory_mib: 1024, ..HostRow::default() }];
    let vms = vec![VmRow { vm: vm().0.to_string(), seq: 2, name: "web".into(), ..VmRow::default() }];
    let entities = vec![entity::host_row(site(), HOST), entity::vm_row(vm().0)];
    database.write(&Rows { entities, hosts, vms, ..Rows::default() }).await.expect("written");
}

async fn sums(database: &Database, table: &str) -> (f64, i64, f64) {
    let sql = format!("SELECT SUM(cpu * ms) / 100, CAST(SUM(ms) AS BIGINT), MAX(cpu_max) FROM {table} WHERE ms > 0");
    let row = database.query(&sql).await.expect("readable").pop().expect("a row");
    (row[0].parse().expect("a number"), row[1].parse().expect("a number"), row[2].parse().expect("a number"))
}

/// The samples include a reboot in the middle of an hour, and a gap.
#[test]
fn hours_and_days_agree_with_the_samples() {
    // Start at 22:00, so that the samples cross midnight.
    let begin = 20_000 * DAY_MS + 22 * HOUR_MS;
    let mut world = World { late_ms: 4000, ..World::new(begin) };
    let mut samples: Vec<Sample> = (0..500).map(|_| world.sample()).collect();
    world.reboot(47_000);
    world.clock_ms = world.clock_ms / 15_000 * 15_000;
    samples.extend((0..300).map(|_| world.sample()));
    // These samples are lost.
    (0..20).for_each(|_| drop(world.sample()));
    samples.extend((0..300).map(|_| world.sample()));
    let (ran_ms, measured_ms) = direct(&samples);
    let (ran_first_ms, _) = direct(&samples[..240]);
    let (home, server) = (tempfile::tempdir().expect("a directory"), Postgres::start());
    block_on(async {
        let second = Database::open(&server.url(), true).await.expect("it opens");
        second.ensure_site(site()).await.expect("its site");
        for database in [open(home.path()).await, second] {
            let mut meter = SampleAggregator::new(HOST);
            let metered: Vec<MinuteUsage> =
                samples.iter().cloned().flat_map(|sample| meter.add_sample(sample)).collect();
            write(&database, &metered).await;
            was_up(&database, begin, 6).await;
            named(&database).await;
            // An hour is aggregated when it has ended, and again when data arrives late.
            database.aggregate(begin + 2 * HOUR_MS, KEEP).await.expect("made");
            database.aggregate(begin + 30 * HOUR_MS, KEEP).await.expect("made");
            for table in ["vm_minute", "vm_hour", "vm_day"] {
                let (ran, ms, max) = sums(&database, table).await;
                // The last minute may not be over.
                let remainder = measured_ms as i64 - ms;
                assert!((0..60_000).contains(&remainder), "{table}: {ms} of {measured_ms} ms");
                assert!((ran_ms - ran).abs() <= remainder as f64 + 1.0, "{table}: {ran} of {ran_ms} ms");
                assert!((max - 99.0).abs() < 0.1, "{table}: {max}");
            }
            let first = format!("SELECT SUM(cpu * ms) / 100 FROM vm_hour WHERE at_ms = {begin}");
            let ran: f64 = database.query(&first).await.expect("readable")[1][0].parse().expect("a number");
            assert!((ran_first_ms - ran).abs() < 1.0, "the first hour: {ran} of {ran_first_ms} ms");
            let period = Period { from_ms: begin, to_ms: begin + DAY_MS };
            assert!(
                database.report_uptime(false, period).await.expect("a report").rows.is_empty(),
                "no log was written"
            );
            assert!(database.report_uptime(true, period).await.expect("a report").rows.is_empty());
            assert!(database.report_changes(period).await.expect("a report").rows.is_empty());
            let top = database.report_top(period, 5).await.expect("a report").json();
            assert_eq!((&top[0]["name"], top.as_array().map(Vec::len)), (&json!("web"), Some(1)), "{top}");
            assert_eq!(top[0]["disk_bytes_per_s"].as_f64().map(f64::round), Some(3000.0), "both disks: {top}");
            let capacity = database.report_capacity(period).await.expect("a report").json();
            assert_eq!(
                (&capacity[0]["name"], &capacity[0]["memory_percent_max"]),
                (&json!("h1"), &json!(50.0)),
                "{capacity}"
            );
            let days = database.query("SELECT at_ms FROM vm_day ORDER BY at_ms").await.expect("readable");
            assert_eq!(days.len(), 3, "a title and two days: {days:?}");

            let chart = async |of, days: u32| {
                let request = HistoryQuery { of, minutes: days * 24 * 60 };
                database.chart(request, begin + 30 * HOUR_MS).await.expect("a chart").points
            };
            let (week, year) = (chart(ChartSubject::Vm(vm()), 7).await, chart(ChartSubject::Vm(vm()), 365).await);
            assert_eq!((week.len(), year.len(), week[0].at), (5, 2, (begin + HOUR_MS) as u64));
            let first_ms = direct(&samples[..240]).1 as f64;
            assert!((week[0].cpu_percent - 100.0 * ran_first_ms / first_ms).abs() < 0.01, "{week:?}");
            assert_eq!(year[1].read_bytes_per_s.map(f64::round), Some(3000.0), "both disks");
            let host = chart(ChartSubject::Host(statemachine::HostId(HOST)), 30).await[0];
            assert_eq!((host.memory_percent, host.read_bytes_per_s), (Some(50.0), None));
        }
    });
}

#[test]
fn a_backward_clock_step_loses_only_the_repeated_time() {
    let begin = 20_000 * DAY_MS;
    let mut world = World::new(begin);
    let mut samples: Vec<Sample> = (0..40).map(|_| world.sample()).collect();
    world.clock_ms -= 120_000;
    samples.extend((0..40).map(|_| world.sample()));
    let mut meter = SampleAggregator::new(HOST);
    let metered: Vec<MinuteUsage> = samples.into_iter().flat_map(|sample| meter.add_sample(sample)).collect();
    let home = tempfile::tempdir().expect("a directory");
    block_on(async {
        let database = open(home.path()).await;
        write(&database, &metered).await;
        let (_, ms, _) = sums(&database, "vm_minute").await;
        // 80 samples span 79 intervals of 15 seconds. Two minutes occurred twice, and count once.
        assert_eq!(ms, 79 * 15_000 - 120_000);
    });
}

#[test]
fn expired_minutes_and_hours_are_deleted_and_days_remain() {
    let begin = 20_000 * DAY_MS;
    let mut world = World::new(begin);
    let mut meter = SampleAggregator::new(HOST);
    let metered: Vec<MinuteUsage> = (0..480).flat_map(|_| meter.add_sample(world.sample())).collect();
    let home = tempfile::tempdir().expect("a directory");
    block_on(async {
        let database = open(home.path()).await;
        write(&database, &metered).await;
        was_up(&database, begin, 2).await;
        database.aggregate(begin + 3 * HOUR_MS, KEEP).await.expect("made");
        was_up(&database, begin + 99 * DAY_MS, 1).await;
        database.aggregate(begin + 100 * DAY_MS, KEEP).await.expect("made");
        let count = async |table: &str| {
            let sql = format!("SELECT COUNT(*) FROM {table} WHERE at_ms < {}", begin + DAY_MS);
            database.query(&sql).await.expect("readable")[1][0].clone()
        };
        assert_eq!(
            (count("vm_minute").await, count("vm_hour").await, count("vm_day").await),
            ("0".into(), "0".into(), "1".into())
        );
    });
}

/// A rebuild writes every hour again, also those whose minutes or whose own rows have expired.
#[test]
fn a_rebuild_keeps_the_usage_of_old_hours_and_days() {
    let mut log = super::log::Log::new();
    log.now_ms = 2 * DAY_MS.unsigned_abs();
    log.root(Command::VmStop { vm: log.vm(), mode: StopMode::PowerOff });
    let (mut world, mut meter) = (World::new(HOUR_MS), SampleAggregator::new(1));
    let metered: Vec<MinuteUsage> = (0..480).flat_map(|_| meter.add_sample(world.sample())).collect();
    let home = tempfile::tempdir().expect("a directory");
    block_on(async {
        let database = open(home.path()).await;
        database.write(&super::merged(&super::rows_of(&log))).await.expect("written");
        write(&database, &metered).await;
        let usage = "SELECT ms, cpu, vms FROM host_day WHERE ms > 0";
        database.aggregate(DAY_MS + HOUR_MS, KEEP).await.expect("aggregated");
        let expected = database.query(usage).await.expect("readable");
        assert_eq!(expected.len(), 2, "a title and one day: {expected:?}");
        // First the retention of minutes ends within a measured hour, then all hours have expired.
        for now_ms in [KEEP.minutes_ms + HOUR_MS * 3 / 2, 100 * DAY_MS] {
            // The first round deletes what has expired, and the second aggregates without it.
            for _ in 0..2 {
                database.rebuild().await.expect("rebuilt");
                database.aggregate(now_ms, KEEP).await.expect("aggregated");
            }
            assert_eq!(database.query(usage).await.expect("readable"), expected, "at {now_ms} ms");
        }
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// The minutes are the same wherever a reader stops and resumes with the last sample of a complete minute.
    #[test]
    fn minutes_do_not_depend_on_how_samples_are_read(breaks in prop::collection::vec(1_usize..90, 1..8)) {
        let mut world = World::new(20_000 * DAY_MS);
        let samples: Vec<Sample> = (0..200).map(|_| world.sample()).collect();
        let mut whole = SampleAggregator::new(HOST);
        let expected: BTreeMap<i64, MinuteUsage> =
            samples.iter().cloned().flat_map(|sample| whole.add_sample(sample)).map(|minute| (minute.ends_ms, minute)).collect();
        let (mut actual, mut from) = (BTreeMap::new(), 0);
        for length in breaks.into_iter().chain([usize::MAX]) {
            let (mut meter, since) = (SampleAggregator::new(HOST), from);
            let read = samples.iter().filter(|sample| sample.id >= since).take(length).cloned();
            for minute in read.flat_map(|sample| meter.add_sample(sample)) {
                from = minute.last_sample_id;
                actual.insert(minute.ends_ms, minute);
            }
        }
        prop_assert_eq!(actual, expected);
    }
}

/// Reports select columns by name, and some combine the hourly and daily views by column order.
#[test]
fn ovirts_views_have_the_columns_that_its_reports_read() {
    let server = Postgres::start();
    block_on(async {
        let database = Database::open(&server.url(), true).await.expect("it opens");
        database.ensure_site(site()).await.expect("its site");
        let columns = "SELECT table_name, string_agg(column_name || ' ' || udt_name, ', ' ORDER BY ordinal_position) FROM information_schema.columns \
                       WHERE table_name LIKE 'v4_5_%' GROUP BY table_name ORDER BY table_name";
        let actual = database.query(columns).await.expect("readable");
        let actual: String = actual[1..].iter().map(|row| format!("{}: {}\n", row[0], row[1])).collect();
        let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/warehouse/ovirt.txt");
        if std::env::var_os("QUORATE_WRITE_GOLDEN").is_some() {
            std::fs::write(golden, &actual).expect("written");
        }
        assert_eq!(actual, std::fs::read_to_string(golden).expect("readable"), "this change breaks users' reports");
        for line in actual.lines() {
            let view = line.split(':').next().expect("a name");
            database.query(&format!("SELECT * FROM {view} LIMIT 5")).await.expect(view);
        }
    });
}

/// An hour has a row for each status, and each has the usage of the whole hour.
#[test]
fn an_hour_with_two_statuses_counts_once_in_reports() {
    let (begin, home) = (20_000 * DAY_MS, tempfile::tempdir().expect("a directory"));
    let mut world = World::new(begin);
    // The guest is idle in the second hour.
    let mut samples: Vec<Sample> = (0..240).map(|_| world.sample()).collect();
    let (run_ms, busy_ms) = (world.run_ms, world.busy_ms);
    for _ in 0..241 {
        let mut sample = world.sample();
        sample.vms.values_mut().for_each(|guest| guest.vcpus[0].run_ms = run_ms);
        sample.host.cpu = CpuTimes { user_ms: busy_ms, idle_ms: world.uptime_ms * 4 - busy_ms, ..CpuTimes::default() };
        samples.push(sample);
    }
    let (ran_ms, measured_ms) = direct(&samples[..480]);
    let mut meter = SampleAggregator::new(HOST);
    let metered: Vec<MinuteUsage> = samples.into_iter().flat_map(|sample| meter.add_sample(sample)).collect();
    block_on(async {
        let database = open(home.path()).await;
        write(&database, &metered).await;
        was_up(&database, begin, 2).await;
        named(&database).await;
        let (at_ms, status, status_ms) = (begin, 2, 1000);
        let vm_hours = vec![VmHourRow { at_ms, vm: entity::vm_id(vm().0), status, status_ms, host: None, version: 1 }];
        let host_hours =
            vec![HostHourRow { at_ms, host: entity::host_id(HOST), status, status_ms, ..HostHourRow::default() }];
        let completed_periods = CompletedPeriods { vm_hours, host_hours, ..CompletedPeriods::default() };
        database.write(&Rows { completed_periods, ..Rows::default() }).await.expect("written");
        database.aggregate(begin + 3 * HOUR_MS, KEEP).await.expect("made");

        let period = Period { from_ms: begin, to_ms: begin + DAY_MS };
        let top = database.report_top(period, 5).await.expect("a report").json();
        let capacity = database.report_capacity(period).await.expect("a report").json();
        let percent = 100.0 * ran_ms / measured_ms as f64;
        // The guest's time counts twice on the host, which has four CPUs.
        for (reported, expected) in [
            (&top[0]["cpu_percent"], percent),
            (&top[0]["disk_bytes_per_s"], 3000.0),
            (&capacity[0]["cpu_percent"], percent / 2.0),
        ] {
            assert!((reported.as_f64().expect("a number") - expected).abs() < 0.1, "{reported}, not {expected}");
        }
    });
}

#[test]
fn usage_is_reported_after_its_hours_have_expired() {
    let (begin, home) = (20_000 * DAY_MS, tempfile::tempdir().expect("a directory"));
    let (mut world, mut meter) = (World::new(begin), SampleAggregator::new(HOST));
    let samples: Vec<Sample> = (0..241).map(|_| world.sample()).collect();
    let (ran_ms, measured_ms) = direct(&samples[..240]);
    let metered: Vec<MinuteUsage> = samples.into_iter().flat_map(|sample| meter.add_sample(sample)).collect();
    block_on(async {
        let database = open(home.path()).await;
        write(&database, &metered).await;
        was_up(&database, begin, 1).await;
        named(&database).await;
        database.aggregate(begin + 90 * DAY_MS, KEEP).await.expect("aggregated");
        assert_eq!(database.query("SELECT COUNT(*) FROM vm_hour").await.expect("readable")[1], ["0"]);
        let usage = reports::report(&database, ReportKind::Usage, begin + 90 * DAY_MS, None).await;
        for percent in
            [usage.rows[0]["cpu_percent"].as_f64().expect("a number"), reports::values(&usage, "cpu_percent")[0]]
        {
            assert!((percent - 100.0 * ran_ms / measured_ms as f64).abs() < 0.1, "{percent}");
        }
    });
}
