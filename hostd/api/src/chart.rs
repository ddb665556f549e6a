//! `GET /v1/vms/{vm}/usage`, `GET /v1/hosts/{host}/usage`: recent resource usage as time series for charts.

use serde::{Deserialize, Serialize};
use statemachine::{HostId, VmId};
use utoipa::{IntoParams, ToSchema};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct ChartQuery {
    /// Length of the period up to now; default 60. Hosts retain 1440 minutes, and the data warehouse up to five years.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minutes: Option<u32>,
}

impl ChartQuery {
    /// The history that hosts retain.
    pub const HOST_MINUTES: u32 = 24 * 60;
    pub const MAX_MINUTES: u32 = 1826 * 24 * 60;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChartSubject {
    Host(HostId),
    Vm(VmId),
}

/// A history query from hostd to `dwhd`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryQuery {
    pub of: ChartSubject,
    pub minutes: u32,
}

impl HistoryQuery {
    /// File name of the socket of `dwhd`, in the directory of hostd's socket.
    pub const SOCKET: &str = "dwhd.sock";
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct Chart {
    /// Each point is the mean over this interval.
    pub step_ms: u64,
    /// Oldest first. Intervals without data have no point.
    pub points: Vec<ChartPoint>,
}

impl Chart {
    /// Roughly the width of a chart.
    pub const POINTS: u64 = 240;
}

/// Disk and NIC rates are those of the guest, or of all guests on the host. They are absent if there are no such
/// devices or no data.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct ChartPoint {
    /// End of the interval, Unix time in ms.
    pub at: u64,
    /// Percentage of all CPUs.
    pub cpu_percent: f64,
    /// Absent if the guest does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub memory_percent: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub read_bytes_per_s: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub written_bytes_per_s: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub received_bytes_per_s: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub sent_bytes_per_s: Option<f64>,
}
