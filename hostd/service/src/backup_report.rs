//! The alarms and metrics of backups.

use hostd_api::health::BackupCounts;
use hostd_api::rows::Message;
use statemachine::State;
use statemachine::backup::Coverage;

use crate::metrics::Metrics;
use crate::restore_report;

pub(crate) fn alarms(state: &State, now_ms: u64) -> Vec<Message> {
    let mut alarms = Vec::from_iter(overdue_vms_alarm(state, now_ms));
    alarms.extend(failed_objects_alarm(state));
    alarms.extend(overdue_disks_alarm(state, now_ms));
    alarms.extend(restore_report::alarms(state));
    for (name, repository) in state.repositories.iter() {
        let repository_param = || ("repository", name.clone());
        if !repository.key_confirmed {
            let text = format!(
                "the recovery key of repository {name} is not confirmed, and without it no backup can be restored after \
                 the site is lost; save it (`quorate backup repository key {name}`), then run `quorate backup \
                 repository confirm {name}`"
            );
            alarms.push(Message::new("repository-key-unconfirmed", [repository_param()], text));
        }
        if let Some((_, cause)) = state.copy_statuses.get(name).and_then(|status| status.failure.as_ref()) {
            let text = format!(
                "the copy to repository {name} failed: {cause}; fix the cause, then run `quorate backup repository copy {name}`"
            );
            alarms.push(Message::new("backup-copy-failed", [repository_param(), ("why", cause.clone())], text));
        }
        let Some(health) = state.repository_health.get(name) else { continue };
        let count = health.damaged_backups.len();
        if count > 0 {
            let text = format!(
                "repository {name} has damaged backups ({count}), and no backup expires until they are deleted; see \
                 `quorate backup list --repository {name}`"
            );
            alarms.push(Message::new("backups-damaged", [repository_param(), ("count", count.to_string())], text));
        } else if let Some(cause) = health.error.as_ref().or(health.problems.first()) {
            let params = [repository_param(), ("why", cause.clone())];
            alarms.push(if repository.runs_maintenance {
                let text = format!(
                    "the maintenance of repository {name} failed: {cause}; fix the cause, then run `quorate backup \
                     repository verify {name}`"
                );
                Message::new("repository-maintenance-failed", params, text)
            } else {
                let text = format!(
                    "the check or retention of this site's backups in repository {name} failed: {cause}; fix the cause, and \
                     the site retries by itself"
                );
                Message::new("repository-check-failed", params, text)
            });
        }
    }
    alarms
}

fn overdue_vms_alarm(state: &State, now_ms: u64) -> Option<Message> {
    let scheduled = state.vms.iter().take_while(|_| !state.backup_schedules.is_empty());
    let overdue_vms = scheduled.filter(|(id, _)| state.coverage(**id, now_ms) == Coverage::Overdue);
    let (count, vms) = restore_report::count_and_names(overdue_vms.map(|(_, vm)| vm.name.as_str()))?;
    let text = format!("VMs have missed their recovery point objective ({count}: {vms}); see `quorate backup status`");
    Some(Message::new("backups-overdue", [("count", count), ("vms", vms)], text))
}

fn failed_objects_alarm(state: &State) -> Option<Message> {
    let names: Vec<String> = state.objects_with_failed_backups().into_iter().filter_map(|it| it.name(state)).collect();
    let (count, objects) = restore_report::count_and_names(names.iter().map(String::as_str))?;
    let text = format!("backups of templates or disks have failed ({count}: {objects}); see `quorate backup status`");
    Some(Message::new("object-backups-failed", [("count", count), ("objects", objects)], text))
}

fn overdue_disks_alarm(state: &State, now_ms: u64) -> Option<Message> {
    let names: Vec<_> = state.overdue_shareable_disks(now_ms).into_iter().filter_map(|it| it.name(state)).collect();
    let (count, disks) = restore_report::count_and_names(names.iter().map(String::as_str))?;
    let text = format!(
        "shareable disks cannot be backed up while they are in use, and have missed their recovery point objective \
         ({count}: {disks}); stop their VMs for a backup, or run `quorate disk set DISK --backup false`"
    );
    Some(Message::new("shareable-disks-overdue", [("count", count), ("disks", disks)], text))
}

pub(crate) fn counts(state: &State, now_ms: u64) -> BackupCounts {
    let mut counts = BackupCounts { schedules: state.backup_schedules.len() as u64, ..BackupCounts::default() };
    for (id, _) in state.vms.iter().filter(|(id, _)| state.needs_backups(**id)) {
        match state.coverage(*id, now_ms) {
            Coverage::Protected => counts.protected += 1,
            Coverage::Pending => counts.pending += 1,
            Coverage::Unscheduled => counts.unscheduled += 1,
            Coverage::Overdue => counts.overdue += 1,
        }
    }
    counts
}

pub(crate) fn set_metrics(metrics: &Metrics, state: &State, now_ms: u64) {
    restore_report::set_metrics(metrics, state);
    let BackupCounts { protected, pending, unscheduled, overdue, .. } = counts(state, now_ms);
    for (count, label) in
        [(protected, "protected"), (pending, "pending"), (unscheduled, "unscheduled"), (overdue, "overdue")]
    {
        metrics.backup_vms.with_label_values(&[label]).set(count as i64);
    }
    [&metrics.backup_repository_bytes, &metrics.backup_damaged, &metrics.backup_tasks].iter().for_each(|it| it.reset());
    metrics.backup_copy_failing.reset();
    for (name, status) in state.copy_statuses.iter() {
        metrics.backup_copy_failing.with_label_values(&[name]).set(status.failure.is_some().into());
    }
    for (name, health) in state.repository_health.iter() {
        let tasks = state.backup_tasks.values().filter(|task| task.repository == *name).count();
        metrics.backup_tasks.with_label_values(&[name]).set(tasks as i64);
        metrics.backup_damaged.with_label_values(&[name]).set(health.damaged_backups.len() as i64);
        if let Some(bytes) = health.stored_bytes {
            metrics.backup_repository_bytes.with_label_values(&[name]).set(bytes as i64);
        }
    }
}
