//! The alarms and metrics of the site's own backup and of standby VMs.

use hostd_api::backup::{StandbyState, StandbyView};
use hostd_api::rows::Message;
use statemachine::State;

use crate::metrics::Metrics;

const MAX_NAMES_SHOWN: usize = 5;

pub(crate) fn alarms(state: &State, now_ms: u64) -> Vec<Message> {
    let mut alarms = Vec::new();
    if state.is_paused_after_restore() {
        let text = "the site was restored from a backup, and its schedules, pools, webhooks and backups are on hold; when \
                    its storage is back, run `quorate site resume`";
        alarms.push(Message::new("site-on-hold", [], text.to_owned()));
    }
    for (name, _) in state.repositories.iter() {
        let mut raise = |code, cause: &String, text| {
            alarms.push(Message::new(code, [("repository", name.clone()), ("why", cause.clone())], text));
        };
        if let Some(cause) = state.site_backups.get(name).and_then(|it| it.error.as_ref()) {
            let text = format!(
                "the site cannot be backed up to repository {name}: {cause}; `quorate site backup` tries again"
            );
            raise("site-backup-failed", cause, text);
        }
        if let Some(cause) = state.claim_error(name) {
            let text = format!(
                "the failover claims in repository {name} cannot be exchanged, so this site would not notice a \
                 failover: {cause}; see `quorate standby list`"
            );
            raise("claims-failed", cause, text);
        }
    }
    let standbys = StandbyView::all(state, now_ms).into_iter();
    let names: Vec<_> = standbys.filter(|it| it.state == StandbyState::Overdue).map(|it| it.name).collect();
    if let count @ 1.. = names.len() {
        let vms = names[..count.min(MAX_NAMES_SHOWN)].join(", ") + if count > MAX_NAMES_SHOWN { ", ..." } else { "" };
        let text = format!(
            "standby VMs have missed their recovery point objective ({count}: {vms}); see `quorate standby list`"
        );
        alarms.push(Message::new("standbys-overdue", [("count", count.to_string()), ("vms", vms)], text));
    }
    alarms
}

pub(crate) fn set_metrics(metrics: &Metrics, state: &State, now_ms: u64) {
    [&metrics.site_backup_failing, &metrics.standby_claims_failing].iter().for_each(|it| it.reset());
    for (name, _) in state.repositories.iter() {
        let is_failing =
            state.is_paused_after_restore() || state.site_backups.get(name).is_some_and(|it| it.error.is_some());
        metrics.site_backup_failing.with_label_values(&[name]).set(is_failing.into());
        metrics.standby_claims_failing.with_label_values(&[name]).set(state.claim_error(name).is_some().into());
    }
    let views = StandbyView::all(state, now_ms);
    for (standby_state, label) in [
        (StandbyState::Primary, "primary"),
        (StandbyState::HandingOver, "handing_over"),
        (StandbyState::Copying, "copying"),
        (StandbyState::Standby, "standby"),
        (StandbyState::Overdue, "overdue"),
        (StandbyState::TakingOver, "taking_over"),
    ] {
        metrics
            .standby_vms
            .with_label_values(&[label])
            .set(views.iter().filter(|it| it.state == standby_state).count() as i64);
    }
}
