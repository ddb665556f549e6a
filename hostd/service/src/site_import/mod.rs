//! Runs `quorate import` for clients that cannot, such as the portal (ADR 81).
//!
//! The importer is a child process, so that hostd never parses a response of the source. Its durable state is in the
//! import records. A run is only the output of one step, which [`ImportRuns`] keeps in memory.

pub(crate) mod arguments;
pub(crate) mod process;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::site_import::{ImportActivity, ImportMessage, ImportOutcome, SiteImportRunState, SiteImportRunView};
use jiff::Timestamp;
use statemachine::State;
use statemachine::state::VmImportPhase;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::metrics::Metrics;

const ACTIVE_RUNS_MAX: usize = 4;
const RUNS_MAX: usize = 16;
const ACTIVITIES_MAX: usize = 256;
const TEXT_MAX_BYTES: usize = 2048;
/// Applies to failures and to successes separately, so that successes never displace a failure.
const OUTCOMES_MAX_BYTES: usize = 4 << 20;

pub(crate) struct ImportRuns {
    /// Has a directory with the files of each active run.
    pub(crate) directory: PathBuf,
    slots: Arc<Semaphore>,
    runs: Mutex<BTreeMap<u64, Run>>,
}

struct Run {
    view: SiteImportRunView,
    cancel: CancellationToken,
    success_bytes: usize,
    failure_bytes: usize,
}

impl ImportRuns {
    /// Deletes the credentials that a killed hostd has left.
    pub(crate) fn new(run_dir: &Path) -> ImportRuns {
        let directory = run_dir.join("site-import");
        if let Err(error) = std::fs::remove_dir_all(&directory)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot delete the files of earlier import runs");
        }
        ImportRuns { directory, slots: Arc::new(Semaphore::new(ACTIVE_RUNS_MAX)), runs: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Run>> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn reserve_slot(&self) -> Result<OwnedSemaphorePermit, Problem> {
        self.slots.clone().try_acquire_owned().map_err(|_| {
            Problem::new(Code::Busy, format!("this host already runs {ACTIVE_RUNS_MAX} import steps"))
                .action("wait for one to end, or cancel it")
        })
    }

    /// Returns false if the run exists, because the request is a retry.
    pub(crate) fn insert_if_absent(&self, view: SiteImportRunView, cancel: CancellationToken) -> bool {
        let mut runs = self.lock();
        if runs.contains_key(&view.id) {
            return false;
        }
        let evictable = runs.values().find(|run| !run.view.state.is_active() && run.view.plan.is_none());
        if let Some(oldest) = evictable.map(|run| run.view.id).filter(|_| runs.len() >= RUNS_MAX) {
            runs.remove(&oldest);
        }
        runs.insert(view.id, Run { view, cancel, success_bytes: 0, failure_bytes: 0 });
        true
    }

    /// Newest first, without outcomes and plans.
    pub(crate) fn list(&self) -> Vec<SiteImportRunView> {
        let summary = |Run { view, .. }: &Run| SiteImportRunView {
            url: view.url.clone(),
            user: view.user.clone(),
            started_by: view.started_by.clone(),
            activities: view.activities.clone(),
            error: view.error.clone(),
            outcomes: Vec::new(),
            plan: None,
            ..*view
        };
        self.lock().values().rev().map(summary).collect()
    }

    pub(crate) fn get(&self, id: u64) -> Option<SiteImportRunView> {
        self.lock().get(&id).map(|run| run.view.clone())
    }

    pub(crate) fn cancel(&self, id: u64) {
        if let Some(run) = self.lock().get_mut(&id).filter(|run| run.view.state.is_active()) {
            run.view.state = SiteImportRunState::Canceling;
            run.cancel.cancel();
        }
    }

    pub(crate) fn record(&self, id: u64, message: ImportMessage) {
        let mut runs = self.lock();
        if matches!(message, ImportMessage::Plan(_)) {
            runs.values_mut().for_each(|run| (run.view.has_plan, run.view.plan) = (false, None));
        }
        let Some(run) = runs.get_mut(&id) else { return };
        match message {
            ImportMessage::Activity(activity) => run.record_activity(activity),
            ImportMessage::Outcome(outcome) => run.record_outcome(outcome),
            ImportMessage::Plan(plan) => (run.view.has_plan, run.view.plan) = (true, Some(plan)),
        }
    }

    pub(crate) fn record_result(&self, id: u64, result: Result<(), String>, now: Timestamp) {
        let mut runs = self.lock();
        let Some(Run { view, cancel, .. }) = runs.get_mut(&id) else { return };
        view.state = match result {
            Ok(()) => SiteImportRunState::Succeeded,
            Err(_) if cancel.is_cancelled() => SiteImportRunState::Canceled,
            Err(_) => SiteImportRunState::Failed,
        };
        (view.ended, view.error) = (Some(now), result.err());
        view.activities.clear();
    }
}

impl Run {
    fn record_activity(&mut self, activity: ImportActivity) {
        let activity =
            ImportActivity { name: truncate_text(&activity.name), text: truncate_text(&activity.text), ..activity };
        let activities = &mut self.view.activities;
        match activities.iter().position(|existing| existing.name == activity.name) {
            Some(index) => activities[index] = activity,
            None if activities.len() < ACTIVITIES_MAX => activities.push(activity),
            None => {}
        }
    }

    fn record_outcome(&mut self, outcome: ImportOutcome) {
        let (kind, name, text) =
            (truncate_text(&outcome.kind), truncate_text(&outcome.name), truncate_text(&outcome.text));
        self.view.activities.retain(|activity| activity.name != name);
        *(if outcome.failed { &mut self.view.failed } else { &mut self.view.succeeded }) += 1;
        let bytes = if outcome.failed { &mut self.failure_bytes } else { &mut self.success_bytes };
        *bytes += size_of::<ImportOutcome>() + kind.len() + name.len() + text.len();
        if *bytes <= OUTCOMES_MAX_BYTES {
            self.view.outcomes.push(ImportOutcome { kind, name, text, ..outcome });
        }
    }
}

fn truncate_text(text: &str) -> String {
    match text.len() > TEXT_MAX_BYTES {
        true => format!("{}...", &text[..text.floor_char_boundary(TEXT_MAX_BYTES)]),
        false => text.to_owned(),
    }
}

pub(crate) fn set_metrics(metrics: &Metrics, state: &State) {
    for phase in VmImportPhase::ALL {
        let count = state.vm_imports.values().filter(|record| record.phase == phase).count();
        metrics.vm_imports.with_label_values(&[phase.name()]).set(count as i64);
    }
}
