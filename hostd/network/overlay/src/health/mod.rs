//! Measured health (ADR 79): each host has a synthetic guest on each of its networks, which sends IP packets along the
//! paths of real guests. This module decides which paths and peers a host probes.

mod bridge;
mod exchange;
pub(crate) mod guest;
mod hints;
mod monitor;
mod probe;
mod trial;

pub use monitor::PathMonitor;
pub use probe::PathProbe;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, SocketAddrV4};
use std::time::{Duration, Instant};

use statemachine::network::{Network, NetworkPath, PathResult, PathStatus};
use statemachine::state::Liveness;
use statemachine::{HostId, State, reasons};

use self::bridge::BridgeProbe;
use self::guest::{GuestAddresses, GuestSettings, SyntheticGuest};
use self::hints::Hints;
use self::probe::TunnelProbe;
use self::trial::{CLOSED_PORT, PathAttempts};
use crate::error::{Error, Result};
use crate::physical::layer2_guest_hosts;
use crate::reconcile::Overlay;

/// A host probes those that follow it in a ring, so its work does not grow with the site.
const MAX_MONITORED_PEERS: usize = 2;
const MAX_CHECKED_PEERS: usize = 8;
/// Of one network. Linux responds to six probes at once.
const MAX_PROBED_FORWARDS: usize = 4;
/// How long a check keeps a network set up on a host that has no guest on it.
const CHECK_LIFETIME: Duration = Duration::from_secs(60);

/// The trigger of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeScope {
    /// The periodic probes, between hosts that have guests on an overlay.
    Monitor,
    /// `network check`, between the hosts of [`Overlay::prepare_check`].
    Check,
}

/// By network number.
#[derive(Default)]
pub(crate) struct ActiveChecks(BTreeMap<u32, (Instant, BTreeSet<HostId>)>);

impl ActiveChecks {
    pub(crate) fn hosts(&self, network: u32) -> Option<&BTreeSet<HostId>> {
        self.0.get(&network).filter(|(started_at, _)| started_at.elapsed() < CHECK_LIFETIME).map(|(_, hosts)| hosts)
    }
}

/// The other hosts in ring order. Empty unless `own` is a member.
fn peers_in_ring_order(
    members: &BTreeSet<HostId>,
    local_host: HostId,
) -> impl DoubleEndedIterator<Item = HostId> + Clone {
    let is_member = members.contains(&local_host);
    members
        .range(local_host..)
        .chain(members.range(..local_host))
        .copied()
        .filter(move |host| is_member && *host != local_host)
}

fn cluster_address(state: &State, host: HostId) -> Option<(&str, SocketAddrV4)> {
    let host = state.hosts.get(&host)?;
    if let SocketAddr::V4(address) = host.address.parse().ok()? { Some((&host.name, address)) } else { None }
}

fn untested(path: NetworkPath, why: &str) -> PathResult {
    PathResult { path, target: String::new(), status: PathStatus::Untested, detail: why.to_owned() }
}

impl Overlay {
    /// Gives each network that works on this host its synthetic guest, which the probes of other hosts need too.
    /// Returns the names of these networks, and why others have none.
    pub fn prepare_probes(&mut self) -> (BTreeSet<String>, Vec<Error>) {
        let physical =
            self.state().physical_networks.iter().filter(|(_, it)| self.physical.networks.contains_key(&it.vni));
        let names = self.networks.values().map(|network| &network.name).chain(physical.map(|(name, _)| name));
        let mut ready_networks: BTreeSet<String> =
            names.filter(|name| self.network_problem(name).is_none()).cloned().collect();
        let mut errors = Vec::new();
        ready_networks.retain(|name| self.prepare_synthetic_guest(name).map_err(|error| errors.push(error)).is_ok());
        (ready_networks, errors)
    }

