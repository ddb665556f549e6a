//! Sets up and removes the overlay networks of a host, and what they share: the host's firewall table and the tunnels.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, SocketAddr};

use statemachine::State;
use statemachine::network::{Entry, Network, overlay_port};

use crate::error::{Error, OperationContext, Result};
use crate::host::{HostNetwork, check_support, largest_mtu};
use crate::links::Links;
use crate::namespace::Namespace;
use crate::network::{self, Environment, LocalNetwork};
use crate::ports::ForwardedPorts;
use crate::reconcile::Overlay;
use crate::underlay::Underlay;
use crate::{firewall, routing, rules};

/// The name of the underlay's namespace. Those of overlay networks end with a dot and their VNI.
const UNDERLAY_NAMESPACE: &str = "underlay";

/// How much of the kernel's state is compared with the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReconcileDepth {
    /// What other software or a crash can change, and what has failed before.
    Quick,
    /// Also every device and forwarding entry, which takes longer on a larger site.
    Full,
}

/// The names of the overlays of both kinds.
pub(crate) fn overlay_names(state: &State) -> impl Iterator<Item = &String> {
    state.tunneled_networks(true).chain(state.tunneled_networks(false)).map(|(name, _)| name)
}

impl Overlay {
    pub(crate) fn reconcile(&mut self, depth: ReconcileDepth) {
        let state = self.plan.state().clone();
        let is_member = state.hosts.get(&self.config.host).is_some_and(|host| !host.is_witness());
        let mut errors = BTreeMap::new();
        self.needs_full_repair = false;
        let result = match is_member && overlay_names(&state).next().is_some() {
            true => self.set_up(&state, depth, &mut errors),
            false if depth == ReconcileDepth::Full => self.tear_down(),
            false => Ok(()),
        };
        if let Err(error) = result {
            self.needs_full_repair = true;
            errors.extend(overlay_names(&state).map(|name| (name.clone(), error.to_string())));
            if errors.is_empty() {
                tracing::warn!("cannot remove the networks of this host: {error}");
            }
        }
        for (name, error) in errors.iter().filter(|(name, error)| self.errors.get(*name) != Some(error)) {
            tracing::error!(network = name, "cannot set up the network: {error}");
        }
        self.errors = errors;
    }

