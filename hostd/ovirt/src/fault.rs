//! Errors in oVirt's form.

use hostd_api::Problem;
use serde_json::{Value, json};

use crate::Format;

const QUOTED_TEXT_MAX_CHARS: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub status: u16,
    pub detail: String,
}

impl Fault {
    /// The job that has to end before the rejected write can succeed.
    pub(crate) fn blocking_job(&self) -> Option<u64> {
        let (_, rest) = self.detail.rsplit_once("is in progress; run `quorate job wait ")?;
        rest.split_once('`')?.0.parse().ok().filter(|_| self.status == 409)
    }

    pub fn new(status: u16, detail: impl Into<String>) -> Fault {
        Fault { status, detail: detail.into() }
    }

    pub(crate) fn bad_request(detail: impl Into<String>) -> Fault {
        Fault::new(400, detail)
    }

    pub(crate) fn conflict(detail: impl Into<String>) -> Fault {
        Fault::new(409, detail)
    }

    pub(crate) fn not_found(kind: &str, id: &str) -> Fault {
        Fault::new(404, format!("{kind} {} does not exist", shortened(id)))
    }

    /// Whether the caller cannot see the object, whatever the reason.
    pub(crate) fn is_forbidden_or_missing(&self) -> bool {
        matches!(self.status, 403 | 404)
    }

    pub(crate) fn tree(&self) -> Value {
        json!({"reason": "Operation Failed", "detail": format!("[{}]", self.detail)})
    }

    pub fn render(&self, format: Format) -> String {
        format.document("fault", &self.tree())
    }
}

impl From<Problem> for Fault {
    fn from(problem: Problem) -> Fault {
        // oVirt's clients do not know 422.
        Fault::new(if problem.status == 422 { 400 } else { problem.status }, problem.detail_with_action())
    }
}

/// Bounds input that an error repeats.
pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(QUOTED_TEXT_MAX_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_blocking_job_is_read_from_a_rejection() {
        let busy = statemachine::reasons::job_in_progress(&497, &"merge job 3");
        assert_eq!(Fault::conflict(format!("VM web: {busy}")).blocking_job(), Some(497));
        assert_eq!(Fault::conflict("job 497 on web failed").blocking_job(), None);
    }
}
