//! Webhooks: the endpoints to which the site delivers events.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Sealed;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Webhook {
    /// The URL in redacted form, because endpoint URLs often contain a token.
    pub shown_url: String,
    /// The event kinds to deliver. Empty: all.
    pub kinds: BTreeSet<String>,
    /// Whether events are wrapped in a CloudEvents 1.0 envelope.
    pub cloud_events: bool,
    /// The full URL and the signing key, separated by a newline and encrypted.
    pub secret: Sealed,
}

impl Webhook {
    /// The feature level that a site needs to have webhooks.
    pub const FEATURE_LEVEL: u32 = 7;
    /// The most webhooks in a site.
    pub const MAX: usize = 32;
    pub const MAX_URL: usize = 256;
}
