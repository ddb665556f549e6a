//! Applying a retention to the backups in the ledger.

use std::collections::{BTreeMap, BTreeSet};

use backup_protocol::{LedgerEntry, Retention, RetentionOrder, in_timeline_order};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustic_core::Id;

use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::repository::Repository;
use crate::{catalog, check, retention};

/// Returns the ids of the removed backups.
pub(crate) fn apply_order(repository: &Repository, order: &RetentionOrder, now: Timestamp) -> Result<Vec<String>> {
    time_zone(&order.retention)?;
    let is_selected = |entry: &LedgerEntry| {
        entry.info.label.site == order.site
            && series_name(entry) == order.schedule.as_deref()
            && (order.project.is_none() || entry.project == order.project)
    };
    let is_in_log = |entry: &LedgerEntry| {
        entry.provenance.as_ref().is_none_or(|provenance| {
            order
                .timelines
                .iter()
                .rfind(|(first_seq, _)| *first_seq <= provenance.seq)
                .is_some_and(|(_, id)| *id == provenance.timeline_id)
        })
    };
    let removed_by = match &order.schedule {
        Some(schedule) => format!("the retention of schedule {schedule}"),
        None => "the retention of the copy job".to_owned(),
    };
    let find_expired = |series: &[&LedgerEntry]| expired_positions(series, &order.retention, &is_in_log, now);
    apply(repository, &is_selected, &find_expired, (!order.is_preview).then_some(removed_by.as_str()))
}

/// A host that writes a shorter retention into new backups does not shorten that of the earlier ones.
pub(crate) fn apply_recorded_retention(repository: &Repository, now: Timestamp) -> Result<Vec<String>> {
    let find_expired = |series: &[&LedgerEntry]| match series.last().and_then(|newest| recorded_retention(newest)) {
        Some(newest) => expired_positions(series, newest, &|_| false, now),
        None => Ok(Vec::new()),
    };
    apply(repository, &|_| true, &find_expired, Some("its recorded retention"))
}

/// The schedule whose retention applies, or `None` for a copy.
fn series_name(entry: &LedgerEntry) -> Option<&str> {
    entry.info.label.schedule.as_deref().filter(|_| entry.original.is_none())
}

fn recorded_retention(entry: &LedgerEntry) -> Option<&Retention> {
    entry.provenance.as_ref()?.retention.as_ref()
}

fn time_zone(retention: &Retention) -> Result<TimeZone> {
    TimeZone::get(&retention.zone).map_err(|_| {
        let cause = format!("time zone {:?} is unknown", retention.zone);
        Error::other(cause).next_step("correct the schedule's time zone, or install tzdata")
    })
}

