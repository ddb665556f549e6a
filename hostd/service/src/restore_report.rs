//! The alarms and metrics of live restores and restore drills.

use hostd_api::rows::Message;
use statemachine::State;
use statemachine::storage::DiskId;

use crate::metrics::Metrics;

const MAX_NAMES_SHOWN: usize = 5;

/// A job keeps its last error during the next attempt, so only progress shows that the copy works again.
fn is_stalled(state: &State, disk: DiskId) -> bool {
    state
        .job_of_disk(disk)
        .is_none_or(|(_, job)| job.last_error.is_some() && (job.attempt.is_none() || job.progress.done_bytes == 0))
}

/// The count and the first names. `None` if there are none.
pub(crate) fn count_and_names<'a>(names: impl Iterator<Item = &'a str>) -> Option<(String, String)> {
    let mut names: Vec<_> = names.collect();
    names.sort_unstable();
    let count = names.len();
    let listed_names =
        names[..count.min(MAX_NAMES_SHOWN)].join(", ") + if count > MAX_NAMES_SHOWN { ", ..." } else { "" };
    (count > 0).then(|| (count.to_string(), listed_names))
}

pub(crate) fn alarms(state: &State) -> impl Iterator<Item = Message> {
    let failed = state.last_drills.iter().filter(|(_, result)| result.failure.is_some());
    let drills = count_and_names(failed.filter_map(|(vm, _)| Some(&*state.vms.get(vm)?.name))).map(|(count, vms)| {
        let text = format!("VMs have failed their restore drill ({count}: {vms}); see `quorate backup status`");
        Message::new("drills-failed", [("count", count), ("vms", vms)], text)
    });
    let stalled = state.live_restore_disks().filter(|disk| is_stalled(state, *disk));
    let restores = count_and_names(stalled.filter_map(|disk| Some(&*state.disks.get(&disk)?.name))).map(|(count, disks)| {
        let text = format!(
            "disks still depend on a backup, because their live restore is stalled ({count}: {disks}); see `quorate \
             backup status`"
        );
        Message::new("live-restores-stalled", [("count", count), ("disks", disks)], text)
    });
    drills.into_iter().chain(restores)
}

pub(crate) fn set_metrics(metrics: &Metrics, state: &State) {
    for (has_failed, label) in [(false, "passed"), (true, "failed")] {
        let count = state.last_drills.values().filter(|result| result.failure.is_some() == has_failed).count();
        metrics.backup_drills.with_label_values(&[label]).set(count as i64);
    }
    for (stalled, label) in [(false, "copying"), (true, "stalled")] {
        let count = state.live_restore_disks().filter(|disk| is_stalled(state, *disk) == stalled).count();
        metrics.backup_live_restore_disks.with_label_values(&[label]).set(count as i64);
    }
}
