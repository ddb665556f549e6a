//! Errors in oVirt's form.

use hostd_api::Problem;
use serde_json::{Value, json};

use crate::Format;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub status: u16,
    pub detail: String,
}

impl Fault {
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
    pub(crate) fn is_hidden(&self) -> bool {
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
        Fault::new(if problem.status == 422 { 400 } else { problem.status }, problem.sentence())
    }
}

/// Bounds input that an error repeats.
pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(100).collect()
}
