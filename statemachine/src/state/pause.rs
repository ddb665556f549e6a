//! The reasons, other than lease expiry, for which a guest with a permit is paused.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::Seq;

/// The last pause or resume request for a guest. Kept while it holds a permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    #[serde(rename = "wanted")]
    pub is_requested: bool,
    /// The seq of the request. A newer resume request makes the host retry failed I/O immediately.
    pub at: Seq,
}

/// The disk error on which a guest is paused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskFault {
    /// The disk's id.
    pub disk: String,
    /// The host's description of the request and the error.
    #[serde(rename = "what")]
    pub message: String,
    /// The storage is full. This is the usual cause, and adding space fixes it.
    pub no_space: bool,
}

impl DiskFault {
    pub const MAX_MESSAGE_BYTES: usize = 256;
}
