//! Keeps the kernel equal to this host's plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use ipnet::Ipv4Net;
use statemachine::network::{
    Change, DenyList, Entry, HostPlan, Infrastructure, PhysicalNetwork, overlaps, overlay_port,
};
use statemachine::project::OwnedObject;
use statemachine::state::{Liveness, Nic};
use statemachine::{HostId, State, VmId};

use crate::denied::ServerAddresses;
use crate::error::{Error, Result};
use crate::firewall::Firewall;
use crate::firewalld;
use crate::floating::{self, FloatingIps};
use crate::health::ActiveChecks;
use crate::host::HostNetwork;
use crate::namespace::Namespace;
use crate::network::LocalNetwork;
use crate::nic_move::NicMoves;
use crate::physical::{self, PhysicalNetworks, SegmentProbe};
use crate::ports::ForwardedPorts;
use crate::probe::ProbeRound;
use crate::setup::{ReconcileDepth, overlay_names};
use crate::traffic::NetworkHandles;
use crate::underlay::{Endpoint, Underlay, inner_address};

const MIN_OVERLAP_PREFIX_LEN: u8 = 16;

const NO_ENDPOINT: &str = "the host has not reported its overlay endpoint yet";

#[derive(Debug, Clone)]
pub struct Config {
    pub host: HostId,
    /// The address and port on which the host listens for the cluster. The address may be unspecified.
    pub listen: SocketAddr,
    /// A directory that is empty after a boot.
    pub run_dir: PathBuf,
    /// The program `quorate-netd`.
    pub netd: PathBuf,
}

impl Config {
    pub(crate) fn namespace_directory(&self) -> PathBuf {
        self.run_dir.join("netns")
    }

    pub(crate) fn netd_directory(&self) -> PathBuf {
        self.run_dir.join("netd")
    }
}

/// A problem of this host that keeps no guest from running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// A foreign nftables chain, as `FAMILY TABLE CHAIN`, drops forwarded packets.
    Firewall { chain: String },
    /// The guests of a network cannot reach the destination of a route of this host.
    Overlap { network: String, subnet: Ipv4Net, route: Ipv4Net },
    /// The rate limits or mirror ports of a network are not in effect.
    RateLimitFailed { network: String, reason: String },
}

/// The networks of one host. Dropping it leaves them running, and a new one adopts them.
pub struct Overlay {
    pub(crate) config: Config,
    pub(crate) plan: HostPlan,
    /// Whether the networks of an earlier process have been compared with a state.
    has_initial_state: bool,
    pub(crate) underlay: Option<Underlay>,
    /// By VNI.
    pub(crate) networks: BTreeMap<u32, LocalNetwork>,
    pub(crate) checks: ActiveChecks,
    pub(crate) physical: PhysicalNetworks,
    pub(crate) nic_moves: NicMoves,
    floating: FloatingIps,
    pub(crate) ports: ForwardedPorts,
    pub(crate) firewall: Firewall,
    pub(crate) host: HostNetwork,
    pub(crate) server_addresses: ServerAddresses,
    /// By network name.
    pub(crate) errors: BTreeMap<String, String>,
    pub(crate) needs_full_repair: bool,
    pub(crate) is_supported: bool,
}

impl Overlay {
    /// Changes nothing before the first [`Overlay::update`].
    pub fn new(config: Config) -> Overlay {
        Overlay {
            plan: HostPlan::new(config.host),
            has_initial_state: false,
            underlay: None,
            networks: BTreeMap::new(),
            checks: ActiveChecks::default(),
            physical: PhysicalNetworks::default(),
            nic_moves: NicMoves::default(),
            floating: FloatingIps::default(),
            ports: ForwardedPorts::default(),
            firewall: Firewall::new(config.run_dir.join("forwarding")),
            host: HostNetwork::default(),
            server_addresses: ServerAddresses::load(&config.run_dir),
            errors: BTreeMap::new(),
            needs_full_repair: false,
            is_supported: false,
            config,
        }
    }

