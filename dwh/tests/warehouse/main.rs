//! Tests that the warehouse is a function of the log (invariant W1), however it was written.

mod capabilities;
mod inventory;
mod log;
mod ovirt;
mod postgres;
mod program;
mod projects;
mod reports;
mod statistics;
mod unknown;

use std::path::Path;

use dwh::database::{Database, WarehouseDigest};
use dwh::history::{Projection, ProjectionError};
use dwh::rows::{GapRow, Rows};
use hostd_api::snapshot::StateSnapshot;
use proptest::prelude::*;
use statemachine::SiteId;
use statemachine::command::{Actor, Command};
use statemachine::event::ReleaseEvidence;
use statemachine::state::StopMode;
use uuid::Uuid;

use self::log::{Log, site};
use self::postgres::Postgres;

fn rows_of(log: &Log) -> Vec<Rows> {
    let mut history = Projection::default();
    log.batches.iter().map(|batch| history.apply_batch(batch).expect("it follows")).collect()
}

/// Merges the rows of several batches, as during a catch-up.
fn merged(batches: &[Rows]) -> Rows {
    batches.iter().fold(Rows::default(), |mut all, rows| {
        all.append(rows.clone());
        all
    })
}

async fn open(directory: &Path) -> Database {
    let database =
        Database::open(&format!("sqlite:{}", directory.join("dwh.db").display()), true).await.expect("it opens");
    database.ensure_site(site()).await.expect("its site");
    database
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(future)
}

/// Polling would miss this: a guest is down for seven seconds, and its host fails later.
#[test]
fn statuses_are_exact_to_the_millisecond_of_the_log() {
    let mut log = Log::new();
    let (vm, home) = (log.vm(), log.hosts()[1]);
    log.now_ms = 2_000_000;
    log.root(Command::VmReset { vm });
    log.root(Command::VmStop { vm, mode: StopMode::PowerOff });
    let report = log.report(home);
    let epoch = log.fold.state.vms.get(&vm).and_then(|vm| vm.permit).expect("it runs").epoch;
    let reason = statemachine::state::ExitReason::PoweredOff;
    log.execute(Actor::Host(home), Command::ReportVmExited { report, vm, epoch, reason, detail: String::new() });
    log.now_ms = 2_007_000;
    log.root(Command::VmStart { vm, host: Some(home) });
    log.report_vm_up();
    log.now_ms = 3_000_000;
    log.as_leader(Command::HostLost { host: home });
    let lost_at = log.fold.head.seq;
    log.as_leader(Command::HostFence { host: home, lost_at, evidence: ReleaseEvidence::Lease });
    let of_vm = format!("vm/{vm}");
    let statuses: Vec<(i64, String)> = rows_of(&log)
        .into_iter()
        .flat_map(|rows| rows.statuses)
        .filter(|row| row.entity == of_vm)
        .map(|row| (row.at_ms, row.status))
        .collect();
    let of = |status: &str| statuses.iter().filter(|(_, it)| it == status).map(|(at_ms, _)| *at_ms).collect::<Vec<_>>();
    assert_eq!((of("Down"), of("Up")), (vec![1_000_000, 2_000_000], vec![1_000_000, 2_007_000]), "{statuses:?}");
    assert_eq!(of("Unknown"), [3_000_000]);
    assert_eq!(statuses.last().map(|(_, status)| status.as_str()), Some("WaitForLaunch"), "it is fenced");
    let leaders: Vec<i64> = rows_of(&log).into_iter().flat_map(|rows| rows.leaders).map(|row| row.host).collect();
    assert_eq!(leaders, [1]);
}

#[test]
fn a_non_consecutive_batch_is_rejected() {
    let log = Log::new();
    let mut history = Projection::default();
    history.apply_batch(&log.batches[0]).expect("the first");
    assert!(matches!(history.apply_batch(&log.batches[2]), Err(ProjectionError::Gap { .. })));
}

#[test]
fn the_tables_are_rebuilt_from_the_events() {
    let home = tempfile::tempdir().expect("a directory");
    block_on(async {
        let database = open(home.path()).await;
        database.write(&merged(&rows_of(&Log::new()))).await.expect("written");
        let (expected, actual) = database.verify().await.expect("readable");
        assert_eq!(expected, actual);
        assert!(expected.rows > 10, "{expected:?}");
        database.rebuild().await.expect("rebuilt");
        assert_eq!(database.verify().await.expect("readable").1, actual);
        let other = SiteId(Uuid::from_u128(8));
        let error = database.ensure_site(other).await.expect_err("another site").to_string();
        assert!(error.contains("specify another database"), "{error}");
    });
}

