//! The warehouse database: SQLite or PostgreSQL, with the same SQL for both.
//!
//! The rows of a batch are written in one transaction, and existing rows are left unchanged. So a `dwhd` may crash at
//! any moment, and several may write at once.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use futures::TryStreamExt;
use hostd_api::event::EventView;
use hostd_api::snapshot::{Entries, StateSnapshot};
use serde::Serialize;
use sqlx::any::{AnyPoolOptions, AnyRow, install_default_drivers};
use sqlx::migrate::{MigrateError, Migration, MigrationType, Migrator};
use sqlx::{Any, AnyPool, AssertSqlSafe, Column, FromRow, Row as _, SqlSafeStr, Transaction};
use statemachine::digest::Digest;
use statemachine::{Seq, SiteId};

use crate::aggregate::{self, Retention};
use crate::history::Projection;
use crate::inventory::{self, Inventory};
use crate::meter::MinuteUsage;
use crate::ovirt;
use crate::projects::{OwnerRow, ProjectRow};
use crate::rows::*;
use crate::table::{ConflictAction, Row, upsert};
use crate::tally::{DAY_MS, HOUR_MS};

const MAX_CONNECTIONS: u32 = 4;
const MIGRATION_RETRIES: u32 = 3;

/// The schema migrations. Never change a released one: databases store its checksum.
const MIGRATIONS: [(i64, &str, &str); 9] = [
    (1, "history", include_str!("../migrations/0001_history.sql")),
    (2, "statistics", include_str!("../migrations/0002_statistics.sql")),
    (3, "requests", include_str!("../migrations/0003_requests.sql")),
    (4, "inventory", include_str!("../migrations/0004_inventory.sql")),
    (5, "unknown time", include_str!("../migrations/0005_unknown_time.sql")),
    (6, "NIC models", include_str!("../migrations/0006_nic_models.sql")),
    (7, "projects", include_str!("../migrations/0007_projects.sql")),
    (8, "host capabilities", include_str!("../migrations/0008_host_capabilities.sql")),
    (9, "templates of VMs", include_str!("../migrations/0009_vm_templates.sql")),
];
/// The number of events read per query.
const PAGE_SIZE: i64 = 5_000;
/// The version of the derived tables. If the database has another version, they are rebuilt.
const DERIVED_VERSION: i64 = 1;
/// The delay before an hour is aggregated, so that its last minute can arrive.
const SETTLE_DELAY_MS: i64 = 90_000;
/// Hosts keep samples for 27 hours by default, so older statuses get no new evidence.
const RECHECK_WINDOW_MS: i64 = 2 * DAY_MS;

pub struct Database {
    pool: AnyPool,
    /// True for SQLite.
    is_sqlite: bool,
    /// Statuses that ended before this time have their final rows in `unknown_period`.
    checked_until_ms: AtomicI64,
    /// This process is reading the hosts' samples for the first time, so the newest minute may be of one host only.
    pub(crate) is_catching_up: AtomicBool,
}

/// Counts and a digest, for comparing two warehouses.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct WarehouseDigest {
    pub events: u64,
    pub rows: u64,
    pub digest: Digest,
}

impl WarehouseDigest {
    fn add<R: Row + Serialize>(&mut self, row: &R) {
        self.rows += 1;
        self.digest.add(Digest::of(R::TABLE, row));
    }

    fn add_all(&mut self, rows: &Rows) {
        self.events += rows.events.len() as u64;
        rows.data_centers.iter().for_each(|row| self.add(row));
        rows.clusters.iter().for_each(|row| self.add(row));
        rows.hosts.iter().for_each(|row| self.add(row));
        rows.host_nics.iter().for_each(|row| self.add(row));
        rows.vms.iter().for_each(|row| self.add(row));
        rows.vm_disks.iter().for_each(|row| self.add(row));
        rows.vm_nics.iter().for_each(|row| self.add(row));
        rows.statuses.iter().for_each(|row| self.add(row));
        rows.leaders.iter().for_each(|row| self.add(row));
    }
}

