//! Setting and removing backup schedules.

use super::{group, repository};
use crate::backup::{BackupRetention, BackupSchedule, BackupTiming};
use crate::decide::context::or_not_found;
use crate::decide::storage::RuleResult;
use crate::decide::storage::draft::{Draft, validate_new_name};
use crate::decide::{metadata, validate};
use crate::event::{BackupScheduleDefined, BackupScheduleGroupingChanged, BackupScheduleRemoved};
use crate::reasons;
use crate::rejection::EntityKind;

const INTERVAL_RANGE_MINUTES: std::ops::RangeInclusive<u32> = 5..=366 * 24 * 60;
const NAMED_VMS_MAX: usize = 1000;

pub(super) fn set(draft: &mut Draft<'_>, name: &str, definition: &BackupSchedule, is_group: bool) -> RuleResult {
    let name = validate_new_name(EntityKind::BackupSchedule, name, |_| false)?;
    let before = draft.state.backup_schedules.get(&name);
    if before.is_none() && draft.state.backup_schedules.len() >= BackupSchedule::MAX {
        return Err(validate::invalid("schedule", reasons::site_limit(&BackupSchedule::MAX)));
    }
    repository::find_repository(draft, &definition.repository)?;
    check_selection(draft, definition)?;
    if is_group && definition.all {
        return Err(validate::invalid("VMs", reasons::BACKUP_GROUP_OF_ALL));
    } else if is_group {
        group::check_members(&draft.state, &definition.vms)?;
    }
    check_times(definition)?;
    definition.drill.iter().try_for_each(super::drill::check_schedule)?;
    let before_in_same_repository = before.filter(|before| before.repository == definition.repository);
    let definition = BackupSchedule {
        tags: metadata::normalized_tags(&definition.tags)?,
        since_ms: before_in_same_repository.map_or(draft.base.clock_ms(), |before| before.since_ms),
        ..definition.clone()
    };
    if before != Some(&definition) {
        draft.emit(BackupScheduleDefined { name: name.clone(), definition });
    }
    if is_group != draft.state.group_schedules.contains(&name) {
        draft.emit(BackupScheduleGroupingChanged { name, is_group });
    }
    Ok(())
}

fn check_selection(draft: &Draft<'_>, schedule: &BackupSchedule) -> RuleResult {
    let BackupSchedule { all, vms, tags, excluded, .. } = schedule;
    if vms.len() + excluded.len() > NAMED_VMS_MAX {
        return Err(validate::invalid("VMs", reasons::schedule_too_many_vms(&NAMED_VMS_MAX)));
    }
    vms.iter().chain(excluded).try_for_each(|vm| draft.context().vm(*vm).map(drop))?;
    if let Some(vm) = vms.intersection(excluded).next() {
        return Err(validate::invalid("VMs", reasons::vm_selected_and_excluded(&draft.vm(*vm)?.name)));
    }
    match *all == (vms.is_empty() && tags.is_empty()) {
        true => Ok(()),
        false => Err(validate::invalid("VMs", reasons::SCHEDULE_SELECTION_INVALID)),
    }
}

fn check_times(schedule: &BackupSchedule) -> RuleResult {
    validate::text("time zone", &schedule.zone, validate::NOTE_MAX)?;
    match schedule.timing {
        BackupTiming::Every { minutes } if !INTERVAL_RANGE_MINUTES.contains(&minutes) => {
            Err(validate::invalid("interval", reasons::INTERVAL_OUT_OF_RANGE))
        }
        BackupTiming::Daily { hour, minute } if hour > 23 || minute > 59 => {
            Err(validate::invalid("time", reasons::TIME_OF_DAY_INVALID))
        }
        timing if schedule.rpo_minutes <= timing.interval_minutes() => {
            Err(validate::invalid("RPO", reasons::RPO_TOO_SHORT))
        }
        _ if schedule.keep == BackupRetention::default() => {
            Err(validate::invalid("retention", reasons::RETENTION_EMPTY))
        }
        _ => Ok(()),
    }
}

/// The schedule's backups stay in the repository until a user deletes them.
pub(super) fn remove(draft: &mut Draft<'_>, name: &str) -> RuleResult {
    validate::text("schedule name", name, validate::NOTE_MAX)?;
    or_not_found(draft.state.backup_schedules.get(name), EntityKind::BackupSchedule, name)?;
    draft.emit(BackupScheduleRemoved { name: name.to_owned() });
    Ok(())
}
