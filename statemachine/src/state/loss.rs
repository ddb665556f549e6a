//! The fencing state of an unreachable host.

use serde::{Deserialize, Serialize};

use crate::event::ReleaseEvidence;
use crate::ids::Seq;

/// Exists from the moment a host is declared unreachable until it responds again or reboots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Loss")]
pub struct HostLoss {
    /// The batch that declared it unreachable. Evidence is valid for this loss only (docs/design/hazards.md, *late
    /// evidence*).
    pub at: Seq,
    /// The evidence that its guests have stopped.
    pub evidence: Option<ReleaseEvidence>,
}