impl Database {
    /// Connects without migrating the schema. Only PostgreSQL has a `statement_timeout`.
    pub(crate) async fn connect(
        url: &str,
        may_create: bool,
        statement_timeout: Option<Duration>,
    ) -> anyhow::Result<Database> {
        install_default_drivers();
        let file = url.strip_prefix("sqlite:");
        let mode = if may_create { "rwc" } else { "rw" };
        let address = file.map_or(url.to_owned(), |file| format!("sqlite:{file}?mode={mode}"));
        let is_sqlite = file.is_some();
        let options = AnyPoolOptions::new().max_connections(MAX_CONNECTIONS).after_connect(move |connection, _| {
            Box::pin(async move {
                if is_sqlite {
                    // With WAL, readers and the writer do not block each other. Writers wait for the lock.
                    sqlx::query("PRAGMA journal_mode = WAL").execute(&mut *connection).await?;
                    sqlx::query("PRAGMA busy_timeout = 60000").execute(&mut *connection).await?;
                    sqlx::query("PRAGMA synchronous = NORMAL").execute(&mut *connection).await?;
                    // The cache size is in KiB, and the checkpoint threshold in WAL pages.
                    sqlx::query("PRAGMA cache_size = -65536").execute(&mut *connection).await?;
                    sqlx::query("PRAGMA wal_autocheckpoint = 10000").execute(&mut *connection).await?;
                } else {
                    // Reports compare dates with timestamps.
                    sqlx::query("SET TIME ZONE 'UTC'").execute(&mut *connection).await?;
                    if let Some(timeout) = statement_timeout {
                        let sql = format!("SET statement_timeout = {}", timeout.as_millis());
                        sqlx::query(AssertSqlSafe(sql)).execute(&mut *connection).await?;
                    }
                }
                Ok(())
            })
        });
        // Keep the URL out of errors, because it may contain a password.
        let description = file.map_or("the PostgreSQL database".to_owned(), |file| {
            format!("{file}; dwhd creates it, see `systemctl status dwhd`")
        });
        let pool = options.connect(&address).await.with_context(|| format!("cannot open {description}"))?;
        Ok(Database { pool, is_sqlite, checked_until_ms: AtomicI64::new(0), is_catching_up: AtomicBool::new(false) })
    }

    /// Opens `sqlite:/var/lib/quorate/dwh.db` or `postgres://user@host/database`. With `is_new`, a missing file is
    /// created.
    pub async fn open(url: &str, may_create: bool) -> anyhow::Result<Database> {
        let database = Database::connect(url, may_create, None).await?;
        migrate(&database.pool, database.is_sqlite).await?;
        if !database.is_sqlite {
            database.create_ovirt_views().await.context("cannot create the oVirt-compatible views")?;
        }
        let derived_version: Option<(i64,)> =
            sqlx::query_as("SELECT derived FROM warehouse").fetch_optional(&database.pool).await?;
        if derived_version.is_some_and(|(derived_version,)| derived_version != DERIVED_VERSION) {
            tracing::info!("rebuilding the tables, because this release derives different data from the events");
            database.rebuild().await?;
        }
        database
            .backfill_inventory(may_create)
            .await
            .context("cannot add storage domains, disks and users to the warehouse")?;
        Ok(database)
    }

    /// Derives the inventory from the events that an earlier release stored. Unlike a rebuild, it leaves the statistics alone.
    /// Only a writer marks it as done, because the earlier release may still be writing events when a report runs.
    async fn backfill_inventory(&self, is_writer: bool) -> anyhow::Result<()> {
        let pending = "SELECT COUNT(*) FROM pending_backfill WHERE name = 'inventory'";
        let (pending,): (i64,) = sqlx::query_as(pending).fetch_one(&self.pool).await?;
        if pending == 0 {
            return Ok(());
        }
        let mut replay = self.replay(Projection::default(), i64::MAX);
        while replay.next_page().await?.is_some() {}
        self.write_inventory(&replay.projection.inventory).await?;
        if is_writer {
            sqlx::query("DELETE FROM pending_backfill WHERE name = 'inventory'").execute(&self.pool).await?;
        }
        Ok(())
    }

