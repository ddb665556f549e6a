//! API errors: RFC 9457 problems, with a message for users and a stable code for clients.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statemachine::rejection::RejectionClass;
use statemachine::{Rejection, reasons};
use utoipa::ToSchema;

use crate::cursor::Cursor;

/// Body of every error response, as `application/problem+json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// `urn:quorate:problem:<code>`. The code is stable, so clients can match on it.
    #[serde(rename = "type")]
    #[schema(example = "urn:quorate:problem:name-taken")]
    pub kind: String,
    /// A short summary, the same for every problem of this type.
    pub title: String,
    pub status: u16,
    /// What happened and why, and sometimes the next step.
    pub detail: String,
    /// The next step, if `detail` does not include it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub action: Option<String>,
    /// For stream errors: the cursor at which the client can resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, nullable = false)]
    pub cursor: Option<Cursor>,
    /// The parameters of the message, for translation. `field` names a form field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub params: BTreeMap<String, String>,
}

/// Problems that are not a [`Rejection`] of the log's rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    /// This host belongs to no site yet.
    Uninitialised,
    /// The token is missing or invalid.
    Unauthenticated,
    /// The caller lacks the permission.
    Forbidden,
    /// A browser request from a page that this host did not serve (CSRF check).
    CrossSite,
    /// A browser request whose body is not JSON.
    NotJson,
    /// Too many sign-in attempts.
    TooManyAttempts,
    /// No such resource, host or VM.
    NotFound,
    /// The body, a parameter or a header is invalid.
    BadRequest,
    UnknownParameter,
    BodyTooLarge,
    /// The voters have no leader now.
    NoLeader,
    /// The write was not decided, or its outcome is unknown. Retry with the same idempotency key.
    Retry,
    /// The leader's queue is full.
    Busy,
    /// `min_seq` or a read barrier was not reached in time.
    NotCaughtUp,
    /// An object of a write by ID no longer has the name that the client expects.
    Renamed,
    /// The host that must serve the request is unreachable.
    HostUnreachable,
    /// The VM is not running, so it has no console.
    NotRunning,
    /// The guest agent returned an error or did not respond.
    GuestAgentFailed,
    /// The state at the requested time is no longer retained.
    StateGone,
    CursorTrimmed,
    CursorFuture,
    CursorForeign,
    /// The client fell behind and its buffer overflowed; `cursor` resumes without a gap.
    Overflow,
    /// The password is wrong or the user does not exist.
    WrongPassword,
    /// An LDAP server or OpenID Connect provider is unreachable, or its response is unusable.
    DirectoryFailed,
    /// The stream ends because the client's roles changed since it started.
    RolesChanged,
    /// No host has a responding `dwhd`.
    NoWarehouse,
    /// The storage is in the wrong state for the request, or has failed.
    StorageFailed,
    /// hostd is shutting down.
    ShuttingDown,
    /// A bug or a disk failure; see the host's log for details.
    Internal,
    /// The password is correct, and the user also needs a TOTP code or a recovery code.
    CodeRequired,
    /// The TOTP code is wrong.
    WrongCode,
}

impl Code {
    pub fn as_str(self) -> &'static str {
        let (name, ..) = self.name_status_title();
        name
    }

    fn name_status_title(self) -> (&'static str, u16, &'static str) {
        match self {
            Code::Uninitialised => ("uninitialised", 409, "This host belongs to no site"),
            Code::Unauthenticated => ("unauthenticated", 401, "Authentication required"),
            Code::Forbidden => ("forbidden", 403, "Permission denied"),
            Code::CrossSite => ("cross-site", 403, "Cross-site request denied"),
            Code::NotJson => ("not-json", 415, "The body is not JSON"),
            Code::TooManyAttempts => ("too-many-tries", 429, "Too many attempts"),
            Code::NotFound => ("not-found", 404, "Not found"),
            Code::BadRequest => ("bad-request", 400, "Invalid request"),
            Code::UnknownParameter => ("unknown-parameter", 400, "Unknown parameter"),
            Code::BodyTooLarge => ("body-too-large", 413, "The body is too large"),
            Code::NoLeader => ("no-leader", 503, "The cluster has no leader"),
            Code::Retry => ("retry", 503, "Retry the request"),
            Code::Busy => ("busy", 503, "The cluster is busy"),
            Code::NotCaughtUp => ("not-caught-up", 504, "This host is behind"),
            Code::Renamed => ("renamed", 409, "The object was renamed"),
            Code::HostUnreachable => ("host-unreachable", 502, "Host unreachable"),
            Code::NotRunning => ("not-running", 409, "The VM is not running"),
            Code::GuestAgentFailed => ("guest-refused", 502, "Guest agent request failed"),
            Code::StateGone => ("state-gone", 410, "The state is no longer retained"),
            Code::CursorTrimmed => ("cursor-trimmed", 410, "The events were trimmed"),
            Code::CursorFuture => ("cursor-future", 409, "The cursor is ahead of this host"),
            Code::CursorForeign => ("cursor-foreign", 409, "The cursor belongs to another site"),
            Code::Overflow => ("overflow", 503, "The client was too slow"),
            Code::WrongPassword => ("wrong-password", 401, "Wrong user name or password"),
            Code::CodeRequired => ("code-required", 401, "Authentication code required"),
            Code::WrongCode => ("wrong-code", 401, "Wrong authentication code"),
            Code::DirectoryFailed => ("directory-failed", 502, "Directory request failed"),
            Code::RolesChanged => ("roles-changed", 409, "The client's roles changed"),
            Code::NoWarehouse => ("no-warehouse", 409, "No data warehouse is available"),
            Code::StorageFailed => ("storage-failed", 409, "Storage operation failed"),
            Code::ShuttingDown => ("shutting-down", 503, "hostd is shutting down"),
            Code::Internal => ("internal", 500, "Internal error"),
        }
    }
}

