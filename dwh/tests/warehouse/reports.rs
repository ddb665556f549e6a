//! The reports of the API, against values computed by hand, in SQLite and PostgreSQL.

use dwh::database::Database;
use dwh::entity;
use dwh::tally::{HOUR_MS, MINUTE_MS};
use hostd_api::report::{ReportKind, ReportRequest, ReportView};
use serde_json::{Value, json};
use sqlx::AssertSqlSafe;
use statemachine::command::{Actor, Command, ProjectChange, ProjectCommand, VmChange};
use statemachine::project::OwnedObject;
use statemachine::state::{ExitReason, GuestStatus, MachineType, RunStrategy, StopMode, VmSpec};
use statemachine::{HostId, ProjectId, VmId};

use super::block_on;
use super::inventory::upgraded;
use super::log::Log;
use super::postgres::Postgres;

pub(crate) async fn report(
    database: &Database,
    kind: ReportKind,
    to_ms: i64,
    projects: Option<Vec<ProjectId>>,
) -> ReportView {
    database.report(&ReportRequest { kind, from_ms: 0, to_ms, count: 10, projects }, None).await.unwrap()
}

pub(crate) fn cells(report: &ReportView, columns: &[&str]) -> Value {
    report.rows.iter().map(|row| columns.iter().map(|it| row[*it].clone()).collect::<Value>()).collect()
}

pub(crate) fn values(report: &ReportView, metric: &str) -> Vec<f64> {
    report.series.iter().filter(|it| it.metric == metric).flat_map(|it| &it.points).map(|it| it.value).collect()
}

/// `blog` owns a stopped VM from 1:00 to 3:00, and `shop` from then on. Each renames it. The host of `db` is lost at
/// 5:00.
fn moved_vm() -> Log {
    let (mut log, machine) = (Log::new(), MachineType::QBios1);
    let spec = VmSpec { vcpus: 2, memory_mib: 512, machine, cdroms: vec![String::new()], ..VmSpec::default() };
    log.root(Command::VmDefine { name: "web".to_owned(), cluster: None, spec, run_strategy: RunStrategy::Manual });
    let vm = log.fold.state.vm_by_name("web").unwrap().0;
    for (name, hour) in [("blog", 1), ("shop", 3)] {
        log.now_ms = hour * HOUR_MS.unsigned_abs();
        let clusters = Some(log.fold.state.clusters.iter().map(|(id, _)| *id).collect());
        let change = ProjectChange { clusters, ..ProjectChange::default() };
        log.root(ProjectCommand::Create { name: name.to_owned(), change }.into());
        let project = log.fold.state.project_by_name(name);
        log.root(ProjectCommand::Assign { objects: vec![OwnedObject::Vm(vm)], project }.into());
        log.root(Command::VmChange {
            vm,
            change: VmChange { name: Some(format!("{name}-vm")), ..VmChange::default() },
        });
    }
    log.now_ms = 5 * HOUR_MS.unsigned_abs();
    log.as_leader(Command::HostLost { host: log.hosts()[1] });
    log
}