    /// Call it before writing the events of the same batches: a restarted dwhd continues after the last stored event.
    pub(crate) async fn write_inventory(&self, inventory: &Inventory) -> anyhow::Result<()> {
        if !inventory.is_empty() {
            let mut transaction = self.pool.begin().await?;
            inventory.write(&mut transaction).await?;
            transaction.commit().await?;
        }
        Ok(())
    }

    async fn create_ovirt_views(&self) -> sqlx::Result<()> {
        let statements = ovirt::statements();
        let version = format!("{:?}", Digest::of("ovirt", &statements));
        let count: (i64,) = sqlx::query_as("SELECT COUNT(*) FROM ovirt_views WHERE version = $1")
            .bind(&version)
            .fetch_one(&self.pool)
            .await?;
        if count.0 > 0 {
            return Ok(());
        }
        let mut transaction = self.pool.begin().await?;
        // Serializes dwhd processes that start at the same time.
        sqlx::query("LOCK TABLE ovirt_views IN EXCLUSIVE MODE").execute(&mut *transaction).await?;
        for statement in statements {
            sqlx::query(AssertSqlSafe(statement)).persistent(false).execute(&mut *transaction).await?;
        }
        sqlx::query("DELETE FROM ovirt_views").execute(&mut *transaction).await?;
        sqlx::query("INSERT INTO ovirt_views (version) VALUES ($1)").bind(version).execute(&mut *transaction).await?;
        transaction.commit().await
    }

    pub(crate) fn pool(&self) -> &AnyPool {
        &self.pool
    }

    /// Checks that the warehouse belongs to `site`. A new warehouse is assigned to it.
    pub async fn ensure_site(&self, site: SiteId) -> anyhow::Result<()> {
        sqlx::query("INSERT INTO warehouse (site, derived) SELECT $1, $2 WHERE NOT EXISTS (SELECT 1 FROM warehouse)")
            .bind(site.to_string())
            .bind(DERIVED_VERSION)
            .execute(&self.pool)
            .await?;
        match self.site().await? {
            Some(stored_site) if stored_site == site => Ok(()),
            stored_site => {
                let stored_site = stored_site.map(|stored_site| stored_site.to_string()).unwrap_or_default();
                bail!(
                    "this is the warehouse of site {stored_site}, but the host belongs to site {site}; specify another \
                     database"
                )
            }
        }
    }

    pub async fn site(&self) -> anyhow::Result<Option<SiteId>> {
        let stored_site: Option<(String,)> =
            sqlx::query_as("SELECT site FROM warehouse").fetch_optional(&self.pool).await?;
        stored_site
            .map(|(site,)| Ok(SiteId(site.parse().context("the table `warehouse` has an invalid site ID")?)))
            .transpose()
    }

    /// The events of a batch.
    pub async fn batch_events(&self, seq: Seq) -> anyhow::Result<Vec<EventRow>> {
        let rows = sqlx::query_as("SELECT * FROM event WHERE seq = $1 ORDER BY position");
        Ok(rows.bind(seq.0 as i64).fetch_all(&self.pool).await?)
    }

    /// The fold of all stored events: the saved fold plus the events since.
    pub async fn load_projection(&self) -> anyhow::Result<Projection> {
        let saved_fold: Option<(String,)> = sqlx::query_as("SELECT saved FROM fold").fetch_optional(&self.pool).await?;
        let projection = saved_fold.and_then(|(saved,)| Projection::from_json(&saved)).unwrap_or_default();
        let mut replay = self.replay(projection, i64::MAX);
        while replay.next_page().await?.is_some() {}
        Ok(replay.projection)
    }