    /// Applies the difference to `state`, which must not be older than any state that this host has applied since its
    /// boot: the guests that it lacks would be disconnected. Failures are recorded in [`Overlay::errors`].
    pub fn update(&mut self, state: &State) {
        let before = self.plan.state().clone();
        let changes = self.plan.update(state);
        let mut by_vni: BTreeMap<u32, Vec<&Change>> = BTreeMap::new();
        changes.iter().for_each(|change| by_vni.entry(change.vni).or_default().push(change));
        // A migrated guest waits for its floating address.
        if changes.iter().any(|change| matches!(change.entry, Entry::FloatingHeld { .. })) {
            self.floating.renew_claims(&self.plan);
        }
        self.nic_moves.record_changes(&changes);
        let has_new_nics = !self.has_initial_state || !changes.is_empty();
        if has_new_nics {
            self.detach_moved_taps();
        }
        let mut needs_repair = self.apply_changes(&by_vni);
        // No entry has the project of a VM, which decides who resolves its name.
        let is_moved_vm = |object: &OwnedObject| matches!(object, OwnedObject::Vm(vm) if before.vm_addresses.contains(vm) && state.vm_addresses.contains(vm));
        // Nor has one the default route, which depends on the VM's NICs on other networks.
        let has_moved_route = |vm: &VmId| {
            let has_several_addresses =
                |state: &State| state.vm_addresses.get(vm).is_some_and(|addresses| addresses.len() > 1);
            let route = |state: &State| state.address_of(*vm, state.default_route_nic(*vm)?).cloned();
            (has_several_addresses(&before) || has_several_addresses(state))
                && before.vms.contains(vm)
                && route(&before) != route(state)
        };
        let has_new_routes = !state.vm_addresses.is_empty() && before.vms.changed(&state.vms).any(has_moved_route);
        if has_new_routes || before.owners.changed(&state.owners).any(is_moved_vm) {
            self.networks.values_mut().for_each(|network| network.invalidate());
            needs_repair = true;
        }
        let has_overlays = overlay_names(state).chain(overlay_names(&before)).next().is_some();
        let has_same_physical = before.physical_networks.digest() == state.physical_networks.digest();
        let has_layer2 = |state: &State| state.physical_networks.values().any(PhysicalNetwork::is_layer2_overlay);
        let is_redefined = before.networks.digest() != state.networks.digest()
            || !has_same_physical && (has_layer2(&before) || has_layer2(state))
            || before.owners.changed(&state.owners).any(|object| matches!(object, OwnedObject::Network(_)))
            || before.dhcp_options.digest() != state.dhcp_options.digest();
        if !std::mem::replace(&mut self.has_initial_state, true)
            || is_redefined
            || has_overlays && Infrastructure::has_changed(&before, state)
        {
            // A layer 2 overlay must be set up after its tunnel and its source filter, and be removed before them.
            self.physical.remove_outdated(&self.config, &self.plan);
            return self.reconcile_all(ReconcileDepth::Full);
        }
        let is_member = |state: &State| state.hosts.contains(&self.config.host);
        let has_same_groups = crate::policy::has_same_rules(&before, state);
        let is_config_unchanged = has_same_groups
            && has_same_physical
            && before.profile_options.digest() == state.profile_options.digest()
            && is_member(&before) == is_member(state);
        let (physical, environment) = self.physical_networks(ReconcileDepth::Quick);
        match is_config_unchanged {
            true => physical.update(environment, |number| by_vni.contains_key(&number)),
            false => physical.reconcile(environment),
        }
        if needs_repair || !has_same_groups || changes.iter().any(|change| change.entry == Entry::NetworkNeeded) {
            return self.repair();
        }
        if has_new_nics {
            self.connect_moved_taps();
        }
        if before.floating_ranges.digest() != state.floating_ranges.digest()
            || changes.iter().any(|change| matches!(change.entry, Entry::Floating { .. }))
        {
            self.reconcile_floating();
        }
    }

    /// Restores rules, flags and servers, and retries what has failed. Call it every few seconds.
    pub fn repair(&mut self) {
        if self.has_initial_state {
            self.detach_moved_taps();
            self.reconcile_all(if self.needs_full_repair { ReconcileDepth::Full } else { ReconcileDepth::Quick });
        }
    }

    /// Sets the end of the host's lease, which must come from a grant that the next state is not older than.
    pub fn set_lease_expiry(&mut self, end: Instant) {
        self.floating.lease_expires_at = Some(end);
    }

    /// Probes for, renews and announces the floating addresses. Call it several times a second.
    pub fn renew_floating_claims(&mut self) {
        self.floating.renew_claims(&self.plan);
    }

    /// Why forwarded ports and floating addresses are not served, by their names.
    pub fn inbound_errors(&self) -> BTreeMap<String, String> {
        self.ports.errors().chain(self.floating.errors()).collect()
    }

    /// Makes the next [`Overlay::repair`] also compare all devices and forwarding entries.
    pub fn request_full_repair(&mut self) {
        self.needs_full_repair = true;
    }