const URN_PREFIX: &str = "urn:quorate:problem:";

impl Problem {
    pub fn new(code: Code, detail: impl Into<String>) -> Problem {
        let (name, status, title) = code.name_status_title();
        Problem {
            kind: format!("{URN_PREFIX}{name}"),
            title: title.to_owned(),
            status,
            detail: detail.into(),
            action: None,
            cursor: None,
            params: BTreeMap::new(),
        }
    }

    pub fn action(mut self, action: impl Into<String>) -> Problem {
        self.action = Some(action.into());
        self
    }

    /// Names the invalid form field, by the name that validation uses.
    pub fn with_field(mut self, field: &str) -> Problem {
        self.params.insert("field".to_owned(), field.to_owned());
        self
    }

    /// Adds the code and parameters of `detail`, if it is a reason.
    pub fn with_reason_code(mut self) -> Problem {
        let params = reasons::params(&self.detail);
        if params.contains_key("why.code") {
            self.params.extend(params);
        }
        self
    }

    pub fn with_cursor(mut self, cursor: Cursor) -> Problem {
        self.cursor = Some(cursor);
        self
    }

    /// The stable problem code.
    pub fn code(&self) -> &str {
        self.kind.strip_prefix(URN_PREFIX).unwrap_or(&self.kind)
    }

    pub fn param(&self, name: &str) -> Option<&str> {
        self.params.get(name).map(String::as_str)
    }

    pub fn is(&self, code: Code) -> bool {
        self.code() == code.as_str()
    }

    /// May the same request, with the same idempotency key, succeed a moment later?
    pub fn is_transient(&self) -> bool {
        [Code::NoLeader, Code::Retry, Code::Busy, Code::ShuttingDown, Code::NotCaughtUp]
            .iter()
            .any(|code| self.is(*code))
    }

    /// The message for users: the detail, then the next step.
    pub fn detail_with_action(&self) -> String {
        match &self.action {
            Some(action) => format!("{}; {action}", self.detail.trim_end_matches('.')),
            None => self.detail.clone(),
        }
    }
}

impl From<Rejection> for Problem {
    fn from(rejection: Rejection) -> Self {
        Problem::from(&rejection)
    }
}

impl From<&Rejection> for Problem {
    fn from(rejection: &Rejection) -> Self {
        let mut params = params_of(rejection);
        if let Some(why) = params.remove("why") {
            params.extend(reasons::params(&why));
        }
        if params.get("why.code").is_some_and(|code| is_about_missing_object(code)) {
            return Problem { params, ..Problem::new(Code::NotFound, rejection.to_string()) };
        }
        let (status, title) = match rejection.class() {
            RejectionClass::NotFound => (404, "Not found"),
            RejectionClass::Invalid => (422, "Invalid request"),
            RejectionClass::Forbidden => (403, "Permission denied"),
            RejectionClass::Conflict => (409, "Conflict with the cluster state"),
            RejectionClass::Capacity => (409, "No host can run the VM"),
            RejectionClass::Stale => (409, "Stale request"),
        };
        Problem {
            kind: format!("{URN_PREFIX}{}", rejection.code()),
            title: title.to_owned(),
            status,
            detail: rejection.to_string(),
            action: None,
            cursor: None,
            params,
        }
    }
}

