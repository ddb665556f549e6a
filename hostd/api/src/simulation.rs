//! `POST /v1/rehearsals`: simulates the effect of a scenario on guests, without changing anything.

use serde::{Deserialize, Serialize};
use statemachine::{Seq, VmId};
use utoipa::ToSchema;

/// The scenario to simulate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Suppose)]
pub enum Scenario {
    /// These hosts fail at the same time. Names or ids.
    HostLoss(Vec<String>),
    /// This host goes into maintenance.
    Maintenance(String),
    /// This VM is started.
    Start(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RehearsalView {
    /// The seq of the state that the simulation used.
    #[schema(value_type = u64)]
    pub applied_seq: Seq,
    /// Remarks that apply to all VMs, such as that the site would have no leader.
    pub remarks: Vec<String>,
    pub vms: Vec<PredictedOutcomeView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = FateView)]
pub struct PredictedOutcomeView {
    #[schema(value_type = String, format = Uuid)]
    pub vm: VmId,
    pub name: String,
    /// The VM's current host.
    #[schema(required = true)]
    pub from: Option<String>,
    #[schema(inline)]
    pub fate: PredictedOutcomeKind,
    /// The host that the VM would start on or migrate to.
    #[schema(required = true)]
    pub to: Option<String>,
    /// Why the VM would wait.
    #[schema(required = true)]
    pub why: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Fate)]
pub enum PredictedOutcomeKind {
    Starts,
    Moves,
    Waits,
}
