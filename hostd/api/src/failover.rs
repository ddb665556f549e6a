//! `/v1/site/failover`: the failover profile of the site, and the times that are in effect for each host.

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::fencing::profile;
use statemachine::state::FailoverProfile;
use utoipa::ToSchema;

/// `PUT /v1/site/failover`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SiteFailoverBody {
    pub profile: FailoverProfile,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteFailoverView {
    /// The profile that is set. It takes effect on each host when that host has confirmed it.
    pub profile: FailoverProfile,
    /// All hosts except a witness.
    pub hosts: Vec<HostFailoverView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostFailoverView {
    pub name: String,
    /// Time from the host's last grant until lease expiry fences it. Null without a watchdog or a reliable clock.
    #[schema(required = true)]
    pub lease_wait_ms: Option<u64>,
    /// Time from the host's last grant until a power-off by its fence devices counts.
    pub power_wait_ms: u64,
    /// Why the site's profile is not in effect on the host.
    #[schema(required = true)]
    pub obstacle: Option<String>,
}

impl SiteFailoverView {
    pub fn of(state: &State) -> SiteFailoverView {
        let hosts = state.hosts.iter().filter(|(_, host)| !host.is_witness()).map(|(id, host)| {
            let has_lease_fencing = host.facts.watchdog_timeout_ms.is_some() && host.facts.clock_runs_while_stopped;
            HostFailoverView {
                name: host.name.clone(),
                lease_wait_ms: has_lease_fencing.then(|| profile::lease_wait(state, *id).as_millis() as u64),
                power_wait_ms: profile::power_wait(state, *id).as_millis() as u64,
                obstacle: profile::profile_blocker(state, *id),
            }
        });
        SiteFailoverView { profile: profile::site_profile(state), hosts: hosts.collect() }
    }
}