    /// Creates the tap for a NIC of a VM that runs on this host or migrates to it. Returns a descriptor for each
    /// of its queues, and its MTU.
    pub fn attach(&mut self, vm: VmId, nic: &Nic, queues: u16) -> Result<(Vec<OwnedFd>, u16)> {
        if let Some(network) = self.plan.state().physical_networks.get(&nic.network).cloned() {
            if self.errors.contains_key(&nic.network) {
                self.repair();
            }
            let (physical, environment) = self.physical_networks(ReconcileDepth::Quick);
            let no_endpoint =
                (network.is_layer2_overlay() && environment.local_endpoint.is_none()).then_some(NO_ENDPOINT);
            if let Some(why) = environment.errors.get(&nic.network).map(String::as_str).or(no_endpoint) {
                return Err(Error::unavailable(&nic.network, why));
            }
            return Ok((physical.attach(environment, &network, vm, nic, queues)?, network.mtu));
        }
        let network = self.networks.values_mut().find(|network| network.name == nic.network);
        if !network.is_some_and(LocalNetwork::is_intact) || self.errors.contains_key(&nic.network) {
            self.repair();
        }
        let (state, mac, name) = (self.plan.state(), nic.effective_mac(vm), &nic.network);
        let unavailable = |why: &str| Error::unavailable(name, why);
        if let Some(why) = self.errors.get(name) {
            return Err(unavailable(why));
        }
        let (vni, ip) = (state.networks.get(name).map(|it| it.vni), state.address_of(vm, nic).map(|it| it.ip));
        let has_filter = |(vni, ip): &(u32, Ipv4Addr)| self.plan.contains(*vni, Entry::SpoofFilter { mac, ip: *ip });
        let (vni, _) =
            vni.zip(ip).filter(has_filter).ok_or_else(|| unavailable("the NIC has no address or no permit here"))?;
        let network = self.networks.get_mut(&vni).filter(|network| network.is_synchronized);
        let network = network.ok_or_else(|| unavailable(NO_ENDPOINT))?;
        Ok((network.attach(&self.plan, mac, queues)?, network.definition.mtu))
    }

    /// The namespace from which the guests of a network can be reached, if it is set up on this host.
    pub fn namespace(&self, name: &str) -> Option<Arc<Namespace>> {
        self.networks.values().find(|network| network.name == name).map(|network| network.namespace.clone())
    }

    pub fn public_key(&self) -> Option<[u8; 32]> {
        self.underlay.as_ref()?.public_key
    }

    /// Why networks cannot be set up, by name.
    pub fn errors(&self) -> BTreeMap<String, String> {
        self.errors.iter().chain(&self.physical.errors).map(|(name, why)| (name.clone(), why.clone())).collect()
    }

    /// The physical networks whose uplink has no link.
    pub fn networks_without_link(&self) -> &BTreeSet<String> {
        &self.physical.networks_without_link
    }

    /// This host's part of a check of a physical network.
    pub fn segment_probe(&mut self, name: &str) -> Result<SegmentProbe> {
        let (physical, environment) = self.physical_networks(ReconcileDepth::Quick);
        physical.probe(environment, name)
    }

    pub fn warnings(&self) -> Vec<Warning> {
        let nat_networks = || self.networks.values().filter(|network| network.definition.nat);
        // The rules for forwarded ports cannot be measured from this host.
        let has_forwards = nat_networks().any(|it| self.plan.port_forwards(it.definition.vni).next().is_some());
        let may_block = |chain: &&String| {
            has_forwards || nat_networks().any(|it| !it.outbound_probe_passed || *chain == firewalld::DNAT_CHAIN)
        };
        let chains = self.firewall.blocking_chains.iter().filter(may_block);
        let overlap_warnings =
            self.plan.state().networks.iter().filter(|(_, it)| it.nat).filter_map(|(name, network)| {
                // A summary route, such as 10.0.0.0/8, is no evidence that the subnet is in use.
                let is_hidden = |route: &&Ipv4Net| {
                    route.prefix_len() >= MIN_OVERLAP_PREFIX_LEN && overlaps(**route, network.subnet)
                };
                let route = *self.host.routes.iter().find(is_hidden)?;
                Some(Warning::Overlap { network: name.clone(), subnet: network.subnet, route })
            });
        let state = self.plan.state();
        let names =
            state.networks.iter().map(|(name, _)| name).chain(state.physical_networks.iter().map(|(name, _)| name));
        let rate_limit_warnings = names.filter_map(|name| {
            let reason = self.parts(state.network_vni(name)?)?.policies.warning.clone()?;
            Some(Warning::RateLimitFailed { network: name.clone(), reason })
        });
        chains
            .map(|chain| Warning::Firewall { chain: chain.clone() })
            .chain(overlap_warnings)
            .chain(rate_limit_warnings)
            .collect()
    }

    /// Whether the host's rules were restored since the last call.
    pub fn take_firewall_restored(&mut self) -> bool {
        std::mem::take(&mut self.firewall.was_restored)
    }