/// The positions of the backups that `current` does not keep. Unless `current` `supersedes` the retention under which a
/// backup was made, that one must not keep it either.
pub(crate) fn expired_positions(
    series: &[&LedgerEntry],
    current_rule: &Retention,
    is_under_current_rule: &dyn Fn(&LedgerEntry) -> bool,
    now: Timestamp,
) -> Result<Vec<usize>> {
    let time_of = |entry: &&LedgerEntry| {
        let ms = i64::try_from(entry.info.label.at_ms).unwrap_or(i64::MAX);
        Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
    };
    // A repeated attempt can store a checkpoint twice, and the log may name either backup. They count as one.
    let positions: Vec<usize> = (0..series.len()).collect();
    let is_same_checkpoint =
        |a: &usize, b: &usize| series[*a].log_position().is_some_and(|it| Some(it) == series[*b].log_position());
    let checkpoints: Vec<&[usize]> = positions.chunk_by(is_same_checkpoint).collect();
    let times: Vec<Timestamp> = checkpoints.iter().map(|checkpoint| time_of(&series[checkpoint[0]])).collect();
    let expired_under = |rule: &Retention| {
        let expired = retention::expired_positions(&times, rule, &time_zone(rule)?, now);
        Ok::<Vec<usize>, Error>(expired.into_iter().flat_map(|it| checkpoints[it].iter().copied()).collect())
    };
    let (mut expired_by_rule, mut positions) = (Vec::<(&Retention, Vec<usize>)>::new(), Vec::new());
    for position in expired_under(current_rule)? {
        if !is_under_current_rule(series[position]) {
            let Some(rule) = recorded_retention(series[position]) else { continue };
            if expired_by_rule.iter().all(|(cached_rule, _)| *cached_rule != rule) {
                expired_by_rule.push((rule, expired_under(rule)?));
            }
            if expired_by_rule
                .iter()
                .any(|(cached_rule, expired)| *cached_rule == rule && expired.binary_search(&position).is_err())
            {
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
    find_expired: &dyn Fn(&[&LedgerEntry]) -> Result<Vec<usize>>,
    removed_by: Option<&str>,
) -> Result<Vec<String>> {
    let ledger = Ledger::load(repository)?;
    let entries = ledger.entries();
    let mut candidates = Vec::new();
    for series in split_into_series(&entries, is_selected) {
        if !find_expired(&series)?.is_empty() {
            candidates.extend(series.into_iter().cloned());
        }
    }
    if removed_by.is_some() {
        candidates = read_intact(repository, &candidates)?;
        ledger.merge_if_fragmented(repository)?;
    }
    let mut expired_ids = Vec::new();
    for series in split_into_series(&candidates, is_selected) {
        expired_ids.extend(find_expired(&series)?.into_iter().map(|position| series[position].info.id.clone()));
    }
    if expired_ids.is_empty() {
        return Ok(expired_ids);
    }
    let holders = ledger.holders(repository)?;
    let protected_group_members = last_complete_group_members(&entries, is_selected);
    expired_ids.retain(|id| !holders.contains_key(id) && !protected_group_members.contains(id));
    if let Some(removed_by) = removed_by {
        ledger.remove(
            repository,
            &expired_ids.iter().filter_map(|id| id.parse().ok()).collect::<Vec<Id>>(),
            removed_by,
        )?;
    }
    Ok(expired_ids)
}

/// For each VM that is still backed up in a group, its backup in the newest group that has all its members. While one
/// member keeps failing, the new backups of the others would otherwise displace the last consistent set.
fn last_complete_group_members(
    entries: &[LedgerEntry],
    is_selected: &dyn Fn(&LedgerEntry) -> bool,
) -> BTreeSet<String> {
    let group_key =
        |entry: &LedgerEntry| Some((entry.info.label.site.clone(), entry.info.label.at_ms, entry.group()?.id));
    let mut members = BTreeMap::<_, BTreeSet<&str>>::new();
    for entry in entries.iter().filter(|entry| entry.is_present()) {
        if let Some(group_key) = group_key(entry) {
            members.entry(group_key).or_default().insert(&entry.info.label.vm_id);
        }
    }
    let is_complete = |entry: &LedgerEntry| {
        let member_count = group_key(entry).and_then(|group_key| members.get(&group_key)).map_or(0, BTreeSet::len);
        entry.group().is_some_and(|group| member_count >= group.size as usize)
    };
    let mut all_series = split_into_series(entries, is_selected);
    all_series.retain(|series| series.last().is_some_and(|newest| newest.group().is_some()));
    let last_complete_entries =
        all_series.into_iter().filter_map(|series| series.into_iter().rfind(|entry| is_complete(entry)));
    last_complete_entries.map(|entry| entry.info.id.clone()).collect()
}

/// Returns the backups that count against each other, oldest first.
fn split_into_series<'a>(
    entries: &'a [LedgerEntry],
    is_selected: &dyn Fn(&LedgerEntry) -> bool,
) -> Vec<Vec<&'a LedgerEntry>> {
    let mut series_by_key = BTreeMap::<_, Vec<_>>::new();
    for entry in entries.iter().filter(|it| it.is_present() && it.info.label.schedule.is_some() && is_selected(it)) {
        series_by_key
            .entry((&entry.info.label.vm_id, &entry.info.label.site, series_name(entry)))
            .or_default()
            .push(entry);
    }
    series_by_key.into_values().collect()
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
    let backups = catalog::load_by_ids(&repository.without_cache(), &ids)?.backups;
    let intact = check::find_intact(repository, &backups.iter().map(|backup| backup.tree).collect::<Vec<_>>())?;
    let backups = backups.into_iter().filter(|backup| intact.contains(&backup.tree));
    Ok(in_timeline_order(backups.map(|backup| backup.entry).collect(), |entry| entry))
}
