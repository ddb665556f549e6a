//! The sentences of stored events, with the names that their objects had at the time (ADR 68).

use std::collections::BTreeMap;

use futures::TryStreamExt;
use hostd_api::describe::{EventDescription, NameHistory};
use hostd_api::event::EventView;
use hostd_api::snapshot::Entries;
use serde_json::Value;
use sqlx::{AssertSqlSafe, query_as};
use statemachine::{Seq, State};

use super::changes::BY_USER_SQL;
use crate::database::Database;
use crate::history::saturating_i64;
use crate::rows::EventRow;
use crate::scope::ReportScope;

/// An SQL condition that includes the events from which a [`NameHistory`] takes names.
const NAMING_EVENTS_SQL: &str = "(kind NOT LIKE 'Volume%' AND (kind LIKE '%Defined' OR kind LIKE '%Created' \
     OR kind LIKE '%Renamed' OR kind LIKE '%Removed' OR kind IN ('VmDeleted', 'HostJoined', 'ClusterChanged', \
     'DataCenterChanged', 'JobOrdered', 'JobEnded', 'BackupTaskOrdered', 'ObjectBackupOrdered', 'SignedIn', \
     'TokenAssigned')))";

/// By the seq and the position of the event.
pub(super) type EventDescriptions = BTreeMap<(i64, i64), Option<String>>;

impl Database {
    /// Fills in the sentence of each key, which must be an event of a user, in one pass over the events.
    pub(super) async fn describe_events(
        &self,
        scope: &ReportScope,
        descriptions: &mut EventDescriptions,
    ) -> anyhow::Result<()> {
        let (Some(&(first_seq, _)), Some(&(last_seq, _))) =
            (descriptions.keys().next(), descriptions.keys().next_back())
        else {
            return Ok(());
        };
        let mut bases: Vec<(i64,)> = query_as("SELECT seq FROM base ORDER BY seq DESC").fetch_all(self.pool()).await?;
        let sql = format!(
            "SELECT * FROM event WHERE seq <= $1 AND ({NAMING_EVENTS_SQL} OR seq >= $2 AND {BY_USER_SQL}) ORDER BY seq, position"
        );
        let mut rows = query_as::<_, EventRow>(AssertSqlSafe(sql)).bind(last_seq).bind(first_seq).fetch(self.pool());
        let mut names = NameHistory::starting_at(&State::default(), Seq::ZERO);
        let mut batch: Vec<EventView> = Vec::new();
        loop {
            let row = rows.try_next().await?;
            // A sentence can need a name from a later event of its batch.
            if row.as_ref().map(|row| row.seq) != batch.last().map(|event| saturating_i64(event.seq.0)) {
                for event in std::mem::take(&mut batch) {
                    let key = (saturating_i64(event.seq.0), i64::from(event.position));
                    descriptions.entry(key).and_modify(|it| *it = describe_event(event, &names, scope));
                }
            }
            let Some(row) = row else { return Ok(()) };
            while let Some((base,)) = bases.pop_if(|base| base.0 < row.seq) {
                names = self.names_after_gap(base).await?;
            }
            let event = row.to_view()?;
            names.record(&event);
            batch.push(event);
        }
    }

    async fn names_after_gap(&self, seq: i64) -> anyhow::Result<NameHistory> {
        let (json,): (String,) =
            query_as("SELECT entries FROM base WHERE seq = $1").bind(seq).fetch_one(self.pool()).await?;
        let entries: Entries = serde_json::from_str(&json)?;
        Ok(NameHistory::starting_at(&entries.state()?, Seq(seq.unsigned_abs())))
    }
}

/// `None` if the sentence would name another tenant or one of its objects.
fn describe_event(mut event: EventView, names: &NameHistory, scope: &ReportScope) -> Option<String> {
    if event.kind == "OwnerChanged" && event.data["to"].as_i64().is_some_and(|to| !scope.has_project(to)) {
        // For the former owner, a move is a removal.
        event.data["to"] = Value::Null;
    }
    let EventDescription { text, parts, .. } = EventDescription::of(&event, names);
    let is_foreign = |entity: &str| {
        matches!(entity.split_once('/'), Some(("vm" | "disk" | "project", _)))
            && !scope.has_entity(entity, saturating_i64(event.seq.0))
    };
    (!parts.iter().filter_map(|part| part.entity.as_deref()).any(is_foreign)).then_some(text)
}
