//! A warehouse is a function of the log (invariant W1), however it came to be.

mod inventory;
mod log;
mod ovirt;
mod postgres;
mod program;
mod statistics;
mod unknown;

use std::path::Path;

use dwh::database::{Database, Sums};
use dwh::history::{History, HistoryError};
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
    let mut history = History::default();
    log.batches.iter().map(|batch| history.take(batch).expect("it follows")).collect()
}

/// As they are written when much comes at once.
fn together(batches: &[Rows]) -> Rows {
    batches.iter().fold(Rows::default(), |mut all, rows| {
        all.append(rows.clone());
        all
    })
}

async fn open(directory: &Path) -> Database {
    let database =
        Database::open(&format!("sqlite:{}", directory.join("dwh.db").display()), true).await.expect("it opens");
    database.is_of(site()).await.expect("its site");
    database
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(future)
}

/// What polling would never see: a guest is down for seven seconds, and its host is lost later.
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
    log.ask(Actor::Host(home), Command::ReportVmExited { report, vm, epoch, reason, detail: String::new() });
    log.now_ms = 2_007_000;
    log.root(Command::VmStart { vm, host: Some(home) });
    log.comes_up();
    log.now_ms = 3_000_000;
    log.duty(Command::HostLost { host: home });
    let lost_at = log.fold.head.seq;
    log.duty(Command::HostFence { host: home, lost_at, evidence: ReleaseEvidence::Lease });
    let of_vm = format!("vm/{vm}");
    let told: Vec<(i64, String)> = rows_of(&log)
        .into_iter()
        .flat_map(|rows| rows.statuses)
        .filter(|row| row.entity == of_vm)
        .map(|row| (row.at_ms, row.status))
        .collect();
    let of = |status: &str| told.iter().filter(|(_, it)| it == status).map(|(at_ms, _)| *at_ms).collect::<Vec<_>>();
    assert_eq!((of("Down"), of("Up")), (vec![1_000_000, 2_000_000], vec![1_000_000, 2_007_000]), "{told:?}");
    assert_eq!(of("Unknown"), [3_000_000]);
    assert_eq!(told.last().map(|(_, status)| status.as_str()), Some("WaitForLaunch"), "it is fenced");
    let leaders: Vec<i64> = rows_of(&log).into_iter().flat_map(|rows| rows.leaders).map(|row| row.host).collect();
    assert_eq!(leaders, [1]);
}

#[test]
fn a_batch_that_does_not_follow_is_refused() {
    let log = Log::new();
    let mut history = History::default();
    history.take(&log.batches[0]).expect("the first");
    assert!(matches!(history.take(&log.batches[2]), Err(HistoryError::Gap { .. })));
}

#[test]
fn the_tables_are_made_again_from_the_events() {
    let home = tempfile::tempdir().expect("a directory");
    block_on(async {
        let database = open(home.path()).await;
        database.write(&together(&rows_of(&Log::new()))).await.expect("written");
        let (due, held) = database.verify().await.expect("readable");
        assert_eq!(due, held);
        assert!(due.rows > 10, "{due:?}");
        database.rebuild().await.expect("rebuilt");
        assert_eq!(database.verify().await.expect("readable").1, held);
        let other = SiteId(Uuid::from_u128(8));
        let refusal = database.is_of(other).await.expect_err("another site").to_string();
        assert!(refusal.contains("name another database"), "{refusal}");
    });
}

/// A site that has let its first events go: the history begins with what came of them, and says so.
#[test]
fn where_events_are_gone_the_history_goes_on_from_the_state() {
    let log = Log::new();
    let (seen, missed) = (3, 6);
    let home = tempfile::tempdir().expect("a directory");
    block_on(async {
        let database = open(home.path()).await;
        let all = rows_of(&log);
        database.write(&together(&all[..seen])).await.expect("written");
        let mut history = database.history().await.expect("readable");
        let at = log.folds[missed - 1].clone();
        let snapshot = StateSnapshot::of(&at);
        let gap = GapRow { after_seq: seen as i64, after_ms: 1, upto_seq: missed as i64, upto_ms: 1_000_000 };
        let rows = history.jump(snapshot.entries.state().expect("sound"), at.head.seq, gap.upto_ms);
        assert!(database.jump(&gap, &snapshot, &rows).await.expect("written"));
        let other = GapRow { upto_seq: 5, ..gap.clone() };
        assert!(!database.jump(&other, &snapshot, &rows).await.expect("readable"), "the first word counts");
        for batch in &log.batches[missed..] {
            database.write(&history.take(batch).expect("it follows")).await.expect("written");
        }
        let (due, held) = database.verify().await.expect("readable");
        assert_eq!(due, held);
        database.rebuild().await.expect("rebuilt");
        assert_eq!(database.verify().await.expect("readable").1, held);
        let known = database.history().await.expect("readable");
        assert_eq!(known.head(), log.fold.head.seq);
        // Whatever way it came: secrets and answers to clients are no part of it.
        assert_eq!(known.state().vms, log.fold.state.vms);
        assert_eq!(known.state().hosts, log.fold.state.hosts);
    });
}

/// One site in both databases, and again after each has made its tables anew.
#[test]
fn sqlite_and_postgresql_hold_the_same_rows() {
    let (home, server) = (tempfile::tempdir().expect("a directory"), Postgres::start());
    block_on(async {
        let all = rows_of(&Log::new());
        let second = Database::open(&server.url(), true).await.expect("it opens");
        second.is_of(site()).await.expect("its site");
        let mut sums = Vec::new();
        for database in [open(home.path()).await, second] {
            database.write(&together(&all)).await.expect("written");
            sums.push(database.verify().await.expect("readable").1);
            database.rebuild().await.expect("rebuilt");
            let (due, held) = database.verify().await.expect("readable");
            assert_eq!(due, held);
            sums.push(held);
        }
        assert!(sums[0].rows > 10 && sums.iter().all(|sum| *sum == sums[0]), "{sums:?}");
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    /// Two writers that begin anew again and again, at whatever they find.
    #[test]
    fn whoever_writes_and_dies_how_often_leaves_the_same_rows(lengths in prop::collection::vec(1usize..9, 1..12)) {
        let log = Log::new();
        let all = rows_of(&log);
        let home = tempfile::tempdir().expect("a directory");
        let sums: Sums = block_on(async {
            let writers = [open(home.path()).await, open(home.path()).await];
            for (turn, length) in lengths.iter().enumerate() {
                // Each goes on from the database, and the other may have been there: the last batches come twice.
                let writer = &writers[turn % 2];
                let known = writer.history().await.expect("readable").head().0 as usize;
                let from = known.saturating_sub(turn % 3);
                let upto = (known + length).min(all.len());
                writer.write(&together(&all[from.min(upto)..upto])).await.expect("written");
            }
            let known = writers[0].history().await.expect("readable").head().0 as usize;
            writers[0].write(&together(&all[known..])).await.expect("written");
            let (due, held) = writers[1].verify().await.expect("readable");
            assert_eq!(due, held);
            held
        });
        let once = tempfile::tempdir().expect("a directory");
        let at_once = block_on(async {
            let database = open(once.path()).await;
            database.write(&together(&all)).await.expect("written");
            database.verify().await.expect("readable").1
        });
        prop_assert_eq!(sums, at_once);
    }
}