/// [`Rejection::NotFound`] has no noun for some objects, such as webhooks and NICs, so the reason identifies those.
pub fn is_about_missing_object(reason_code: &str) -> bool {
    reason_code.ends_with("-not-found") || ["image-source-missing", "address-set-unknown"].contains(&reason_code)
}

/// The fields of a rejection, by name.
fn params_of(rejection: &Rejection) -> BTreeMap<String, String> {
    if let Rejection::NoHostFits { name, explanation } = rejection {
        return BTreeMap::from([("name".to_owned(), name.clone()), ("why".to_owned(), explanation.summary())]);
    }
    let Ok(serde_json::Value::Object(variant)) = serde_json::to_value(rejection) else { return BTreeMap::new() };
    let fields = variant.into_iter().filter_map(|(_, fields)| match fields {
        serde_json::Value::Object(fields) => Some(fields),
        _ => None,
    });
    let to_text = |value: serde_json::Value| match value {
        serde_json::Value::String(to_text) => to_text,
        other => other.to_string(),
    };
    let mut params: BTreeMap<_, _> = fields.flatten().map(|(name, value)| (name, to_text(value))).collect();
    // The message also names the VM, which is not part of the field's name.
    if let Some(field) = params.get_mut("field").filter(|field| field.starts_with("definition of ")) {
        "definition".clone_into(field);
    }
    params
}

#[cfg(test)]
mod tests {
    use statemachine::rejection::EntityKind;

    use super::*;

    #[test]
    fn a_rejection_keeps_its_message_and_code() {
        let problem = Problem::from(&Rejection::AlreadyInitialised);
        assert_eq!((problem.status, problem.code()), (409, "already-initialised"));
        assert_eq!(problem.detail_with_action(), Rejection::AlreadyInitialised.to_string());
        assert_eq!(problem.params, BTreeMap::new());
    }

    #[test]
    fn a_rejection_exposes_its_fields_as_params() {
        let given = |rejection: Rejection| serde_json::to_value(Problem::from(&rejection).params).unwrap();
        let taken = Rejection::NameTaken { noun: EntityKind::Vm, name: "web".to_owned() };
        assert_eq!(given(taken), serde_json::json!({ "noun": "Vm", "name": "web" }));
        let level = Rejection::FeatureLevel { needed: 9, level: 8 };
        assert_eq!(given(level), serde_json::json!({ "needed": "9", "level": "8" }));
    }

    #[test]
    fn a_reason_adds_its_code_and_parameters() {
        let why = reasons::vm_suspended_elsewhere(&"n1");
        let problem = Problem::from(Rejection::VmState { name: "web".to_owned(), why: why.clone() });
        assert_eq!((problem.code(), problem.param("why")), ("vm-state", Some(why.as_str())));
        assert_eq!(problem.param("why.code"), Some("vm-suspended-elsewhere"));
        assert_eq!(problem.param("why.host"), Some("n1"));
    }

    #[test]
    fn a_missing_object_without_a_noun_is_not_found() {
        let problem = |why: String| Problem::from(Rejection::Invalid { field: "name".to_owned(), why });
        for why in [
            reasons::webhook_not_found(&"chat"),
            reasons::nic_not_found(&"web", &"lan"),
            reasons::address_set_unknown(&"office"),
            reasons::IMAGE_SOURCE_MISSING.to_owned(),
        ] {
            let missing = problem(why.clone());
            assert_eq!((missing.status, missing.code(), missing.param("why")), (404, "not-found", Some(why.as_str())));
        }
        assert_eq!(problem(reasons::listed_twice(&"lan")).status, 422);
    }

    #[test]
    fn the_field_param_is_the_name_of_the_field() {
        let field = |label: &str| {
            let rejection = Rejection::Invalid { field: label.to_owned(), why: String::new() };
            Problem::from(&rejection).params["field"].clone()
        };
        let names = ["VM name", "MAC address", "cloud-init settings", "site upgrade"];
        assert_eq!(names.map(field), names);
        assert_eq!(field("definition of web"), "definition");
    }

    #[test]
    fn a_problem_is_the_json_of_rfc_9457() {
        let problem = Problem::new(Code::NoLeader, "no leader is known").action("try again in a second");
        let json = serde_json::to_value(&problem).unwrap();
        assert_eq!(json["type"], "urn:quorate:problem:no-leader");
        assert_eq!(json["status"], 503);
        assert!(json.get("cursor").is_none());
        assert_eq!(problem.detail_with_action(), "no leader is known; try again in a second");
        assert!(problem.is_transient());
    }
}
