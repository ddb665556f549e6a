//! The site's API address, which one host at a time has (docs/design/inbound.md).

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::ids::{HostId, Seq};
use crate::state::{AdministrativeState, Liveness, State};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiAddress {
    pub address: SocketAddr,
    pub holder: Option<HostId>,
    /// The seq of the assignment. Reports refer to it.
    pub since: Seq,
    pub phase: ApiPhase,
    /// The hosts that could not serve it since it was last active.
    #[serde(rename = "failed")]
    pub failed_hosts: BTreeSet<HostId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApiPhase {
    /// Other hosts may still have the address. With `former`, only that host may.
    Waiting {
        former: Option<HostId>,
    },
    /// No other host has the address.
    Released,
    Active,
    /// No other host has the address, and the holder cannot serve it.
    Failed(String),
}

impl ApiAddress {
    /// The holder's kernel removes the address this long after the last heartbeat that got a grant was sent. It outlasts
    /// an election, and is shorter than a lease because the API is down until it has passed.
    pub const LIFETIME: Duration = Duration::from_secs(7);
    /// The lifetime, and a margin for the kernel's coarse timer.
    pub const TAKEOVER_DELAY: Duration = Duration::from_secs(9);

    /// After so many hosts, the cause is probably none of a single host.
    const MAX_FAILED_HOSTS: usize = 3;

    /// Whether a working holder has just released the address, so that no other machine can have it.
    pub fn is_handed_over(&self) -> bool {
        self.phase == ApiPhase::Released && self.failed_hosts.is_empty()
    }

    /// Whether `host` may have the address, if it has known of this assignment for `known_for`.
    pub fn may_be_held_by(&self, host: HostId, time_since_assignment: Duration) -> bool {
        let is_free = matches!(self.phase, ApiPhase::Released | ApiPhase::Active);
        self.holder == Some(host) && (is_free || time_since_assignment >= ApiAddress::TAKEOVER_DELAY)
    }
}

impl State {
    pub fn api_address(&self) -> Option<&ApiAddress> {
        self.api_addresses.values().next()
    }

    /// The subnet of a host's interface that contains `ip`.
    pub(crate) fn host_subnet_containing(&self, host: HostId, ip: IpAddr) -> Option<IpNet> {
        let nics = self.host_inventories.get(&host).into_iter().flat_map(|machine| &machine.nics);
        nics.flat_map(|nic| &nic.addresses).copied().find(|subnet| subnet.contains(&ip))
    }

    /// The hosts that are up and have an interface in the subnet of the API address.
    pub fn api_candidates(&self) -> impl Iterator<Item = HostId> {
        let ip = self.api_address().map(|api| api.address.ip());
        let hosts = ip.into_iter().flat_map(|ip| self.hosts.iter().map(move |(id, host)| (ip, *id, host)));
        hosts.filter_map(|(ip, id, host)| {
            let is_up = host.liveness == Liveness::Alive && !host.is_witness();
            (is_up && self.host_subnet_containing(id, ip).is_some()).then_some(id)
        })
    }

    /// The host that should take the address over. It moves only to a better host, so it never moves back by itself.
    pub fn next_api_holder(&self, leader: HostId) -> Option<HostId> {
        let ApiAddress { holder, ref failed_hosts, .. } = *self.api_address()?;
        let is_eligible =
            |id: &HostId| !failed_hosts.contains(id) || failed_hosts.len() >= ApiAddress::MAX_FAILED_HOSTS;
        let stays_available = |id: HostId| {
            let is_active = self.hosts.get(&id).is_some_and(|host| host.administrative == AdministrativeState::Active);
            is_active && !self.host_shutdowns.contains(&id)
        };
        // The leader is known to be up, which the log shows for other hosts only after a delay.
        let best = self
            .api_candidates()
            .max_by_key(|id| (is_eligible(id), stays_available(*id), Some(*id) == holder, *id == leader));
        best.filter(|best| Some(*best) != holder)
    }
}