#[test]
fn a_project_gets_only_the_time_and_the_name_of_its_ownership() {
    let (log, home, server) = (moved_vm(), tempfile::tempdir().unwrap(), Postgres::start());
    let (state, end_ms) = (&log.fold.state, 6 * HOUR_MS);
    let vm = entity::vm_id(state.vm_by_name("shop-vm").unwrap().0.0);
    block_on(async {
        for url in [format!("sqlite:{}/dwh.db", home.path().display()), server.url()] {
            let database = upgraded(&url, &log).await;
            let site = report(&database, ReportKind::Uptime, end_ms, None).await;
            assert_eq!(
                cells(&site, &["name", "up_s", "missing_s"]),
                json!([["db", 17_000, 3600.0], ["shop-vm", 0, 0.0]])
            );
            assert_eq!(values(&site, "up_percent"), [vec![100.0; 19], vec![0.0; 4]].concat(), "from 0:15 to 6:00");

            let request =
                ReportRequest { kind: ReportKind::Uptime, from_ms: 0, to_ms: end_ms, count: 10, projects: None };
            let response = dwh::report::worker::respond(&url, &request).await.unwrap();
            assert_eq!(response, serde_json::to_string(&Ok::<_, ()>(&site)).unwrap());

            let pool = sqlx::AnyPool::connect(&url).await.unwrap();
            for (minute, cpu) in [(60, 99), (61, 10), (180, 30), (181, 70)] {
                let row = format!("{}, {vm}, 99, 60000, {cpu}", minute * MINUTE_MS);
                let insert = format!("INSERT INTO vm_minute (at_ms, vm, epoch, ms, cpu) VALUES ({row})");
                sqlx::query(AssertSqlSafe(insert)).execute(&pool).await.unwrap();
            }
            for (name, other, seconds, mean, points) in
                [("blog", "shop", 7200, 20.0, vec![10.0, 30.0]), ("shop", "blog", 10_800, 70.0, vec![70.0])]
            {
                let of = |kind| report(&database, kind, end_ms, Some(vec![state.project_by_name(name).unwrap()]));
                let (vm_name, usage) = (format!("{name}-vm"), of(ReportKind::Usage).await);
                assert_eq!(cells(&of(ReportKind::Uptime).await, &["name", "resting_s"]), json!([[vm_name, seconds]]));
                assert_eq!(cells(&usage, &["name", "cpu_percent"]), json!([[vm_name, mean]]));
                assert_eq!(values(&usage, "cpu_percent"), points);
                assert_eq!(cells(&of(ReportKind::Projects).await, &["project"]), json!([[name]]));
                let changes = of(ReportKind::Changes).await;
                let expected = match name {
                    "blog" => [
                        "VM web added to project blog",
                        "VM web renamed to blog-vm",
                        "VM blog-vm removed from project blog",
                    ],
                    _ => ["Project shop created", "VM blog-vm added to project shop", "VM blog-vm renamed to shop-vm"],
                };
                for sentence in expected {
                    assert!(changes.rows.iter().any(|row| row["description"] == sentence), "{}", changes.csv());
                }
                // The VM still had this name when `shop` got it.
                let csv = changes.csv().replace("VM blog-vm ", "");
                assert!(csv.contains(&vm_name) && !csv.contains(other) && !csv.contains("VmDefined"), "{csv}");
                assert_eq!(values(&changes, "changes").iter().sum::<f64>() as usize, changes.rows.len());
            }
            for (kind, name, _) in ReportKind::ALL.iter().filter(|(kind, ..)| kind.supports_projects()) {
                assert!(report(&database, *kind, end_ms, Some(Vec::new())).await.rows.is_empty(), "{name}");
            }
        }
    });
}

/// Without high availability, so that it stays down after an exit.
fn start_new_vm(log: &mut Log, name: &str, host: HostId) -> VmId {
    let spec = VmSpec { vcpus: 1, memory_mib: 64, kernel: "/k".to_owned(), ..VmSpec::default() };
    log.root(Command::VmDefine { name: name.to_owned(), cluster: None, spec, run_strategy: RunStrategy::Manual });
    let vm = log.fold.state.vm_by_name(name).unwrap().0;
    log.root(Command::VmStart { vm, host: Some(host) });
    vm
}

fn report_status(log: &mut Log, vm: VmId, status: GuestStatus) {
    let permit = log.fold.state.vms.get(&vm).unwrap().permit.unwrap();
    let report = log.report(permit.host);
    log.execute(Actor::Host(permit.host), Command::ReportVmStatus { report, vm, epoch: permit.epoch, status });
}

fn report_exit(log: &mut Log, vm: VmId, reason: ExitReason) {
    let permit = log.fold.state.vms.get(&vm).unwrap().permit.unwrap();
    let (report, epoch, detail) = (log.report(permit.host), permit.epoch, String::new());
    log.execute(Actor::Host(permit.host), Command::ReportVmExited { report, vm, epoch, reason, detail });
}