    /// Saves the fold, unless a later one is already saved.
    pub async fn save_checkpoint(&self, projection: &Projection) -> anyhow::Result<()> {
        sqlx::query(
            "INSERT INTO fold (id, seq, saved) VALUES (1, $1, $2) \
             ON CONFLICT (id) DO UPDATE SET seq = excluded.seq, saved = excluded.saved WHERE fold.seq < excluded.seq",
        )
        .bind(projection.head().0 as i64)
        .bind(projection.to_json()?)
        .execute(&self.pool)
        .await?;
        Ok(())
    }

    /// Replays the stored events. Minutes before `minutes_from` are not regenerated.
    fn replay(&self, mut projection: Projection, minutes_from: i64) -> Replay<'_> {
        projection.minutes_from_ms = minutes_from;
        Replay { database: self, cursor: (projection.head().0 as i64, i64::MAX), projection, batch: Vec::new() }
    }

    /// Writes the rows of one or more batches.
    pub async fn write(&self, rows: &Rows) -> anyhow::Result<()> {
        let mut transaction = self.pool.begin().await?;
        upsert(&mut transaction, &rows.events, ConflictAction::DoNothing).await?;
        insert_derived_rows(&mut transaction, rows).await?;
        Ok(transaction.commit().await?)
    }

    /// Writes a host's usage for one minute, and the position in its samples.
    pub async fn write_usage(&self, host: i64, metered: &MinuteUsage) -> anyhow::Result<()> {
        let MinuteUsage { ends_ms, usage, last_sample_id } = metered;
        let mut transaction = self.pool.begin().await?;
        upsert(&mut transaction, &usage.entities, ConflictAction::DoNothing).await?;
        upsert(&mut transaction, usage.host.as_slice(), ConflictAction::UpdateUnlessShorter).await?;
        upsert(&mut transaction, &usage.vms, ConflictAction::UpdateUnlessShorter).await?;
        upsert(&mut transaction, &usage.disks, ConflictAction::UpdateUnlessShorter).await?;
        upsert(&mut transaction, &usage.nics, ConflictAction::UpdateUnlessShorter).await?;
        upsert(&mut transaction, &usage.storage, ConflictAction::UpdateUnlessShorter).await?;
        inventory::write_domain_minute(&mut transaction, *ends_ms).await?;
        mark_hours_dirty(&mut transaction, [(ends_ms - 1) / HOUR_MS * HOUR_MS].into()).await?;
        upsert(&mut transaction, &[RingRow { host, sample: *last_sample_id as i64 }], ConflictAction::Update).await?;
        Ok(transaction.commit().await?)
    }

    /// The position up to which a host's samples were read.
    pub async fn last_sample_id(&self, host: i64) -> anyhow::Result<Option<u64>> {
        let row: Option<RingRow> =
            sqlx::query_as("SELECT * FROM ring WHERE host = $1").bind(host).fetch_optional(&self.pool).await?;
        Ok(row.map(|row| row.sample.unsigned_abs()))
    }

    /// Records a gap of trimmed events and continues from a state snapshot. Returns false if another dwhd recorded the
    /// gap first, with a different end.
    pub async fn record_gap(&self, gap: &GapRow, snapshot: &StateSnapshot, rows: &Rows) -> anyhow::Result<bool> {
        let mut transaction = self.pool.begin().await?;
        let base =
            BaseRow { seq: gap.upto_seq, at_ms: gap.upto_ms, entries: serde_json::to_string(&snapshot.entries)? };
        upsert(&mut transaction, std::slice::from_ref(gap), ConflictAction::DoNothing).await?;
        let stored_gap: (i64,) = sqlx::query_as("SELECT upto_seq FROM gap WHERE after_seq = $1")
            .bind(gap.after_seq)
            .fetch_one(&mut *transaction)
            .await?;
        if stored_gap.0 != gap.upto_seq {
            return Ok(false);
        }
        upsert(&mut transaction, &[base], ConflictAction::DoNothing).await?;
        insert_derived_rows(&mut transaction, rows).await?;
        transaction.commit().await?;
        // A gap can be older than any sample.
        self.checked_until_ms.store(0, Ordering::Relaxed);
        Ok(true)
    }

    /// Updates the unknown time in the views, aggregates the hours and days that are due, and deletes expired statistics.
    pub async fn aggregate(&self, now_ms: i64, retention: Retention) -> anyhow::Result<()> {
        let checked_until_ms = self.checked_until_ms.swap(now_ms - RECHECK_WINDOW_MS, Ordering::Relaxed);
        if let Err(error) = self.update_unknown_periods(checked_until_ms, now_ms).await {
            self.checked_until_ms.fetch_min(checked_until_ms, Ordering::Relaxed);
            return Err(error.context("cannot update the unknown periods of hosts and VMs"));
        }
        let mut aggregated = false;
        // Hours first, because days are aggregated from them.
        for hours in [1, 24] {
            let due = "SELECT * FROM dirty WHERE hours = $1 AND at_ms <= $2 ORDER BY at_ms";
            let settled_until_ms = now_ms - SETTLE_DELAY_MS - hours * HOUR_MS;
            let due: Vec<DirtyRow> =
                sqlx::query_as(due).bind(hours).bind(settled_until_ms).fetch_all(&self.pool).await?;
            for DirtyRow { at_ms, .. } in due {
                let mut transaction = self.pool.begin().await?;
                // Clear the mark first, so that any later write sets it again.
                let delete_dirty = sqlx::query("DELETE FROM dirty WHERE hours = $1 AND at_ms = $2");
                delete_dirty.bind(hours).bind(at_ms).execute(&mut *transaction).await?;
                if hours == 1 {
                    aggregate::aggregate_hour(&mut transaction, at_ms).await?;
                    let day = DirtyRow { hours: 24, at_ms: at_ms / DAY_MS * DAY_MS };
                    upsert(&mut transaction, &[day], ConflictAction::DoNothing).await?;
                } else {
                    aggregate::aggregate_day(&mut transaction, at_ms).await?;
                }
                transaction.commit().await?;
                aggregated = true;
            }
        }
        if aggregated {
            let mut transaction = self.pool.begin().await?;
            aggregate::trim(&mut transaction, now_ms, retention).await?;
            transaction.commit().await?;
            self.analyze().await?;
        }
        Ok(())
    }

    /// Updates the query planner's statistics.
    pub async fn analyze(&self) -> anyhow::Result<()> {
        sqlx::query("ANALYZE").execute(&self.pool).await?;
        Ok(())
    }

    /// Runs any SQL query and returns text: the column names, then each row.
    pub async fn query(&self, sql: &str) -> anyhow::Result<Vec<Vec<String>>> {
        if self.is_sqlite {
            let rows = sqlx::query(AssertSqlSafe(sql)).fetch_all(&self.pool).await?;
            let header = rows.first().map(|row| row.columns().iter().map(|column| column.name().to_owned()).collect());
            let cells = rows.iter().map(|row| (0..row.columns().len()).map(|column| cell_text(row, column)).collect());
            return Ok(header.into_iter().chain(cells).collect());
        }
        // PostgreSQL has more types than the `Any` driver supports, so let it convert the values to text.
        let user_sql = sql.trim().trim_end_matches(';');
        let sql = format!(
            "SELECT (SELECT json_agg(json_build_array(key, value)) FROM json_each_text(row_to_json(asked)))::TEXT FROM ({user_sql}) AS asked"
        );
        let rows: Vec<(String,)> = sqlx::query_as(AssertSqlSafe(sql)).fetch_all(&self.pool).await?;
        let pairs = rows.iter().map(|(row,)| serde_json::from_str::<Vec<(String, Option<String>)>>(row));
        let rows: Vec<_> = pairs.collect::<Result<_, _>>()?;
        let header = rows.first().map(|row| row.iter().map(|(name, _)| name.clone()).collect());
        let cells = rows
            .iter()
            .map(|row| row.iter().map(|(_, value)| value.clone().unwrap_or_else(|| "-".to_owned())).collect());
        Ok(header.into_iter().chain(cells).collect())
    }

    /// Rebuilds all derived tables from the events.
    pub async fn rebuild(&self) -> anyhow::Result<Projection> {
        let (oldest_minute_ms,): (Option<i64>,) =
            sqlx::query_as("SELECT MIN(at_ms) FROM vm_minute").fetch_one(&self.pool).await?;
        let mut replay = self.replay(Projection::default(), oldest_minute_ms.unwrap_or(i64::MAX));
        let mut transaction = self.pool.begin().await?;
        let (head,): (Option<i64>,) = sqlx::query_as("SELECT MAX(seq) FROM event").fetch_one(&mut *transaction).await?;
        let tables = ["data_center", "cluster", "host", "host_nic", "vm", "vm_disk", "vm_nic", "status", "leader"];
        for table in tables.into_iter().chain(inventory::TABLES) {
            let statement = format!("DELETE FROM {table} WHERE seq <= $1");
            sqlx::query(AssertSqlSafe(statement)).bind(head).execute(&mut *transaction).await?;
        }
        while let Some(rows) = replay.next_page().await? {
            insert_derived_rows(&mut transaction, &rows).await?;
        }
        replay.projection.inventory.write(&mut transaction).await?;
        sqlx::query("UPDATE warehouse SET derived = $1").bind(DERIVED_VERSION).execute(&mut *transaction).await?;
        transaction.commit().await?;
        self.save_checkpoint(&replay.projection).await?;
        Ok(replay.projection)
    }

    /// Returns the expected digest, from the events, and the actual digest of the tables.
    pub async fn verify(&self) -> anyhow::Result<(WarehouseDigest, WarehouseDigest)> {
        let (mut expected, mut replay) = (WarehouseDigest::default(), self.replay(Projection::default(), i64::MAX));
        while let Some(rows) = replay.next_page().await? {
            expected.add_all(&rows);
        }
        let Inventory { domains, space, disks, users, nic_models, templates, projects, owners, capabilities, .. } =
            &replay.projection.inventory;
        domains.iter().for_each(|row| expected.add(row));
        space.iter().for_each(|row| expected.add(row));
        disks.iter().for_each(|row| expected.add(row));
        users.iter().for_each(|row| expected.add(row));
        nic_models.iter().for_each(|row| expected.add(row));
        templates.iter().for_each(|row| expected.add(row));
        projects.iter().for_each(|row| expected.add(row));
        capabilities.iter().for_each(|row| expected.add(row));
        owners.iter().for_each(|row| expected.add(row));
        let upto = replay.projection.head().0 as i64;
        let mut actual = WarehouseDigest { events: expected.events, ..WarehouseDigest::default() };
        self.digest_table::<DataCenterRow>(&mut actual, upto).await?;
        self.digest_table::<ClusterRow>(&mut actual, upto).await?;
        self.digest_table::<HostRow>(&mut actual, upto).await?;
        self.digest_table::<HostNicRow>(&mut actual, upto).await?;
        self.digest_table::<VmRow>(&mut actual, upto).await?;
        self.digest_table::<VmDiskRow>(&mut actual, upto).await?;
        self.digest_table::<VmNicRow>(&mut actual, upto).await?;
        self.digest_table::<StatusRow>(&mut actual, upto).await?;
        self.digest_table::<LeaderRow>(&mut actual, upto).await?;
        self.digest_table::<inventory::DomainRow>(&mut actual, upto).await?;
        self.digest_table::<inventory::SpaceRow>(&mut actual, upto).await?;
        self.digest_table::<inventory::DiskRow>(&mut actual, upto).await?;
        self.digest_table::<inventory::UserRow>(&mut actual, upto).await?;
        self.digest_table::<inventory::NicModelRow>(&mut actual, upto).await?;
        self.digest_table::<inventory::VmTemplateRow>(&mut actual, upto).await?;
        self.digest_table::<inventory::CapabilityRow>(&mut actual, upto).await?;
        self.digest_table::<ProjectRow>(&mut actual, upto).await?;
        self.digest_table::<OwnerRow>(&mut actual, upto).await?;
        Ok((expected, actual))
    }

    async fn digest_table<R>(&self, digest: &mut WarehouseDigest, upto: i64) -> anyhow::Result<()>
    where
        R: Row + Serialize + for<'r> FromRow<'r, AnyRow> + Send + Unpin,
    {
        let statement = format!("SELECT * FROM {} WHERE seq <= $1", R::TABLE);
        let mut rows = sqlx::query_as::<_, R>(AssertSqlSafe(statement)).bind(upto).fetch(&self.pool);
        while let Some(row) = rows.try_next().await? {
            digest.add(&row);
        }
        Ok(())
    }
}