/// If events were trimmed, the history continues from the resulting state and records the gap.
#[test]
fn after_trimmed_events_the_history_continues_from_the_state() {
    let log = Log::new();
    let (seen, missed) = (3, 6);
    let home = tempfile::tempdir().expect("a directory");
    block_on(async {
        let database = open(home.path()).await;
        let all = rows_of(&log);
        database.write(&merged(&all[..seen])).await.expect("written");
        let mut history = database.load_projection().await.expect("readable");
        let at = log.folds[missed - 1].clone();
        let snapshot = StateSnapshot::of(&at);
        let gap = GapRow { after_seq: seen as i64, after_ms: 1, upto_seq: missed as i64, upto_ms: 1_000_000 };
        let rows = history.skip_to_state(snapshot.entries.state().expect("sound"), at.head.seq, gap.upto_ms);
        assert!(database.record_gap(&gap, &snapshot, &rows).await.expect("written"));
        let other = GapRow { upto_seq: 5, ..gap.clone() };
        assert!(!database.record_gap(&other, &snapshot, &rows).await.expect("readable"), "the first recorded gap wins");
        for batch in &log.batches[missed..] {
            database.write(&history.apply_batch(batch).expect("it follows")).await.expect("written");
        }
        let (expected, actual) = database.verify().await.expect("readable");
        assert_eq!(expected, actual);
        database.rebuild().await.expect("rebuilt");
        assert_eq!(database.verify().await.expect("readable").1, actual);
        let known = database.load_projection().await.expect("readable");
        assert_eq!(known.head(), log.fold.head.seq);
        // Compare only VMs and hosts: a snapshot has no secrets or stored responses to clients.
        assert_eq!(known.state().vms, log.fold.state.vms);
        assert_eq!(known.state().hosts, log.fold.state.hosts);
    });
}

/// Writes one site to both databases, and compares them before and after a rebuild.
#[test]
fn sqlite_and_postgresql_hold_the_same_rows() {
    let (home, server) = (tempfile::tempdir().expect("a directory"), Postgres::start());
    block_on(async {
        let all = rows_of(&Log::new());
        let second = Database::open(&server.url(), true).await.expect("it opens");
        second.ensure_site(site()).await.expect("its site");
        let mut digests = Vec::new();
        for database in [open(home.path()).await, second] {
            database.write(&merged(&all)).await.expect("written");
            digests.push(database.verify().await.expect("readable").1);
            database.rebuild().await.expect("rebuilt");
            let (expected, actual) = database.verify().await.expect("readable");
            assert_eq!(expected, actual);
            digests.push(actual);
        }
        assert!(digests[0].rows > 10 && digests.iter().all(|sum| *sum == digests[0]), "{digests:?}");
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    /// Two writers restart repeatedly and resume from the database.
    #[test]
    fn restarting_writers_produce_the_same_rows(lengths in prop::collection::vec(1usize..9, 1..12)) {
        let log = Log::new();
        let all = rows_of(&log);
        let home = tempfile::tempdir().expect("a directory");
        let digests: WarehouseDigest = block_on(async {
            let writers = [open(home.path()).await, open(home.path()).await];
            for (turn, length) in lengths.iter().enumerate() {
                // Each resumes from the database, which the other may have advanced, so the last batches are written
                // twice.
                let writer = &writers[turn % 2];
                let known = writer.load_projection().await.expect("readable").head().0 as usize;
                let from = known.saturating_sub(turn % 3);
                let upto = (known + length).min(all.len());
                writer.write(&merged(&all[from.min(upto)..upto])).await.expect("written");
            }
            let known = writers[0].load_projection().await.expect("readable").head().0 as usize;
            writers[0].write(&merged(&all[known..])).await.expect("written");
            let (expected, actual) = writers[1].verify().await.expect("readable");
            assert_eq!(expected, actual);
            actual
        });
        let once = tempfile::tempdir().expect("a directory");
        let at_once = block_on(async {
            let database = open(once.path()).await;
            database.write(&merged(&all)).await.expect("written");
            database.verify().await.expect("readable").1
        });
        prop_assert_eq!(digests, at_once);
    }
}
