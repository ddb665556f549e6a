//! Requests that take longer than the default timeout allows.

use std::time::Duration;

use hostd_api::guest::{DEFAULT_EXEC_WAIT_S, Exec, ExecResponse, MAX_EXEC_WAIT_S};
use hostd_api::host::FenceDeviceTestResult;
use hostd_api::routes;
use hostd_api::simulation::{RehearsalView, Scenario};
use hostd_api::site::{JoinRequest, Membership};

use super::{Client, ClientError};

/// Timeout in addition to a command's run time. Freezing a guest takes up to a minute, and the result must be relayed
/// between hosts.
pub const GUEST_AGENT_TIMEOUT: Duration = Duration::from_secs(90);

/// A simulation may evaluate every host for every guest.
const SIMULATION_TIMEOUT: Duration = Duration::from_secs(300);

/// hostd takes up to 40 s, plus its last request to the site, and its error is more useful than a timeout.
const JOIN_TIMEOUT: Duration = Duration::from_secs(90);

impl Client {
    pub async fn join(&self, request: &JoinRequest) -> Result<Membership, ClientError> {
        self.call(routes::join(request).timeout(JOIN_TIMEOUT)).await
    }

    pub async fn join_as_witness(&self, request: &JoinRequest) -> Result<Membership, ClientError> {
        self.call(routes::join_witness_join_as_witness(request).timeout(JOIN_TIMEOUT)).await
    }

    pub async fn fence_devices_test(&self, host: &str) -> Result<Vec<FenceDeviceTestResult>, ClientError> {
        self.call_read_only(routes::hosts_fence_devices_test(host).timeout(GUEST_AGENT_TIMEOUT)).await
    }

    /// Simulates the effect of a scenario on guests.
    pub async fn simulate(&self, scenario: &Scenario) -> Result<RehearsalView, ClientError> {
        self.call_read_only(routes::rehearsals_rehearse(scenario).timeout(SIMULATION_TIMEOUT)).await
    }

    pub async fn guest_exec(&self, vm: &str, request: &Exec) -> Result<ExecResponse, ClientError> {
        let wait_s = request.wait_s.unwrap_or(DEFAULT_EXEC_WAIT_S).min(MAX_EXEC_WAIT_S);
        let timeout = Duration::from_secs(wait_s.into()) + GUEST_AGENT_TIMEOUT;
        self.call_once(routes::vms_agent_exec(vm, request).timeout(timeout)).await
    }
}