    /// The probes for the hosts that are up, over each type of overlay that works on both ends.
    pub fn probe_round(&self) -> Option<ProbeRound> {
        let (state, local_endpoint) = (self.plan.state(), self.endpoint()?);
        let mut targets = BTreeMap::new();
        for encrypted in [true, false] {
            let largest_mtu = |errors: &BTreeMap<String, String>| {
                state
                    .tunneled_networks(encrypted)
                    .filter(|(name, _)| !errors.contains_key(*name))
                    .map(|(_, mtu)| mtu)
                    .max()
            };
            let Some(local_mtu) = largest_mtu(&self.errors()) else { continue };
            for (host, overlay) in state.host_overlays.iter().filter(|(host, _)| **host != local_endpoint.host) {
                let is_up = state.hosts.get(host).is_some_and(|host| host.liveness == Liveness::Alive);
                if let Some(mtu) = largest_mtu(&overlay.status.errors).filter(|_| is_up) {
                    targets.insert(inner_address(overlay.index, encrypted), ((*host, encrypted), mtu.min(local_mtu)));
                }
            }
        }
        Some(ProbeRound {
            local_host: local_endpoint.host,
            namespace: self.underlay.as_ref()?.namespace.clone(),
            targets,
        })
    }

    /// The netlink requests that this process has sent to the namespaces of the current networks.
    pub fn netlink_requests(&self) -> u64 {
        self.networks.values().map(|network| u64::from(network.links.0.request_count)).sum()
    }

    pub(crate) fn state(&self) -> &State {
        self.plan.state()
    }

    /// Of the network with this VNI or number.
    pub(crate) fn parts(&self, number: u32) -> Option<NetworkHandles<'_>> {
        self.networks
            .get(&number)
            .map(LocalNetwork::parts)
            .or_else(|| Some(self.physical.networks.get(&number)?.parts()))
    }

    pub(crate) fn all_parts(&self) -> impl Iterator<Item = NetworkHandles<'_>> {
        self.networks.keys().chain(self.physical.networks.keys()).filter_map(|number| self.parts(*number))
    }

    pub(crate) fn endpoint(&self) -> Option<Endpoint> {
        let Config { host, listen, .. } = self.config;
        let host_index = self.plan.state().host_overlays.get(&host)?.index;
        // `[::]` accepts both address families for the cluster, but a VXLAN device has only one.
        let is_ipv4 = self.plan.state().overlay_address(host, false).is_some_and(|address| address.is_ipv4());
        let ip = if listen.ip().is_unspecified() && is_ipv4 { Ipv4Addr::UNSPECIFIED.into() } else { listen.ip() };
        Some(Endpoint {
            host,
            host_index,
            unencrypted_address: SocketAddr::new(ip, overlay_port(listen.port(), false)),
        })
    }

    /// Applies changes to the networks that matched the previous plan. Returns whether one needs to be synchronized.
    fn apply_changes(&mut self, changes: &BTreeMap<u32, Vec<&Change>>) -> bool {
        let (local_endpoint, mut needs_repair) = (self.endpoint(), false);
        for is_first_pass in [true, false] {
            for (vni, changes) in changes {
                let Some(network) = self.networks.get_mut(vni) else { continue };
                let result = match local_endpoint.filter(|_| network.is_synchronized) {
                    None => {
                        // A network with one broken part must still follow migrations and filters.
                        network.invalidate();
                        Ok(())
                    }
                    Some(local_endpoint) if is_first_pass => {
                        network.apply_forwarding(&self.plan, local_endpoint, changes)
                    }
                    Some(_) => network.apply_rule_and_record_changes(&self.plan, changes),
                };
                if let Err(error) = result {
                    tracing::info!(network = network.name, "cannot apply a change; comparing all entries: {error}");
                    network.invalidate();
                }
                // These entries are part of the rules, and the forwards decide which gateways have forwarding entries.
                let is_in_rules = |it: &Entry| {
                    matches!(it, Entry::PortForward { .. } | Entry::AdditionalRange { .. } | Entry::SharedRange { .. })
                };
                if !is_first_pass && changes.iter().any(|change| is_in_rules(&change.entry)) {
                    network.invalidate();
                }
                needs_repair |= !network.is_synchronized;
            }
        }
        needs_repair
    }

    fn physical_networks(&mut self, depth: ReconcileDepth) -> (&mut PhysicalNetworks, physical::Environment<'_>) {
        let local_endpoint = self.endpoint();
        let Overlay { config, plan, underlay, errors, checks, physical, .. } = self;
        (
            physical,
            physical::Environment { config, plan, local_endpoint, underlay: underlay.as_ref(), errors, checks, depth },
        )
    }

    fn reconcile_all(&mut self, depth: ReconcileDepth) {
        self.reconcile(depth);
        let (physical, environment) = self.physical_networks(depth);
        physical.reconcile(environment);
        self.connect_moved_taps();
        self.reconcile_floating();
    }

    fn reconcile_floating(&mut self) {
        let denied = if self.state().floating_attachments.is_empty() { DenyList::default() } else { self.deny_list() };
        let Overlay { config, plan, networks: overlays, physical, floating, .. } = self;
        floating.reconcile(floating::Environment { config, plan, overlays, physical, denied: &denied });
    }
}
