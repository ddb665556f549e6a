//! `/v1/projects`, and the objects that a project owns.

use serde::{Deserialize, Serialize};
use statemachine::Seq;
use statemachine::quota::{Quota, QuotaUsage};
use statemachine::state::UserRole;
use utoipa::{IntoParams, ToSchema};

use crate::read::{At, Consistency};
use crate::role::RoleAssignment;
use crate::update::QuotaPatch;

/// The query parameter that selects the owner of what a request creates, and filters lists.
pub const PROJECT_PARAMETER: &str = "project";

/// `GET /v1/projects`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ProjectQuery {
    /// `false` leaves `objects` empty, which can have tens of thousands of entries.
    pub objects: Option<bool>,
    /// Only the project that owns this VM, by name or id.
    pub vm: Option<String>,
    /// Wait until this seq is applied here: read your own writes.
    #[param(value_type = Option<u64>)]
    pub min_seq: Option<Seq>,
    /// `linearizable`: the read sees every write that completed before it started (ReadIndex).
    #[param(value_type = Option<String>)]
    pub consistency: Option<Consistency>,
    /// Read the state as of a seq, or of a time like `2026-12-01T08:30:00Z`.
    #[param(value_type = Option<String>)]
    pub at: Option<At>,
}

/// `POST /v1/projects` and `PATCH /v1/projects/{project}`. Omitted fields are unchanged, and a list replaces the old one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ProjectBody {
    /// Required for a new project.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<QuotaPatch>,
    /// The clusters that may run the project's VMs, by name or id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clusters: Option<Vec<String>>,
    /// The storage domains that may hold its disks, by name or id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domains: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networks: Option<Vec<String>>,
    /// The backup repositories that its members may use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repositories: Option<Vec<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectView {
    pub id: u64,
    pub name: String,
    pub description: String,
    pub limits: Quota,
    pub usage: QuotaUsage,
    /// The names of the clusters that the project may use.
    pub clusters: Vec<String>,
    pub domains: Vec<String>,
    pub networks: Vec<String>,
    pub repositories: Vec<String>,
    pub members: Vec<RoleAssignment>,
    /// The caller's role on the project.
    pub role: UserRole,
    pub objects: Vec<ProjectObjectView>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProjectObjectKind {
    Vm,
    /// A disk or an ISO image.
    Disk,
    /// All versions of a template.
    Template,
    Pool,
    Network,
    SecurityGroup,
    FloatingIp,
    BackupSchedule,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct ProjectObjectView {
    pub kind: ProjectObjectKind,
    pub name: String,
    /// The UUID of a VM or a disk. For other objects it equals the name.
    pub id: String,
}

/// `POST /v1/projects/{project}/objects`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProjectAssign {
    pub kind: ProjectObjectKind,
    /// The name, or the id of a VM or a disk.
    pub name: String,
    /// More objects. Those that refer to each other, such as a VM and its security group, must move together.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with: Vec<ProjectObjectName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProjectObjectName {
    pub kind: ProjectObjectKind,
    pub name: String,
}

/// `/v1/networks/{network}/required-group`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RequiredGroup {
    /// The security group that every NIC on the network has.
    pub group: Option<String>,
}
