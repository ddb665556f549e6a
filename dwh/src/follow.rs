//! Copies a host's event stream into the database.

use anyhow::{Context, ensure};
use hostd_api::event::{EventView, EventsQuery, StartFrom};
use hostd_api::problem::Code;
use hostd_api::read::{At, ReadQuery};
use hostd_api::routes;
use hostd_api::snapshot::StateSnapshot;
use hostd_api::{Cursor, time};
use hostd_client::client::events::{EventStream, StreamItem};
use hostd_client::client::{Client, ClientError};
use jiff::Timestamp;
use statemachine::{Seq, SiteId};

use crate::database::Database;
use crate::history::Projection;
use crate::inventory::Inventory;
use crate::rows::{EventRow, GapRow, Rows};
use crate::tally::HOUR_MS;

/// The number of rows that triggers a write while catching up.
const WRITE_BATCH_ROWS: usize = 5_000;
/// How late an event may arrive. A later one rewrites the minutes that were already written.
const LATE_EVENT_GRACE_MS: i64 = 10_000;

/// Writes the events after the last stored one, forever or up to the head, and returns the seq reached. `known` caches
/// the fold of an earlier call, if all of it is stored. `minutes_ms` is the retention of minutes.
pub async fn follow(
    database: &Database,
    client: &Client,
    forever: bool,
    cached_projection: &mut Option<Projection>,
    minute_retention_ms: i64,
) -> anyhow::Result<Seq> {
    let member = client
        .call(routes::status())
        .await?
        .member
        .context("this host is not in a site; run `quorate init` or `quorate join`")?;
    database.ensure_site(member.site).await?;
    let mut projection = match cached_projection.take() {
        Some(projection) => projection,
        None => database.load_projection().await.context("cannot read the events that are in the database")?,
    };
    projection.minutes_from_ms = now_ms() - minute_retention_ms;
    tracing::info!(site = member.site_name, after = %projection.head(), "following the event stream");
    let mut writer = Writer {
        database,
        client,
        site: member.site,
        projection,
        pending: Rows::default(),
        checkpoint_saved_at_ms: now_ms(),
    };
    let result = writer.follow(forever).await;
    if writer.pending.row_count() == 0 {
        // Everything that was folded is stored.
        database.save_checkpoint(&writer.projection).await?;
        *cached_projection = Some(writer.projection.clone());
    }
    result.map(|()| writer.projection.head())
}

const SITE_RECOVERED_MESSAGE: &str = "the site was recovered (`quorate site recover` or `quorate site restore`) from an older state than \
                         this warehouse has; specify a new database, and keep this one";

struct Writer<'a> {
    database: &'a Database,
    client: &'a Client,
    site: SiteId,
    projection: Projection,
    /// Rows that are not written yet.
    pending: Rows,
    checkpoint_saved_at_ms: i64,
}

impl<'a> Writer<'a> {
    async fn follow(&mut self, forever: bool) -> anyhow::Result<()> {
        let mut stream = self.open_stream(forever).await?;
        // Read the last batch again: it differs if the site was recovered from an older state.
        let last = self.database.batch_events(self.projection.head()).await?;
        let mut batch: Vec<EventView> = Vec::new();
        while let Some(item) = stream.next().await? {
            // A batch is complete when the next one starts, or when the stream reports that it has caught up.
            let (next, is_caught_up) = match item {
                StreamItem::Event(event) => (Some(*event), false),
                StreamItem::State(_) => continue,
                StreamItem::Synced(_) | StreamItem::Bookmark(_) | StreamItem::End(_) => (None, true),
            };
            let is_complete = batch.last().is_some_and(|last| next.as_ref().is_none_or(|next| next.seq != last.seq));
            if is_complete && batch[0].seq > self.projection.head().next() {
                self.skip_gap(Seq(batch[0].seq.0 - 1)).await?;
            }
            // A jump may lead past this batch, and the batch that it ends at is not stored.
            if is_complete && batch[0].seq <= self.projection.head() {
                let is_stored = last.first().is_some_and(|event| event.seq.unsigned_abs() == batch[0].seq.0);
                let is_same = batch
                    .iter()
                    .map(|view| EventRow::from_view(view).identity())
                    .eq(last.iter().map(EventRow::identity));
                ensure!(!is_stored || is_same, SITE_RECOVERED_MESSAGE);
                batch.clear();
            } else if is_complete {
                match self.projection.apply_batch(&batch) {
                    Ok(rows) => self.pending.append(rows),
                    Err(error) => {
                        self.flush().await?;
                        return Err(error.into());
                    }
                }
                batch.clear();
            }
            batch.extend(next);
            if is_caught_up || self.pending.row_count() >= WRITE_BATCH_ROWS {
                self.flush().await?;
            }
            if is_caught_up && forever {
                self.write_idle_minutes().await?;
            }
        }
        self.flush().await
    }

