//! `GET /v1/vms/{vm}/usage`, `GET /v1/hosts/{host}/usage`: what was used lately, ready to be drawn.

use serde::{Deserialize, Serialize};
use statemachine::{HostId, VmId};
use utoipa::{IntoParams, ToSchema};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ChartQuery {
    /// The last so many; 60 when it is left out. Hosts know 1440, the warehouse up to five years.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minutes: Option<u32>,
}

impl ChartQuery {
    /// That hosts remember.
    pub const HOST_MINUTES: u32 = 24 * 60;
    pub const MAX_MINUTES: u32 = 1826 * 24 * 60;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChartOf {
    Host(HostId),
    Vm(VmId),
}

/// What hostd asks `dwhd`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryQuestion {
    pub of: ChartOf,
    pub minutes: u32,
}

impl HistoryQuestion {
    /// Where: the name of a socket beside hostd's own.
    pub const SOCKET: &str = "dwhd.sock";
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct Chart {
    /// Each point is the mean of so long.
    pub step_ms: u64,
    /// Oldest first. Where nothing is known there is no point.
    pub points: Vec<ChartPoint>,
}

impl Chart {
    /// A picture is about as wide.
    pub const POINTS: u64 = 240;
}

/// Disks and network cards are those of guests: of the one, or of all on the host. Absent: there are none, or they are not known.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct ChartPoint {
    /// Its end, Unix time in ms.
    pub at: u64,
    /// Of all its processors.
    pub cpu_percent: f64,
    /// Absent: the guest does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_percent: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_bytes_per_s: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written_bytes_per_s: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received_bytes_per_s: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_bytes_per_s: Option<f64>,
}