/// All VMs start at 1000 s and exit at 2000 s. Users act on some of them at 3000 s.
fn exited_vms() -> Log {
    let mut log = Log::new();
    let (first, third) = (log.hosts()[0], log.hosts()[2]);
    let mut run = |name: &str, host| {
        let vm = start_new_vm(&mut log, name, host);
        report_status(&mut log, vm, GuestStatus::Up);
        vm
    };
    let [crashed, deleted, halted, restarted, stopping, shut_down] =
        ["crashed", "deleted", "halted", "restarted", "stopping", "shut-down"].map(|name| run(name, first));
    let [_, rebooting] = ["fenced", "rebooting"].map(|name| run(name, third));
    let unstartable = start_new_vm(&mut log, "unstartable", first);

    log.now_ms = 1_030_000;
    report_exit(&mut log, unstartable, ExitReason::StartFailed);

    log.now_ms = 2_000_000;
    log.root(Command::VmStop { vm: stopping, mode: StopMode::Shutdown });
    for vm in [crashed, deleted, halted, restarted, stopping] {
        report_exit(&mut log, vm, ExitReason::GuestFault);
    }
    report_exit(&mut log, shut_down, ExitReason::GuestPoweredOff);
    log.root(statemachine::command::InventoryCommand::VmReboot { vm: rebooting }.into());
    log.as_leader(Command::HostLost { host: third });
    log.root(Command::HostConfirmOff { host: third });

    log.now_ms = 3_000_000;
    log.root(Command::VmDelete { vm: deleted });
    let change = VmChange { run_strategy: Some(RunStrategy::Halted), ..VmChange::default() };
    log.root(Command::VmChange { vm: halted, change });
    log.root(Command::VmStart { vm: restarted, host: Some(first) });
    log.now_ms = 3_010_000;
    report_status(&mut log, restarted, GuestStatus::Up);
    log
}

#[test]
fn a_vm_that_stays_down_after_a_failure_is_in_an_outage() {
    let (log, home, server) = (exited_vms(), tempfile::tempdir().unwrap(), Postgres::start());
    block_on(async {
        for url in [format!("sqlite:{}/dwh.db", home.path().display()), server.url()] {
            let database = upgraded(&url, &log).await;
            let uptime = report(&database, ReportKind::Uptime, 4_000_000, None).await;
            assert_eq!(
                cells(&uptime, &["name", "outages", "missing_s", "resting_s"]),
                json!([
                    ["crashed", 1, 2000.0, 0],
                    ["db", 0, 0.0, 0],
                    ["deleted", 1, 1000.0, 0],
                    ["fenced", 1, 2000.0, 0],
                    ["halted", 1, 1000.0, 1000],
                    ["rebooting", 1, 2000.0, 0],
                    ["restarted", 1, 1010.0, 0],
                    ["shut-down", 0, 0.0, 2000],
                    ["stopping", 0, 0.0, 2000],
                    ["unstartable", 1, 2970.0, 30],
                ])
            );

            let (kind, from_ms, to_ms) = (ReportKind::Uptime, 3_600_000, 4_000_000);
            let request = ReportRequest { kind, from_ms, to_ms, count: 10, projects: None };
            let later = database.report(&request, None).await.unwrap();
            assert_eq!(cells(&later, &["name", "up_percent"])[0], json!(["crashed", 0.0]));
            assert_eq!(values(&later, "up_percent")[0], 100.0 * 2.0 / 6.0, "db and restarted run, and four VMs failed");
        }
    });
}

#[test]
fn the_switchover_of_a_migration_is_no_outage() {
    let (mut log, home) = (Log::new(), tempfile::tempdir().unwrap());
    let (vm, target) = (log.vm(), log.hosts()[2]);
    log.now_ms = 2_000_000;
    log.root(Command::VmMigrate { vm, host: Some(target) });
    log.now_ms += 1000;
    let (migration, loaded) = (log.fold.state.migrations.get(&vm).unwrap().id, log.report(target));
    log.execute(Actor::Host(target), Command::ReportMigrationLoaded { report: loaded, vm, migration });
    for status in [GuestStatus::PoweringUp, GuestStatus::Up] {
        log.now_ms += 1000;
        report_status(&mut log, vm, status);
    }
    block_on(async {
        let database = upgraded(&format!("sqlite:{}/dwh.db", home.path().display()), &log).await;
        let uptime = report(&database, ReportKind::Uptime, 3_000_000, None).await;
        assert_eq!(cells(&uptime, &["name", "outages", "up_s"]), json!([["db", 0, 2000]]));
    });
}
