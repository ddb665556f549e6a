//! Describes the retention of schedules and copy jobs to the worker, and the place of a new backup in the site's log.

use backup_protocol::{Provenance, Retention, RetentionOrder};
use hostd_api::backup::global_id;
use statemachine::backup::{BackupRetention, CopyJob};
use statemachine::project::OwnedObject;
use statemachine::state::history::timeline_at;
use statemachine::{Seq, State};

use super::order::site_id;

fn to_retention(BackupRetention { last, daily, weekly, monthly, yearly }: BackupRetention, zone: &str) -> Retention {
    Retention { last, daily, weekly, monthly, yearly, zone: zone.to_owned() }
}

fn order(state: &State, schedule: Option<&str>, retention: Retention) -> RetentionOrder {
    let later_timelines = state.timelines.iter().map(|(first, id)| (first.0, id.to_string()));
    // A deleted schedule of another owner may have left backups under the same name.
    let owner = schedule.and_then(|name| state.recorded_owner(&OwnedObject::BackupSchedule(name.to_owned())));
    RetentionOrder {
        site: site_id(state),
        schedule: schedule.map(str::to_owned),
        project: owner.map(|owner| global_id(state, owner.0)),
        retention,
        timelines: [(0, site_id(state))].into_iter().chain(later_timelines).collect(),
        is_preview: false,
    }
}

/// `keep` replaces the counts of the schedule.
pub fn retention_of_schedule(state: &State, name: &str, keep: Option<BackupRetention>) -> Option<RetentionOrder> {
    let schedule = state.backup_schedules.get(name)?;
    Some(order(state, Some(name), to_retention(keep.unwrap_or(schedule.keep), &schedule.zone)))
}

pub(super) fn retention_of_copy_job(state: &State, job: &CopyJob) -> RetentionOrder {
    order(state, None, to_retention(job.keep, &job.zone))
}

/// For a backup without a failover claim. `None` if the site is not initialized.
pub(super) fn provenance(state: &State, task: Seq, schedule: Option<&str>) -> Option<Provenance> {
    let site = state.site.as_ref()?;
    let timelines: Vec<_> = state.timelines.iter().map(|(first, id)| (*first, *id)).collect();
    Some(Provenance {
        timeline_id: timeline_at(site.id, &timelines, task).to_string(),
        generation: site.generation,
        seq: task.0,
        failover_claim: 0,
        is_standby: false,
        min_sort_time_ms: None,
        group: None,
        retention: schedule.and_then(|name| state.backup_schedules.get(name)).map(|it| to_retention(it.keep, &it.zone)),
    })
}