/// Runs the schema migrations.
async fn migrate(pool: &AnyPool, is_sqlite: bool) -> anyhow::Result<()> {
    let steps = MIGRATIONS.map(|(version, description, sql)| {
        let sql = match is_sqlite {
            true => sql.replace("-- SQLite only: ", "").replace("CREATE OR REPLACE VIEW", "CREATE VIEW"),
            false => sql.to_owned(),
        };
        Migration::new(version, description.into(), MigrationType::Simple, AssertSqlSafe(sql).into_sql_str(), false)
    });
    let migrator = Migrator::with_migrations(steps.into());
    let mut result = migrator.run(pool).await;
    for _ in 0..MIGRATION_RETRIES {
        if result.is_ok() {
            break;
        }
        // Another dwhd may be migrating the same file.
        tokio::time::sleep(Duration::from_secs(1)).await;
        result = migrator.run(pool).await;
    }
    match result {
        Err(MigrateError::VersionMissing(_) | MigrateError::VersionTooNew(..)) => {
            bail!("a newer dwhd created the tables of this database; upgrade quorate here")
        }
        result => result.context("cannot migrate the database schema"),
    }
}

/// Folds the events that are in the database, page by page.
struct Replay<'a> {
    database: &'a Database,
    projection: Projection,
    cursor: (i64, i64),
    /// The events of a batch that may continue in the next page.
    batch: Vec<EventView>,
}

