//! Progress and results, for whatever shows them.

use std::cell::Cell;

use hostd_api::site_import::{ImportActivity, ImportMessage, ImportOutcome};

use crate::Result;

pub struct Reporter {
    on_message: Box<dyn Fn(ImportMessage)>,
    failure_count: Cell<usize>,
}

impl Reporter {
    pub fn new(on_message: impl Fn(ImportMessage) + 'static) -> Reporter {
        Reporter { on_message: Box::new(on_message), failure_count: Cell::new(0) }
    }

    /// The number of objects for which the step has failed. A step continues with the other objects.
    pub fn failure_count(&self) -> usize {
        self.failure_count.get()
    }

    /// `total` is 0 if the amount is unknown.
    pub(crate) fn report_activity(&self, name: &str, text: &str, done: u64, total: u64) {
        (self.on_message)(ImportMessage::Activity(ImportActivity {
            name: name.into(),
            text: text.into(),
            done,
            total,
        }));
    }

    pub(crate) fn report_outcome(&self, kind: &str, name: &str, result: &Result<String>) {
        self.report_outcome_with_downtime(kind, name, result, None);
    }

    pub(crate) fn report_outcome_with_downtime(
        &self,
        kind: &str,
        name: &str,
        result: &Result<String>,
        downtime_ms: Option<u64>,
    ) {
        let (failed, text) = (result.is_err(), result.as_ref().map_or_else(ToString::to_string, Clone::clone));
        self.failure_count.set(self.failure_count.get() + usize::from(failed));
        (self.on_message)(ImportMessage::Outcome(ImportOutcome {
            kind: kind.into(),
            name: name.into(),
            failed,
            text,
            downtime_ms,
        }));
    }
}
