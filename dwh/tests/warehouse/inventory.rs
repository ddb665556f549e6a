//! Storage domains and users, in a warehouse whose events were stored by a release without their tables.

use dwh::database::Database;
use dwh::report::Period;
use dwh::tally::DAY_MS;
use hostd_api::report::ReportKind;
use serde_json::json;
use statemachine::HostId;
use statemachine::command::{Actor, Command, StorageCommand, StorageReport, UserChange};
use statemachine::state::Account;
use statemachine::storage::{DomainId, DomainPlace, GIB, Space};
use uuid::Uuid;

use super::log::{Log, site};
use super::postgres::Postgres;
use super::{block_on, merged, reports, rows_of};

/// `own` fills by 10 GiB in a day. The domain `gone` and the user `bob` are removed again.
fn changed_site() -> Log {
    let (mut log, host) = (Log::new(), HostId(1));
    for (number, name, location) in [
        (1, "own", DomainPlace::Local { host, path: "/srv/own".to_owned() }),
        (2, "data", DomainPlace::Shared { path: "/mnt/data".to_owned() }),
        (3, "gone", DomainPlace::Shared { path: "/mnt/gone".to_owned() }),
    ] {
        let (domain, name) = (DomainId(Uuid::from_u128(number)), name.to_owned());
        log.root(StorageCommand::DomainAdd { domain, name, location, secret: None, generation: 1 }.into());
        log.root(StorageCommand::DomainImportRecords { domain, items: Vec::new() }.into());
    }
    log.root(StorageCommand::DomainRemove { domain: DomainId(Uuid::from_u128(3)), force: true }.into());
    for (name, full_name) in [("alice", "Alice"), ("bob", "Bob"), ("alice", "Alice O'Hara")] {
        let change = UserChange { full_name: Some(full_name.to_owned()), ..UserChange::default() };
        log.root(Command::UserSet { user: Account::user(name).unwrap(), change });
    }
    log.root(Command::UserRemove { user: Account::user("bob").unwrap() });
    for free_gib in [60, 50] {
        let space = Space { total_bytes: 100 * GIB, free_bytes: free_gib * GIB };
        let report = StorageReport::Space { domain: DomainId(Uuid::from_u128(1)), space };
        log.execute(Actor::Host(host), StorageCommand::Report { host, report }.into());
        log.now_ms += DAY_MS.unsigned_abs() / 2;
    }
    log
}

/// Stores the log without an inventory, leaves the backfill pending as the migration does, and opens the database again.
pub(crate) async fn upgraded(url: &str, log: &Log) -> Database {
    let old = Database::open(url, true).await.unwrap();
    old.ensure_site(site()).await.unwrap();
    old.write(&merged(&rows_of(log))).await.unwrap();
    let admin = sqlx::AnyPool::connect(url).await.unwrap();
    sqlx::query("INSERT INTO pending_backfill (name) VALUES ('inventory')").execute(&admin).await.unwrap();
    Database::open(url, false).await.unwrap()
}

async fn lines(database: &Database, sql: &str) -> Vec<String> {
    database.query(sql).await.unwrap().iter().skip(1).map(|row| row.join(" ")).collect()
}

#[test]
fn an_upgraded_warehouse_has_each_existing_domain_and_user_once() {
    let (log, home, server) = (changed_site(), tempfile::tempdir().unwrap(), Postgres::start());
    block_on(async {
        let sqlite = upgraded(&format!("sqlite:{}/dwh.db", home.path().display()), &log).await;
        let postgres = upgraded(&server.url(), &log).await;
        for database in [&sqlite, &postgres] {
            let period = Period { from_ms: 0, to_ms: log.now_ms as i64 };
            let report = database.report_capacity(period).await.unwrap().json();
            let columns = ["name", "storage_type", "capacity", "taken", "full_in_days"];
            let rows: Vec<_> = report.as_array().unwrap().iter().map(|row| columns.map(|it| row[it].clone())).collect();
            let expected =
                json!([["data", "shared", null, null, null], ["own", "local", "102400 MiB", "50.0 % used", 5.0]]);
            assert_eq!(json!(rows), expected);
            let storage = reports::report(database, ReportKind::Storage, period.to_ms, None).await;
            let cells = reports::cells(&storage, &["name", "used_bytes", "growth_bytes_per_day", "full_in_days"]);
            assert_eq!(cells, json!([["data", null, null, null], ["own", 50 * GIB, 10 * GIB, 5.0]]));
            let capacity = reports::report(database, ReportKind::Capacity, period.to_ms, None).await;
            assert_eq!(reports::values(&capacity, "used_percent"), [vec![40.0; 12], vec![50.0; 13]].concat());
            let users = "SELECT account, full_name FROM v1_users WHERE to_ms IS NULL AND removed = 0";
            assert_eq!(lines(database, users).await, ["alice@local Alice O'Hara"]);
        }
        let domains = "SELECT storage_domain_name, storage_type FROM v4_5_latest_configuration_storage_domains \
                       JOIN v4_5_latest_map_datacenters_storage_domains USING (storage_domain_id) ORDER BY 1";
        assert_eq!(lines(&postgres, domains).await, ["data 6", "own 4"]);
        let users = "SELECT username, domain, first_name, active FROM v4_5_latest_users_details";
        assert_eq!(lines(&postgres, users).await, ["alice local Alice O'Hara true"]);
    });
}

#[test]
fn verify_finds_a_changed_domain_and_a_changed_user() {
    let (log, home) = (changed_site(), tempfile::tempdir().unwrap());
    block_on(async {
        let database = upgraded(&format!("sqlite:{}/dwh.db", home.path().display()), &log).await;
        for damage in
            ["UPDATE storage_domain SET name = 'x'", "DELETE FROM storage_domain_space", "DELETE FROM site_user"]
        {
            let (due, held) = database.verify().await.unwrap();
            assert_eq!(due, held, "before {damage}");
            database.query(damage).await.unwrap();
            assert_ne!(due, database.verify().await.unwrap().1, "{damage}");
            database.rebuild().await.unwrap();
        }
    });
}

#[test]
fn the_report_of_changes_has_the_group_and_the_role_of_a_grant() {
    let (mut log, home) = (Log::new(), tempfile::tempdir().unwrap());
    let grant = json!({"principal": {"group": "ops@local"}, "role": "operator", "scope": "site"});
    let mut event = log.batches.last().unwrap()[0].clone();
    (event.seq, event.kind, event.data) = (event.seq.next(), "RoleGranted".to_owned(), grant);
    event.actor = "root@host/1".to_owned();
    log.batches.push(vec![event]);
    block_on(async {
        let database = super::open(home.path()).await;
        database.write(&merged(&rows_of(&log))).await.unwrap();
        let report = database.report_changes(Period { from_ms: 0, to_ms: DAY_MS }).await.unwrap().json();
        let details: Vec<&str> = report.as_array().unwrap().iter().filter_map(|row| row["detail"].as_str()).collect();
        assert_eq!(details, ["group ops@local, role operator"]);
    });
}
