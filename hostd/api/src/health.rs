//! `GET /v1/health`: a summary of the whole site, whose size does not depend on the number of VMs.

use serde::{Deserialize, Serialize};
use statemachine::HostId;
use utoipa::ToSchema;

use crate::rows::Message;
use crate::top::HostLoad;

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct SiteHealth {
    /// When the summary was computed, Unix time in ms.
    pub at: u64,
    /// The alarms of all hosts that responded. Equal alarms are listed once.
    pub alarms: Vec<ActiveAlarm>,
    /// The hosts that did not respond, so that their alarms and load are unknown. Witnesses are not queried.
    pub unchecked_hosts: Vec<HostId>,
    /// A host is absent if it has no two recent samples.
    pub loads: Vec<HostLoad>,
    /// The active storage domains.
    pub domains: Vec<DomainFreeSpace>,
    pub backups: BackupCounts,
    pub ha: HaCounts,
    /// The number of networks.
    pub networks: u64,
}

/// The part of the summary that only one host knows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HostHealth {
    pub alarms: Vec<ActiveAlarm>,
    /// `null` without two recent samples.
    #[schema(required = true)]
    pub load: Option<HostLoad>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ActiveAlarm {
    pub message: Message,
    /// The hosts that raise the alarm.
    pub hosts: Vec<HostId>,
    /// When the first of them raised it, Unix time in ms.
    pub since_ms: u64,
    /// That host had just started, so the cause may be older than `since_ms`.
    pub may_be_older: bool,
}

/// The sizes are `null` until a host has reported them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DomainFreeSpace {
    pub name: String,
    /// False for the local storage of one host.
    pub shared: bool,
    #[schema(required = true)]
    pub total_bytes: Option<u64>,
    #[schema(required = true)]
    pub free_bytes: Option<u64>,
}

/// The number of VMs with each coverage of `/v1/backup-status`, and the number of schedules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct BackupCounts {
    pub protected: u64,
    pub pending: u64,
    pub unscheduled: u64,
    pub overdue: u64,
    pub schedules: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct HaCounts {
    /// The highly available VMs that are assigned to a host.
    pub vms: u64,
    /// Those that would restart after the loss of their host, if another host has the capacity.
    pub protected: u64,
    /// Those for which no other host has the capacity.
    pub without_capacity: u64,
}