    /// Sets a network up for a check between `hosts`, also if this host has no guest on it.
    pub fn prepare_check(&mut self, name: &str, hosts: BTreeSet<HostId>) -> Result {
        self.checks.0.retain(|_, (started_at, _)| started_at.elapsed() < CHECK_LIFETIME);
        self.checks.0.insert(self.network_number(name)?, (Instant::now(), hosts));
        self.repair();
        self.prepare_synthetic_guest(name).map(drop)
    }

    pub fn path_probe(&mut self, name: &str, scope: ProbeScope) -> Result<PathProbe> {
        let (number, (guest, settings)) = (self.network_number(name)?, self.prepare_synthetic_guest(name)?);
        let (state, local_host, GuestSettings { addresses, mtu, .. }) = (self.state(), self.config.host, settings);
        let peers: Vec<HostId> = match self.checks.hosts(number).filter(|_| scope == ProbeScope::Check) {
            Some(hosts) => peers_in_ring_order(hosts, local_host).take(MAX_CHECKED_PEERS).collect(),
            None => {
                peers_in_ring_order(&self.monitored_hosts(name, number), local_host).take(MAX_MONITORED_PEERS).collect()
            }
        };
        let guest_paths = peers.iter().filter_map(|peer| {
            let (host, target) = (state.hosts.get(peer)?, GuestAddresses::for_host(state, number, *peer)?);
            Some(PathAttempts::guests(addresses.ip, &host.name, target.ip, mtu))
        });
        let no_peer_result = peers.is_empty().then(|| untested(NetworkPath::Guests, reasons::PROBES_WITHOUT_PEER));
        let (paths, untested) = (guest_paths.collect(), no_peer_result.into_iter().collect());
        if let Some(encrypted) = state.tunnel_encryption(name) {
            let port = state.overlay_address(local_host, encrypted).map_or(0, |address| address.port());
            let checked_hosts = self.checks.hosts(number).filter(|_| scope == ProbeScope::Check);
            let (tunnels, hints) =
                (checked_hosts.and_then(|hosts| self.tunnel_probe(hosts, encrypted)), Hints::Overlay { port });
            let mut probe = PathProbe { guest, mtu, paths, untested, bridge: None, tunnels, hints };
            // A layer 2 overlay has no gateway.
            let Some(network) = state.networks.get(name) else { return Ok(probe) };
            probe.paths.push(PathAttempts::gateway(addresses.ip, network.gateway(), mtu));
            probe.paths.push(PathAttempts::dns(addresses.ip, network.gateway(), &Network::dns_domain(name)));
            if network.nat {
                self.add_nat_paths(&mut probe, network, addresses, scope);
            }
            probe.untested.extend(state.has_outbound_ipv6(network).then(crate::ipv6_gateway::path_result));
            return Ok(probe);
        }
        let network = state.physical_networks.get(name).ok_or_else(not_applied_error)?;
        let (bridge, target) = (crate::physical::host_bridge(network)?, GuestAddresses::unused(state, number).ip);
        let hints = Hints::Physical { is_on_bridge: bridge.is_some() };
        // Tagged frames bypass the host's firewall by default.
        let bridge = bridge.filter(|(_, ports)| network.vlan.is_none() && !ports.is_empty());
        let bridge = bridge.map(|(bridge, ports)| BridgeProbe { bridge, ports, target });
        Ok(PathProbe { guest, mtu, paths, untested, bridge, tunnels: None, hints })
    }

    /// A measurement of outbound access overrules what the text of the host's firewall rules suggests.
    pub fn record_path_results(&mut self, name: &str, results: &[PathResult]) {
        let is_open = results.iter().any(|it| it.path == NetworkPath::Outbound && it.status == PathStatus::Ok);
        if let Some(network) = self.networks.values_mut().find(|network| network.name == name) {
            network.outbound_probe_passed = is_open;
        }
    }

