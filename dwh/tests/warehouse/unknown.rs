//! Tests that the reporting views, Quorate's and oVirt's, count a period without samples as unknown, not as uptime.

use dwh::aggregate::Retention;
use dwh::database::Database;
use dwh::tally::{DAY_MS, HOUR_MS, MINUTE_MS};
use sqlx::AssertSqlSafe;
use statemachine::command::Command;
use statemachine::state::StopMode;

use super::log::{Log, site};
use super::postgres::Postgres;
use super::{block_on, merged};

const KEEP: Retention = Retention { minutes_ms: 2 * DAY_MS, hours_ms: 60 * DAY_MS, days_ms: 60 * DAY_MS };

async fn lines(database: &Database, sql: &str) -> Vec<String> {
    database.query(sql).await.expect(sql).iter().skip(1).map(|row| row.join(" ")).collect()
}

/// Host `n2`, which runs the VM `db`, takes no samples from 01:50 to 02:05. In the log, both are `Up` throughout.
#[test]
fn unobserved_time_is_not_uptime_in_any_view() {
    let mut log = Log::new();
    log.now_ms = (DAY_MS + MINUTE_MS).unsigned_abs();
    log.root(Command::VmStop { vm: log.vm(), mode: StopMode::PowerOff });
    let (host, from_ms, to_ms) = (log.hosts()[1].0, 110 * MINUTE_MS, 125 * MINUTE_MS);
    let rows = merged(&super::rows_of(&log));
    let (home, server) = (tempfile::tempdir().unwrap(), Postgres::start());
    block_on(async {
        for url in [format!("sqlite:{}/dwh.db", home.path().display()), server.url()] {
            let database = Database::open(&url, true).await.unwrap();
            database.ensure_site(site()).await.unwrap();
            database.write(&rows).await.unwrap();
            let admin = sqlx::AnyPool::connect(&url).await.unwrap();
            let execute = async |sql: String| sqlx::query(AssertSqlSafe(sql)).execute(&admin).await.unwrap();

            // While the outage lasts, the host's samples are overdue.
            execute(format!("INSERT INTO last_sample VALUES ({host}, {from_ms} - 7500)")).await;
            database.aggregate(DAY_MS + HOUR_MS, KEEP).await.unwrap();
            let current = "SELECT name, status FROM v1_host_statuses WHERE to_ms IS NULL ORDER BY name";
            assert_eq!(lines(&database, current).await, ["n1 Up", "n2 Unobserved", "n3 Up"]);

            execute(format!("UPDATE last_sample SET at_ms = {}", DAY_MS + HOUR_MS)).await;
            execute(format!("INSERT INTO unobserved VALUES ({host}, '', {from_ms}, {to_ms}, 0)")).await;
            database.aggregate(DAY_MS + HOUR_MS, KEEP).await.unwrap();
            for (kind, name) in [("host", "n2"), ("vm", "db")] {
                let select = async |columns: &str, view: &str, rest: &str| {
                    let sql = format!("SELECT {columns} FROM v1_{kind}_{view} WHERE name = '{name}' AND {rest}");
                    lines(&database, &sql).await
                };
                let changes = "from_ms BETWEEN 3600000 AND 86400000 ORDER BY from_ms";
                assert_eq!(select("status, from_ms", "statuses", changes).await, ["Unobserved 6600000", "Up 7500000"]);
                assert_eq!(select("COUNT(*)", "minutes", "status = -1").await, ["15"]);
                let hours = "from_ms IN (3600000, 7200000) ORDER BY from_ms, status";
                let expected = ["-1 600000", "1 3000000", "-1 300000", "1 3300000"];
                assert_eq!(select("status, status_ms", "hours", hours).await, expected);
                let day = select("status, status_ms", "days", "from_ms = 0 ORDER BY status").await;
                assert_eq!(day, ["-1 900000", "1 84500000"]);
                if url.starts_with("postgres") {
                    let unknown = |grain: &str| {
                        format!(
                            "SELECT minutes_in_status, history_id > 0 AS has_id FROM v4_5_statistics_{kind}s_resources_usage_{grain} \
                             WHERE {kind}_status = -1 ORDER BY history_datetime"
                        )
                    };
                    assert_eq!(lines(&database, &unknown("hourly")).await, ["10.00 true", "5.00 true"]);
                    assert_eq!(lines(&database, &unknown("daily")).await, ["15.00 true"]);
                }
            }
        }
    });
}
