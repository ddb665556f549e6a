//! Applying a retention to the backups in the ledger.

use std::collections::BTreeMap;

use backup_protocol::{LedgerEntry, Retention, RetentionOrder, in_history_order};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustic_core::Id;

use crate::error::{Error, Result};
use crate::ledger::{self, Ledger};
use crate::repository::Repository;
use crate::{catalog, check, retention};

/// Returns the ids of the removed backups.
pub(crate) fn by_order(repository: &Repository, order: &RetentionOrder, now: Timestamp) -> Result<Vec<String>> {
    zone(&order.retention)?;
    let is_selected = |entry: &LedgerEntry| {
        entry.info.label.site == order.site
            && series_name(entry) == order.schedule.as_deref()
            && (order.project.is_none() || entry.project == order.project)
    };
    let is_in_log = |entry: &LedgerEntry| {
        entry.provenance.as_ref().is_none_or(|made| {
            order.histories.iter().rfind(|(first, _)| *first <= made.seq).is_some_and(|(_, id)| *id == made.history)
        })
    };
    let by = match &order.schedule {
        Some(schedule) => format!("the retention of schedule {schedule}"),
        None => "the retention of the copy job".to_owned(),
    };
    let judge = |series: &[&LedgerEntry]| expired(series, &order.retention, &is_in_log, now);
    apply(repository, &is_selected, &judge, (!order.is_preview).then_some(by.as_str()))
}

/// A host that writes a shorter retention into new backups does not shorten that of the earlier ones.
pub(crate) fn by_records(repository: &Repository, now: Timestamp) -> Result<Vec<String>> {
    let judge = |series: &[&LedgerEntry]| match series.last().and_then(|newest| recorded_retention(newest)) {
        Some(newest) => expired(series, newest, &|_| false, now),
        None => Ok(Vec::new()),
    };
    apply(repository, &|_| true, &judge, Some("its recorded retention"))
}

/// The schedule whose retention applies, or `None` for a copy.
fn series_name(entry: &LedgerEntry) -> Option<&str> {
    entry.info.label.schedule.as_deref().filter(|_| entry.original.is_none())
}

fn recorded_retention(entry: &LedgerEntry) -> Option<&Retention> {
    entry.provenance.as_ref()?.retention.as_ref()
}

fn zone(retention: &Retention) -> Result<TimeZone> {
    TimeZone::get(&retention.zone).map_err(|_| {
        let cause = format!("time zone {:?} is unknown", retention.zone);
        Error::other(cause).next_step("correct the schedule's time zone, or install tzdata")
    })
}

/// The positions of the backups that `current` does not keep. Unless `current` `supersedes` the retention under which a
/// backup was made, that one must not keep it either.
pub(crate) fn expired(
    series: &[&LedgerEntry],
    current: &Retention,
    supersedes: &dyn Fn(&LedgerEntry) -> bool,
    now: Timestamp,
) -> Result<Vec<usize>> {
    let time = |entry: &&LedgerEntry| {
        let ms = i64::try_from(entry.info.label.at_ms).unwrap_or(i64::MAX);
        Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
    };
    let times: Vec<Timestamp> = series.iter().map(time).collect();
    let expired_under = |rule: &Retention| Ok::<_, Error>(retention::expired(&times, rule, &zone(rule)?, now));
    let (mut by_rule, mut positions) = (Vec::<(&Retention, Vec<usize>)>::new(), Vec::new());
    for position in expired_under(current)? {
        if !supersedes(series[position]) {
            let Some(rule) = recorded_retention(series[position]) else { continue };
            if by_rule.iter().all(|(known, _)| *known != rule) {
                by_rule.push((rule, expired_under(rule)?));
            }
            if by_rule.iter().any(|(known, expired)| *known == rule && expired.binary_search(&position).is_err()) {
                continue;
            }
        }
        positions.push(position);
    }
    Ok(positions)
}

/// Without `by`, it is a preview. A damaged backup is neither removed nor counted as kept, so it cannot displace an
/// intact one.
fn apply(
    repository: &Repository,
    is_selected: &dyn Fn(&LedgerEntry) -> bool,
    judge: &dyn Fn(&[&LedgerEntry]) -> Result<Vec<usize>>,
    by: Option<&str>,
) -> Result<Vec<String>> {
    let ledger = Ledger::load(repository)?;
    let listed = ledger.entries();
    let mut candidates = Vec::new();
    for series in split_into_series(&listed, is_selected) {
        if !judge(&series)?.is_empty() {
            candidates.extend(series.into_iter().cloned());
        }
    }
    if by.is_some() {
        candidates = read_intact(repository, &candidates)?;
        ledger.merge_if_fragmented(repository)?;
    }
    let mut removed = Vec::new();
    for series in split_into_series(&candidates, is_selected) {
        removed.extend(judge(&series)?.into_iter().map(|position| series[position].info.id.clone()));
    }
    if removed.is_empty() {
        return Ok(removed);
    }
    let holders = ledger::holders(repository)?;
    removed.retain(|id| !holders.contains_key(id));
    if let Some(by) = by {
        ledger.remove(repository, &removed.iter().filter_map(|id| id.parse().ok()).collect::<Vec<Id>>(), by)?;
    }
    Ok(removed)
}

/// Returns the backups that count against each other, oldest first.
fn split_into_series<'a>(
    entries: &'a [LedgerEntry],
    is_selected: &dyn Fn(&LedgerEntry) -> bool,
) -> Vec<Vec<&'a LedgerEntry>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for entry in entries.iter().filter(|it| it.is_present() && it.info.label.schedule.is_some() && is_selected(it)) {
        all.entry((&entry.info.label.vm_id, &entry.info.label.site, series_name(entry))).or_default().push(entry);
    }
    all.into_values().collect()
}

/// The entries of the intact backups as their snapshot files have them. Any host can write a ledger file, but none can
/// change the content of a snapshot file without changing its id.
fn read_intact(repository: &Repository, entries: &[LedgerEntry]) -> Result<Vec<LedgerEntry>> {
    if entries.is_empty() {
        return Ok(Vec::new());
    }
    // A cached copy of a damaged file must not count as a backup that is kept.
    let repository = &repository.with_fresh_cache();
    let ids: Vec<Id> = entries.iter().filter_map(|entry| entry.info.id.parse().ok()).collect();
    let backups = catalog::load_some(&repository.without_cache(), &ids)?.backups;
    let intact = check::find_intact(repository, &backups.iter().map(|backup| backup.tree).collect::<Vec<_>>())?;
    let backups = backups.into_iter().filter(|backup| intact.contains(&backup.tree));
    Ok(in_history_order(backups.map(|backup| backup.entry).collect(), |entry| entry))
}