    /// `None` if the synthetic guest probes all of `hosts`.
    fn tunnel_probe(&self, hosts: &BTreeSet<HostId>, encrypted: bool) -> Option<TunnelProbe> {
        let with_name = |host| Some((host, self.state().hosts.get(&host)?.name.clone()));
        let unsampled_hosts: BTreeMap<_, _> =
            peers_in_ring_order(hosts, self.config.host).skip(MAX_CHECKED_PEERS).filter_map(with_name).collect();
        let mut round = self.probe_round().filter(|_| !unsampled_hosts.is_empty())?;
        round.targets.retain(|_, ((host, is_encrypted), _)| *is_encrypted == encrypted && hosts.contains(&*host));
        Some(TunnelProbe { round, unsampled_hosts })
    }

    /// The targets of these paths are the hosts themselves, so they need no guest on the network.
    fn add_nat_paths(&self, probe: &mut PathProbe, network: &Network, source: GuestAddresses, scope: ProbeScope) {
        let (state, local_host, mtu) = (self.state(), self.config.host, network.mtu);
        let count = if scope == ProbeScope::Check { MAX_CHECKED_PEERS } else { MAX_MONITORED_PEERS };
        let hosts = self.alive_hosts();
        let peers =
            peers_in_ring_order(&hosts, local_host).filter_map(|host| Some((host, cluster_address(state, host)?)));
        let peers: Vec<_> = peers.take(count).collect();
        let addresses = || peers.iter().map(|(_, (_, address))| *address);

        let gateway = self.host.default_gateway().map(|ip| SocketAddrV4::new(ip, CLOSED_PORT));
        let targets =
            gateway.into_iter().chain(addresses().take(1).filter(|_| self.host.is_cluster_interface_outbound()));
        let outbound: Vec<_> =
            targets.map(|target| PathAttempts::outbound(source.deny_exempt_ip, target, mtu)).collect();
        probe
            .untested
            .extend(outbound.is_empty().then(|| untested(NetworkPath::Outbound, reasons::PROBES_WITHOUT_TARGET)));
        probe.paths.extend(outbound);

        let is_denied = |address: &SocketAddrV4| !network.allow.iter().any(|range| range.contains(address.ip()));
        let local_address =
            cluster_address(state, local_host).map(|(_, address)| address).filter(|it| !it.ip().is_loopback());
        let denied_targets = local_address.into_iter().chain(addresses().take(1)).filter(is_denied);
        probe.paths.extend(denied_targets.map(|target| PathAttempts::isolation(source.ip, target, mtu)));

        let ports = || self.plan.port_forwards(network.vni).map(|(port, _)| port);
        for (host, (name, address)) in &peers {
            let errors = state.host_overlays.get(host).map(|overlay| &overlay.status.inbound_errors);
            let served_ports =
                ports().filter(|port| errors.is_some_and(|errors| !errors.contains_key(&port.to_string())));
            let served_ports: Vec<_> = served_ports.take(MAX_PROBED_FORWARDS).collect();
            probe.paths.extend(
                served_ports.iter().map(|port| PathAttempts::port_forward(name, *address.ip(), *port, served_ports[0])),
            );
        }
        if peers.is_empty() && ports().next().is_some() {
            probe.untested.push(untested(NetworkPath::Forward, reasons::PROBES_WITHOUT_PEER));
        }
    }

    fn network_number(&self, name: &str) -> Result<u32> {
        self.state().network_vni(name).ok_or_else(not_applied_error)
    }

    fn network_problem(&self, name: &str) -> Option<&str> {
        let error = self.errors.get(name).or_else(|| self.physical.errors.get(name));
        error.map(String::as_str).or(self.physical.networks_without_link.contains(name).then_some(reasons::UPLINK_DOWN))
    }

    fn alive_hosts(&self) -> BTreeSet<HostId> {
        let state = self.state();
        let is_up = |host: &HostId| state.hosts.get(host).is_some_and(|it| it.liveness == Liveness::Alive);
        state.host_overlays.iter().map(|(host, _)| *host).filter(is_up).collect()
    }

