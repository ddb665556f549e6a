//! `GET /v1/vms/{vm}/usage`, `GET /v1/hosts/{host}/usage`: what was used lately, ready to be drawn.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ChartQuery {
    /// The last so many, 1 to 1440; 60 when it is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minutes: Option<u32>,
}

impl ChartQuery {
    pub const MAX_MINUTES: u32 = 24 * 60;
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct Chart {
    /// Each point is the mean of so long.
    pub step_ms: u64,
    /// Oldest first. Where nothing is known there is no point.
    pub points: Vec<ChartPoint>,
}

/// Disks and network cards are those of guests: of the one, or of all on the host.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct ChartPoint {
    /// Its end, Unix time in ms.
    pub at: u64,
    /// Of all its processors.
    pub cpu_percent: f64,
    /// Absent: the guest does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_percent: Option<f64>,
    pub read_bytes_per_s: f64,
    pub written_bytes_per_s: f64,
    pub received_bytes_per_s: f64,
    pub sent_bytes_per_s: f64,
}
