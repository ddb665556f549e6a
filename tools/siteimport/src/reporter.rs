//! Progress and results, for whatever shows them.

use std::cell::Cell;

use hostd_api::site_import::{ImportActivity, ImportMessage, ImportOutcome};

use crate::Result;

pub struct Reporter {
    show: Box<dyn Fn(ImportMessage)>,
    failures: Cell<usize>,
}

impl Reporter {
    pub fn new(show: impl Fn(ImportMessage) + 'static) -> Reporter {
        Reporter { show: Box::new(show), failures: Cell::new(0) }
    }

    /// The number of objects for which the step has failed. A step continues with the other objects.
    pub fn failures(&self) -> usize {
        self.failures.get()
    }

    /// `total` is 0 if the amount is unknown.
    pub(crate) fn activity(&self, name: &str, text: &str, done: u64, total: u64) {
        (self.show)(ImportMessage::Activity(ImportActivity { name: name.into(), text: text.into(), done, total }));
    }

    pub(crate) fn outcome(&self, kind: &str, name: &str, result: &Result<String>) {
        self.outcome_with_downtime(kind, name, result, None);
    }

    pub(crate) fn outcome_with_downtime(
        &self,
        kind: &str,
        name: &str,
        result: &Result<String>,
        downtime_ms: Option<u64>,
    ) {
        let (failed, text) = (result.is_err(), result.as_ref().map_or_else(ToString::to_string, Clone::clone));
        self.failures.set(self.failures.get() + usize::from(failed));
        (self.show)(ImportMessage::Outcome(ImportOutcome {
            kind: kind.into(),
            name: name.into(),
            failed,
            text,
            downtime_ms,
        }));
    }
}