    /// Opens the stream at the last stored batch, or at the oldest event if that batch was trimmed.
    async fn open_stream(&mut self, forever: bool) -> anyhow::Result<EventStream<'a>> {
        let follow = Some(forever);
        let head = self.projection.head();
        let after = head.0.checked_sub(1).map(|seq| Cursor::after_batch(self.site, Seq(seq)).to_string());
        let from = after.is_none().then_some(StartFrom::Oldest);
        let query = EventsQuery { after, from, follow, ..EventsQuery::default() };
        match self.client.events(query).await {
            Err(ClientError::Problem(problem)) if problem.is(Code::CursorTrimmed) => {
                let query = EventsQuery { from: Some(StartFrom::Oldest), follow, ..EventsQuery::default() };
                Ok(self.client.events(query).await?)
            }
            // Cursors have another id after a recovery. `follow` compares the last batch in either case.
            Err(ClientError::Problem(problem)) if problem.is(Code::CursorForeign) => {
                // A later `after_seq` would be clamped, and that comparison skipped.
                ensure!(
                    self.client.call(routes::status()).await?.member.is_some_and(|it| it.applied_seq >= head),
                    SITE_RECOVERED_MESSAGE
                );
                let query = EventsQuery { after_seq: Some(Seq(head.0 - 1)), follow, ..EventsQuery::default() };
                Ok(self.client.events(query).await?)
            }
            stream => Ok(stream?),
        }
    }

    /// Continues from the state after `upto`, because the events before it were trimmed. A host that joined after the
    /// log was trimmed has no state that old, so its history continues from the current state.
    async fn skip_gap(&mut self, upto: Seq) -> anyhow::Result<()> {
        self.flush().await?;
        let after = self.projection.head();
        let query = ReadQuery { at: Some(At::Seq(upto)), ..ReadQuery::default() };
        let mut snapshot: Result<StateSnapshot, ClientError> =
            self.client.call(routes::state_show().query(&query)).await;
        if matches!(&snapshot, Err(ClientError::Problem(problem)) if problem.is(Code::StateGone)) {
            snapshot = self.client.call(routes::state_show()).await;
        }
        let snapshot = snapshot.with_context(|| {
            format!(
                "the events up to seq {upto} were trimmed, and this host cannot return the resulting state; specify \
                 another host with --server"
            )
        })?;
        let upto = snapshot.applied_seq;
        let after_ms = self.database.batch_events(after).await?.first().map_or(0, |event| event.at_ms);
        let gap = GapRow {
            after_seq: after.0 as i64,
            after_ms,
            upto_seq: upto.0 as i64,
            upto_ms: snapshot.at.as_millisecond(),
        };
        tracing::warn!(
            "the events between seq {after} and {upto} were trimmed before they were read ({} to {}); the history \
             continues from the state after them and has a gap (v1_gaps)",
            time::of_ms(after_ms.unsigned_abs()),
            snapshot.at
        );
        let mut projection = self.projection.clone();
        let rows = projection.skip_to_state(snapshot.entries.state()?, upto, gap.upto_ms);
        self.database.write_inventory(&projection.inventory).await?;
        ensure!(
            self.database.record_gap(&gap, &snapshot, &rows).await?,
            "another dwhd recorded the gap first; reloading the history"
        );
        self.projection = projection;
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        self.database.write_inventory(&self.projection.inventory).await.context("cannot write to the database")?;
        self.projection.inventory = Inventory::default();
        if self.pending.row_count() > 0 {
            self.database.write(&self.pending).await.context("cannot write to the database")?;
            self.pending = Rows::default();
        }
        if now_ms() - self.checkpoint_saved_at_ms > HOUR_MS {
            self.checkpoint_saved_at_ms = now_ms();
            self.database.save_checkpoint(&self.projection).await?;
        }
        Ok(())
    }

    /// Writes the minutes that have ended while the log was idle. The next event rewrites them exactly.
    async fn write_idle_minutes(&self) -> anyhow::Result<()> {
        let completed_periods = self.projection.clone().complete_periods(now_ms() - LATE_EVENT_GRACE_MS);
        self.database.write(&Rows { completed_periods, ..Rows::default() }).await
    }
}

pub fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}
