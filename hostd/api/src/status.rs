//! `GET /v1/status`: a summary of a host and of its view of the cluster.

use serde::{Deserialize, Serialize};
use statemachine::view::{HostStatus, VmStatus, host_status, vm_status};
use statemachine::{BootId, HostId, Seq, SiteId, State};
use utoipa::ToSchema;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Status {
    pub version: String,
    /// Name of this host, from its configuration until it belongs to a site.
    pub host_name: String,
    pub address: String,
    #[schema(value_type = String, format = Uuid)]
    pub boot: BootId,
    /// `None` until `quorate init` or `quorate join` has run.
    pub member: Option<MemberStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberStatus {
    #[schema(value_type = String, format = Uuid)]
    pub site: SiteId,
    pub site_name: String,
    #[schema(value_type = u64)]
    pub host: HostId,
    pub role: Role,
    /// The leader that this host follows; `None` while there is none.
    #[schema(value_type = Option<u64>)]
    pub leader: Option<HostId>,
    pub leader_name: Option<String>,
    #[schema(value_type = Vec<u64>)]
    pub voters: Vec<HostId>,
    #[schema(value_type = Vec<u64>)]
    pub learners: Vec<HostId>,
    #[schema(value_type = u64)]
    pub applied_seq: Seq,
    pub feature_level: u32,
    pub counts: Counts,
    /// Messages that describe each current problem and the next step.
    pub alarms: Vec<String>,
}

/// How the alarms about a host's background tasks begin. [`MemberStatus::alarms`] has no codes, so clients rely on this
/// text, and it must not change.
pub fn task_alarm_prefix(host: &str) -> String {
    format!("host {host}: background task ")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    /// Holds the log and does not vote.
    Learner,
    /// Not a member of the Raft group; pulls committed entries from a member.
    Puller,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Counts {
    pub hosts: u32,
    pub hosts_up: u32,
    pub vms: u32,
    pub vms_up: u32,
    /// VMs whose host is unreachable.
    pub vms_unknown: u32,
}

impl Counts {
    pub fn of(state: &State) -> Counts {
        let mut counts = Counts::default();
        for (_, host) in state.hosts.iter() {
            counts.hosts += 1;
            counts.hosts_up += u32::from(host_status(host) == HostStatus::Up);
        }
        for (id, vm) in state.vms.iter() {
            let status = vm_status(state, *id, vm);
            counts.vms += 1;
            counts.vms_up += u32::from(status == VmStatus::Up);
            counts.vms_unknown += u32::from(status == VmStatus::Unknown);
        }
        counts
    }
}