impl Replay<'_> {
    /// The rows of the next page; `None` at the end.
    async fn next_page(&mut self) -> anyhow::Result<Option<Rows>> {
        let (after_seq, after_position) = self.cursor;
        let page: Vec<EventRow> =
            sqlx::query_as("SELECT * FROM event WHERE (seq, position) > ($1, $2) ORDER BY seq, position LIMIT $3")
                .bind(after_seq)
                .bind(after_position)
                .bind(PAGE_SIZE)
                .fetch_all(&self.database.pool)
                .await?;
        let mut rows = Rows::default();
        for row in &page {
            let view =
                row.to_view().with_context(|| format!("event {} of seq {} is corrupt", row.position, row.seq))?;
            if self.batch.last().is_some_and(|last| last.seq != view.seq) {
                self.apply_pending_batch(&mut rows).await?;
            }
            self.batch.push(view);
        }
        if let Some(last) = page.last() {
            self.cursor = (last.seq, last.position);
            return Ok(Some(rows));
        }
        let has_pending = !self.batch.is_empty();
        self.apply_pending_batch(&mut rows).await?;
        // The history may end with a jump to a state snapshot, with no events since.
        let jumped = self.skip_gap(i64::MAX, &mut rows).await?;
        Ok((has_pending || jumped).then_some(rows))
    }

    async fn apply_pending_batch(&mut self, rows: &mut Rows) -> anyhow::Result<()> {
        let batch = std::mem::take(&mut self.batch);
        if let Some(first) = batch.first().filter(|first| first.seq > self.projection.head().next()) {
            self.skip_gap(first.seq.0 as i64, rows).await?;
        }
        rows.append(self.projection.apply_batch(&batch)?);
        Ok(())
    }

    /// Jumps to the stored state snapshot before `seq`, if there is one.
    async fn skip_gap(&mut self, seq: i64, rows: &mut Rows) -> anyhow::Result<bool> {
        let base_snapshot: Option<BaseRow> =
            sqlx::query_as("SELECT * FROM base WHERE seq > $1 AND seq < $2 ORDER BY seq DESC LIMIT 1")
                .bind(self.projection.head().0 as i64)
                .bind(seq)
                .fetch_optional(&self.database.pool)
                .await?;
        let Some(BaseRow { seq, at_ms, entries }) = base_snapshot else { return Ok(false) };
        let entries: Entries = serde_json::from_str(&entries)?;
        rows.append(self.projection.skip_to_state(entries.state()?, Seq(seq.unsigned_abs()), at_ms));
        Ok(true)
    }
}

