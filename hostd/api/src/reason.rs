//! `GET /v1/reason`: the code and parameters of a reason that a resource or an event has only as text.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statemachine::reasons;
use utoipa::{IntoParams, ToSchema};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ReasonQuery {
    /// The English text, as a host returned it.
    pub why: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReasonView {
    /// As in a problem: the text in `why`, its code in `why.code` if it has one, and each parameter in `why.NAME`.
    pub params: BTreeMap<String, String>,
}

impl ReasonView {
    pub fn of(why: &str) -> ReasonView {
        ReasonView { params: reasons::params(why) }
    }
}