    /// Those that have a synthetic guest on the network, according to the log.
    fn monitored_hosts(&self, name: &str, number: u32) -> BTreeSet<HostId> {
        let (state, mut hosts) = (self.state(), self.alive_hosts());
        // The probes of a layer 2 overlay follow its flood list, which has only the hosts with guests.
        let hosts_with_guests = state.tunnel_encryption(name).map(|_| match state.networks.get(name).is_some() {
            true => self.plan.guest_hosts(number),
            false => layer2_guest_hosts(&self.plan, number, self.config.host),
        });
        hosts.retain(|host| {
            let status = state.host_overlays.get(host).map(|overlay| &overlay.status);
            status.is_some_and(|it| !it.errors.contains_key(name) && !it.networks_without_link.contains(name))
                && hosts_with_guests.as_ref().is_none_or(|hosts| hosts.contains(host))
        });
        hosts
    }

    fn prepare_synthetic_guest(&mut self, name: &str) -> Result<(std::sync::Arc<crate::Namespace>, GuestSettings)> {
        if let Some(why) = self.network_problem(name) {
            return Err(Error::NotReady(why.to_owned()));
        }
        let (number, local_host, endpoint) = (self.network_number(name)?, self.config.host, self.endpoint());
        // A guest must know those that probe it as well as those that it probes.
        let neighbors = |hosts: &BTreeSet<HostId>, count: usize| -> Vec<HostId> {
            peers_in_ring_order(hosts, local_host)
                .take(count)
                .chain(peers_in_ring_order(hosts, local_host).rev().take(count))
                .collect()
        };
        let mut peers = BTreeSet::from_iter(neighbors(&self.monitored_hosts(name, number), MAX_MONITORED_PEERS));
        peers.extend(self.checks.hosts(number).into_iter().flat_map(|hosts| neighbors(hosts, MAX_CHECKED_PEERS)));
        let state = self.plan.state();
        let not_reported_error = || Error::NotReady(reasons::NETWORKS_NOT_REPORTED.to_owned());
        let addresses = GuestAddresses::for_host(state, number, local_host).ok_or_else(not_reported_error)?;
        let guest = match (self.networks.get_mut(&number), state.physical_networks.get(name)) {
            (Some(network), _) => network.ensure_synthetic_guest(
                &self.plan,
                endpoint.ok_or_else(not_reported_error)?,
                addresses,
                peers,
            )?,
            (None, Some(network)) => {
                let segment = self.physical.networks.get_mut(&number).ok_or_else(not_applied_error)?;
                let peers = peers.into_iter().filter_map(|peer| GuestAddresses::for_host(state, number, peer));
                let settings = GuestSettings { addresses, mtu: network.mtu, gateway: None };
                let peers = peers.chain([GuestAddresses::unused(state, number)]);
                SyntheticGuest::ensure(&mut segment.synthetic_guest, &mut segment.links, settings, peers)?
            }
            (None, None) => return Err(not_applied_error()),
        };
        Ok((guest.namespace.clone(), guest.settings))
    }
}

fn not_applied_error() -> Error {
    Error::NotReady("it has not applied the network's definition yet; try again".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_among_the_last_in_the_ring_of_each_host_that_it_probes() {
        let members: BTreeSet<HostId> = (1..=500).map(|id| HostId(3 * id)).collect();
        for local_host in &members {
            let probed: Vec<_> = peers_in_ring_order(&members, *local_host).take(MAX_CHECKED_PEERS).collect();
            assert_eq!(probed.len(), MAX_CHECKED_PEERS);
            assert!(probed.iter().all(|peer| {
                peers_in_ring_order(&members, *peer).rev().take(MAX_CHECKED_PEERS).any(|it| it == *local_host)
            }));
        }
        assert_eq!(peers_in_ring_order(&members, HostId(4)).count(), 0);
    }
}