async fn insert_derived_rows(transaction: &mut Transaction<'_, Any>, rows: &Rows) -> sqlx::Result<()> {
    upsert(transaction, &rows.entities, ConflictAction::DoNothing).await?;
    upsert(transaction, &rows.data_centers, ConflictAction::DoNothing).await?;
    upsert(transaction, &rows.clusters, ConflictAction::DoNothing).await?;
    upsert(transaction, &rows.hosts, ConflictAction::DoNothing).await?;
    upsert(transaction, &rows.host_nics, ConflictAction::DoNothing).await?;
    upsert(transaction, &rows.vms, ConflictAction::DoNothing).await?;
    upsert(transaction, &rows.vm_disks, ConflictAction::DoNothing).await?;
    upsert(transaction, &rows.vm_nics, ConflictAction::DoNothing).await?;
    upsert(transaction, &rows.statuses, ConflictAction::DoNothing).await?;
    upsert(transaction, &rows.leaders, ConflictAction::DoNothing).await?;
    let CompletedPeriods { host_minutes, vm_minutes, host_hours, vm_hours } = &rows.completed_periods;
    upsert(transaction, host_minutes, ConflictAction::Update).await?;
    upsert(transaction, vm_minutes, ConflictAction::Update).await?;
    upsert(transaction, host_hours, ConflictAction::Update).await?;
    upsert(transaction, vm_hours, ConflictAction::Update).await?;
    mark_hours_dirty(transaction, host_hours.iter().map(|row| row.at_ms).collect()).await
}

/// Marks these hours to be aggregated again.
async fn mark_hours_dirty(transaction: &mut Transaction<'_, Any>, hours: BTreeSet<i64>) -> sqlx::Result<()> {
    let dirty: Vec<DirtyRow> = hours.into_iter().map(|at_ms| DirtyRow { hours: 1, at_ms }).collect();
    upsert(transaction, &dirty, ConflictAction::DoNothing).await
}

fn cell_text(row: &AnyRow, column: usize) -> String {
    let as_integer = row.try_get::<Option<i64>, _>(column).map(|value| value.map(|value| value.to_string()));
    let as_float = || row.try_get::<Option<f64>, _>(column).map(|value| value.map(|value| value.to_string()));
    let as_text = || row.try_get::<Option<String>, _>(column);
    as_integer.or_else(|_| as_float()).or_else(|_| as_text()).ok().flatten().unwrap_or_else(|| "-".to_owned())
}