    /// An error of one network or one type of tunnel goes to `errors`, and does not affect the others.
    fn set_up(&mut self, state: &State, depth: ReconcileDepth, errors: &mut BTreeMap<String, String>) -> Result {
        let (mut host_links, endpoint) = (Links::open()?, self.endpoint());
        let cluster_address =
            state.overlay_address(self.config.host, true).map_or(self.config.listen.ip(), |it| it.ip());
        self.host = HostNetwork::read(cluster_address)?;
        let is_needed = |(_, network): &(&String, &Network)| {
            endpoint.is_some()
                && (self.plan.contains(network.vni, Entry::NetworkNeeded) || self.checks.hosts(network.vni).is_some())
        };
        let needed_networks: BTreeMap<u32, _> =
            state.networks.iter().filter(is_needed).map(|it| (it.1.vni, it)).collect();
        self.remove_networks(|vni, network| {
            needed_networks
                .get(&vni)
                .is_some_and(|(_, it)| network.is_none_or(|network| network.can_update_in_place(it)))
        })?;
        let mut record_error = |is_affected: &dyn Fn(&String) -> bool, error: Error| {
            for name in overlay_names(state).filter(|name| is_affected(name)) {
                errors.entry(name.clone()).or_insert_with(|| error.to_string());
            }
        };
        // The scheduler must know of a missing part before it places a guest here.
        if !self.is_supported {
            self.is_supported = check_support(false).map_err(|error| record_error(&|_| true, error)).is_ok();
        }
        let uses_tunnel = |encrypted| state.tunneled_networks(encrypted).next().is_some();
        let is_unencrypted = |name: &String| state.tunnel_encryption(name) == Some(false);
        if let Some(underlay) = self.underlay.as_mut().filter(|_| depth == ReconcileDepth::Full && !uses_tunnel(false))
        {
            // The source filter is about to be removed.
            underlay.remove_probe()?;
        }
        let hosts = state.host_overlays.iter().filter_map(|(host, _)| state.overlay_address(*host, false));
        let hosts: Vec<SocketAddr> = hosts.collect();
        self.ports.update(&self.plan, needed_networks.iter().filter(|(_, (_, it))| it.nat).map(|(vni, _)| *vni));
        // With the address of its router, the host would lose its own outbound access.
        let source_of =
            |it: &Network| state.outbound_address(it, self.config.host).filter(|ip| !self.host.is_default_gateway(*ip));
        let settings = firewall::Settings {
            port_forwards: self.ports.targets.clone(),
            allowed_ranges_by_vni: needed_networks
                .iter()
                .filter(|(_, (_, it))| it.nat)
                .map(|(vni, (_, it))| (*vni, it.allow.clone()))
                .collect(),
            snat_sources: needed_networks
                .iter()
                .filter(|(_, (_, it))| it.nat && state.overlay_options_of(it).outbound_addresses.is_some())
                .map(|(vni, (_, it))| (*vni, source_of(it)))
                .collect(),
            unencrypted_tunnel: endpoint.filter(|_| uses_tunnel(false)).map(|endpoint| {
                (endpoint.unencrypted_address.port(), hosts.iter().map(SocketAddr::ip).collect::<BTreeSet<IpAddr>>())
            }),
        };
        let firewall = self.firewall.apply(&settings, &self.host);
        let firewall_sources = settings.snat_sources;
        // Plain VXLAN must not listen without its source filter.
        let may_listen = firewall.is_ok();
        if firewall.is_ok() {
            self.ports.delete_stale_flows(&self.host);
        }
        let has_nat = |name: &String| state.networks.get(name).is_some_and(|network| network.nat);
        firewall.unwrap_or_else(|error| record_error(&|name| has_nat(name) || is_unencrypted(name), error));
        let denied = self.deny_list();
        let underlay = match &mut self.underlay {
            Some(underlay) => underlay,
            empty_slot => {
                empty_slot.insert(Underlay::open(&self.config.namespace_directory().join(UNDERLAY_NAMESPACE))?)
            }
        };
        if depth == ReconcileDepth::Full {
            let port = overlay_port(self.config.listen.port(), true);
            let tunnel_result = match uses_tunnel(true) {
                true => {
                    let fitting_mtu = largest_mtu(cluster_address, true);
                    underlay.set_up_tunnel(&mut host_links, state, self.config.host, port, fitting_mtu)
                }
                false => underlay.remove_tunnel(),
            };
            let probe_result = match endpoint.filter(|_| uses_tunnel(false) && may_listen) {
                Some(endpoint) => underlay.set_up_probe(&mut host_links, state, endpoint),
                None => underlay.remove_probe(),
            };
            self.needs_full_repair = tunnel_result.is_err() || probe_result.is_err() || !may_listen;
            tunnel_result.unwrap_or_else(|error| record_error(&|name| !is_unencrypted(name), error));
            probe_result.unwrap_or_else(|error| record_error(&is_unencrypted, error));
        }
        let Some(endpoint) = endpoint else { return Ok(()) };
        let mut environment = Environment {
            config: &self.config,
            plan: &self.plan,
            local_endpoint: endpoint,
            host_links: &mut host_links,
            underlay,
        };
        let tunnel_ports: BTreeSet<u16> = hosts.iter().map(SocketAddr::port).collect();
        for (vni, (name, definition)) in needed_networks {
            let (subnet, allowed) = (definition.subnet, definition.allow.clone());
            let settings = rules::Settings {
                host_index: endpoint.host_index,
                subnet,
                mtu: definition.mtu,
                denied: denied.clone(),
                allowed,
                tunnel_ports: tunnel_ports.clone(),
                port_forwards: self.plan.port_forwards(vni).collect(),
                ipv6_subnet: definition.ipv6_subnet,
                allowed_address_pairs: self.plan.additional_addresses(vni).collect(),
                shared_ranges: self.plan.shared_addresses(vni).collect(),
                has_outbound_ipv6: state.has_outbound_ipv6(definition),
                snat_source: firewall_sources.get(&vni).copied().flatten(),
                routed_subnets: state.routed_peers(name).iter().map(|(_, peer)| peer.subnet).collect(),
            };
            let mut set_up = || {
                let network = match self.networks.entry(vni) {
                    std::collections::btree_map::Entry::Occupied(occupied) => occupied.into_mut(),
                    _ if !definition.encrypted && !may_listen => return Ok(()),
                    std::collections::btree_map::Entry::Vacant(vacant) => {
                        vacant.insert(LocalNetwork::open(&self.config, name, definition)?)
                    }
                };
                network.definition = definition.clone();
                if depth == ReconcileDepth::Full || !network.is_synchronized {
                    return network.synchronize(&mut environment, &settings);
                }
                let rules = network.load_rules(&self.plan, &settings).and(network.apply_policies(&self.plan));
                let repair_result = rules.and_then(|()| network.ensure_netd(&self.config));
                network.is_synchronized = repair_result.is_ok();
                repair_result.and_then(|()| network::enable_uplink(vni))
            };
            set_up().unwrap_or_else(|error| record_error(&|name| state.network_vni(name) == Some(vni), error));
        }
        let may_have_links = |vni: &u32| depth == ReconcileDepth::Full || state.overlay_options.contains(vni);
        for vni in self.networks.keys().copied().filter(may_have_links).collect::<Vec<_>>() {
            let result = routing::reconcile(&mut self.networks, state, vni);
            result.unwrap_or_else(|error| record_error(&|name| state.network_vni(name) == Some(vni), error));
        }
        Ok(())
    }

    /// Removes the networks that are not kept, including those of an earlier process, for which `keep` gets `None`.
    fn remove_networks(&mut self, should_keep: impl Fn(u32, Option<&LocalNetwork>) -> bool) -> Result {
        let removed: Vec<_> = self.networks.extract_if(.., |vni, network| !should_keep(*vni, Some(network))).collect();
        removed.into_iter().try_for_each(|(_, network)| network.remove(&self.config))?;
        for namespace_file in fs::read_dir(self.config.namespace_directory()).into_iter().flatten() {
            let path = namespace_file.with_operation("list the network namespaces")?.path();
            let Some(vni) = path.extension().and_then(|vni| vni.to_str()?.parse().ok()) else { continue };
            let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
            // A host that has joined another site may have the same VNI under another name.
            if !should_keep(vni, None) || self.plan.state().networks.get(name).is_none_or(|network| network.vni != vni)
            {
                network::remove(&self.config, &path, vni)?;
            }
        }
        Ok(())
    }

    fn tear_down(&mut self) -> Result {
        self.remove_networks(|_, _| false)?;
        let path = self.config.namespace_directory().join(UNDERLAY_NAMESPACE);
        (self.underlay, self.ports) = (None, ForwardedPorts::default());
        if path.exists() {
            let mut underlay = Underlay::open(&path)?;
            underlay.remove_tunnel().and_then(|()| underlay.remove_probe())?;
            Namespace::remove(&path)?;
        }
        self.firewall.apply(&firewall::Settings::default(), &self.host)
    }
}
