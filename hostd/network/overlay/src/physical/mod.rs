//! The physical networks of one host. Each is a namespace with a learning bridge, whose ports are the taps and the
//! uplink. Unlike an overlay network, it exists on every host at all times, so that hosts report problems before a
//! guest needs it, and no guest waits for a spanning tree. A layer 2 overlay differs only in its uplink.

mod diagnosis;
mod probe;
mod rules;
mod tunnel;
mod uplink;

pub use diagnosis::diagnose;
pub use probe::{SegmentProbe, SegmentReport};
pub(crate) use tunnel::layer2_guest_hosts;
pub use uplink::bridge_mtu;
pub(crate) use uplink::host_bridge;

use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pnet_base::MacAddr;
use rtnetlink::{LinkBridge, LinkUnspec};
use statemachine::VmId;
use statemachine::network::{Entry, HostPlan, PhysicalNetwork};
use statemachine::reasons;
use statemachine::state::Nic;

use self::rules::Rules;
use self::tunnel::{FloodList, Tunnel};
use self::uplink::{BridgePorts, Uplink};
use crate::error::{Error, OperationContext, Result};
use crate::floating::AttachedNetwork;
use crate::health::ActiveChecks;
use crate::health::guest::SyntheticGuest;
use crate::links::Links;
use crate::namespace::{Namespace, disable_bridge_netfilter, reset_sysctls};
use crate::policy::{Policies, Scope};
use crate::reconcile::Config;
use crate::rules::{BRIDGE, UPLINK};
use crate::setup::ReconcileDepth;
use crate::traffic::NetworkHandles;
use crate::underlay::{Endpoint, Underlay};
use crate::{nft, tap};

/// The pin of a namespace is named `NETWORK.p` plus the network's number.
pub(crate) const PHYSICAL_NAMESPACE_PREFIX: &str = "p";

/// What the networks need from the rest of the host.
#[derive(Clone, Copy)]
pub(crate) struct Environment<'a> {
    pub(crate) config: &'a Config,
    pub(crate) plan: &'a HostPlan,
    /// `None` until the log has the host's first report.
    pub(crate) local_endpoint: Option<Endpoint>,
    pub(crate) underlay: Option<&'a Underlay>,
    /// Why the tunnel of a layer 2 overlay does not work, by network name.
    pub(crate) errors: &'a BTreeMap<String, String>,
    pub(crate) checks: &'a ActiveChecks,
    pub(crate) depth: ReconcileDepth,
}

#[derive(Default)]
pub(crate) struct PhysicalNetworks {
    /// By number.
    pub(crate) networks: BTreeMap<u32, Segment>,
    /// By network name.
    pub(crate) errors: BTreeMap<String, String>,
    /// The networks whose uplink has no link.
    pub(crate) networks_without_link: BTreeSet<String>,
}

/// One network on this host.
pub(crate) struct Segment {
    namespace: Arc<Namespace>,
    pub(crate) links: Links,
    pub(crate) synthetic_guest: Option<SyntheticGuest>,
    monitor: nft::Monitor,
    /// `None` unless they are known to be loaded.
    rules: Option<Rules>,
    policies: Policies,
    flood_list: Option<FloodList>,
}

impl PhysicalNetworks {
    /// Compares all networks with the kernel. Where they match, it only reads.
    pub(crate) fn reconcile(&mut self, environment: Environment<'_>) {
        let desired_networks = desired_networks_by_namespace(environment.config, environment.plan);
        self.remove_undesired(environment.config, &desired_networks);
        let mut bridges = BridgePorts::default();
        desired_networks
            .into_values()
            .for_each(|(name, network)| self.reconcile_network(environment, &mut bridges, name, network));
    }

    /// Removes the deleted networks, and the plain VXLAN devices of those that are encrypted now.
    pub(crate) fn remove_outdated(&mut self, config: &Config, plan: &HostPlan) {
        let desired_networks = desired_networks_by_namespace(config, plan);
        self.remove_undesired(config, &desired_networks);
        for (namespace_file, (name, _)) in
            desired_networks.iter().filter(|(_, (_, network))| network.tunnel_encryption() == Some(true))
        {
            tunnel::remove_unencrypted_uplink(namespace_file).unwrap_or_else(|error| {
                tracing::warn!(network = *name, "cannot remove the unencrypted uplink: {error}")
            });
        }
    }

    fn remove_undesired(&mut self, config: &Config, desired_networks: &NetworksByNamespace<'_>) {
        self.networks.retain(|_, segment| desired_networks.contains_key(segment.namespace.path()));
        for namespace_file in
            fs::read_dir(config.namespace_directory()).into_iter().flatten().flatten().map(|entry| entry.path())
        {
            let is_physical = namespace_file
                .extension()
                .is_some_and(|it| it.to_string_lossy().starts_with(PHYSICAL_NAMESPACE_PREFIX));
            if is_physical && !desired_networks.contains_key(&namespace_file) {
                remove(&namespace_file)
                    .unwrap_or_else(|error| tracing::warn!("cannot remove a deleted network: {error}"));
            }
        }
        let is_desired = |name: &String| desired_networks.values().any(|(desired_name, _)| *desired_name == name);
        self.errors.retain(|name, _| is_desired(name));
        self.networks_without_link.retain(is_desired);
    }

    /// Loads the filters and flood lists of the networks with these numbers, whose plan entries have changed.
    pub(crate) fn update(&mut self, environment: Environment<'_>, has_changed: impl Fn(u32) -> bool) {
        let mut bridges = BridgePorts::default();
        for (name, network) in environment.plan.state().physical_networks.iter().filter(|(_, it)| has_changed(it.vni)) {
            self.reconcile_network(environment, &mut bridges, name, network);
        }
    }

    /// Creates the tap of a NIC, after its filter.
    pub(crate) fn attach(
        &mut self,
        environment: Environment<'_>,
        network: &PhysicalNetwork,
        vm: VmId,
        nic: &Nic,
        queues: u16,
    ) -> Result<Vec<OwnedFd>> {
        let (name, mac, plan) = (&nic.network, nic.effective_mac(vm), environment.plan);
        if !plan.contains(network.vni, Entry::Port { mac, profile: nic.profile_name().to_owned() }) {
            return Err(Error::unavailable(name, "the NIC has no permit here"));
        }
        self.reconcile_network(environment, &mut BridgePorts::default(), name, network);
        self.ready_segment(name, network)?.attach(plan, network, mac, queues)
    }

    /// The probe of a network for `network check`.
    pub(crate) fn probe(&mut self, environment: Environment<'_>, name: &str) -> Result<SegmentProbe> {
        let Environment { config, plan, .. } = environment;
        let not_applied_error =
            || Error::NotReady("it has not applied the network's definition yet; try again".to_owned());
        let network = plan.state().physical_networks.get(name).ok_or_else(not_applied_error)?;
        self.reconcile_network(environment, &mut BridgePorts::default(), name, network);
        if let Some(why) = self.errors.get(name) {
            return Err(Error::NotReady(why.clone()));
        }
        if self.networks_without_link.contains(name) {
            return Err(Error::NotReady(reasons::UPLINK_DOWN.to_owned()));
        }
        uplink::check_forwarding(network)?;
        let namespace = self.ready_segment(name, network)?.namespace.clone();
        Ok(SegmentProbe { namespace, host: config.host, mtu: network.mtu })
    }

    /// The namespace of a network, for the router of a floating address.
    pub(crate) fn attached_network(&mut self, plan: &HostPlan, name: &str) -> Result<AttachedNetwork<'_>> {
        let network = plan.state().physical_networks.get(name);
        let segment_and_mtu = network.and_then(|network| Some((self.networks.get_mut(&network.vni)?, network.mtu)));
        let (segment, mtu) = segment_and_mtu.ok_or_else(|| Error::unavailable(name, "it is not set up"))?;
        Ok(AttachedNetwork { namespace: &segment.namespace, links: &mut segment.links, mtu })
    }

    /// Fails if the network does not reach its LAN.
    pub(crate) fn check_available(&self, name: &str) -> Result {
        let no_link = self.networks_without_link.contains(name).then_some("its uplink has no link");
        self.errors.get(name).map(String::as_str).or(no_link).map_or(Ok(()), |why| Err(Error::unavailable(name, why)))
    }

    fn ready_segment(&mut self, name: &str, network: &PhysicalNetwork) -> Result<&mut Segment> {
        let error = self.errors.get(name);
        let segment = self.networks.get_mut(&network.vni).filter(|_| error.is_none());
        segment.ok_or_else(|| Error::unavailable(name, error.map_or("it is not set up", String::as_str)))
    }

    fn reconcile_network(
        &mut self,
        environment: Environment<'_>,
        bridges: &mut BridgePorts,
        name: &str,
        network: &PhysicalNetwork,
    ) {
        let mut synchronize = || {
            let segment = match self.networks.entry(network.vni) {
                MapEntry::Occupied(occupied) => occupied.into_mut(),
                MapEntry::Vacant(vacant) => {
                    vacant.insert(Segment::open(&namespace_path(environment.config, name, network))?)
                }
            };
            segment.synchronize(environment, bridges, name, network)
        };
        let has_link_result = synchronize();
        if !matches!(has_link_result, Ok(false)) {
            self.networks_without_link.remove(name);
        } else if self.networks_without_link.insert(name.to_owned()) {
            tracing::warn!(network = name, "the uplink of the network has no link");
        }
        match has_link_result.map_err(|error| error.to_string()) {
            Ok(_) => drop(self.errors.remove(name)),
            Err(error) if self.errors.get(name) == Some(&error) => {}
            Err(error) => {
                tracing::error!(network = name, "cannot set up the network: {error}");
                self.errors.insert(name.to_owned(), error);
            }
        }
    }
}

impl Segment {
    fn open(namespace_file: &Path) -> Result<Segment> {
        let namespace = Arc::new(Namespace::open_or_create(namespace_file)?);
        let (links, monitor) = namespace.run(|| {
            reset_sysctls()?;
            Ok((Links::open()?, nft::Monitor::open()?))
        })?;
        Ok(Segment {
            namespace,
            links,
            synthetic_guest: None,
            monitor,
            rules: None,
            policies: Policies::default(),
            flood_list: None,
        })
    }

    pub(crate) fn parts(&self) -> NetworkHandles<'_> {
        NetworkHandles { namespace: &self.namespace, monitor: &self.monitor, policies: &self.policies, has_ipv6: true }
    }

    pub(crate) fn has_filters(&self) -> bool {
        self.rules.is_some()
    }

    /// Returns whether the uplink has a link. The filters are kept current even if the uplink fails.
    fn synchronize(
        &mut self,
        environment: Environment<'_>,
        bridges: &mut BridgePorts,
        name: &str,
        network: &PhysicalNetwork,
    ) -> Result<bool> {
        let Environment { config, plan, .. } = environment;
        if self.links.find(BRIDGE)?.is_none() {
            // LLDP frames bypass all filters, and the bridge would learn a forged source address from them.
            self.links.create(
                "bridge",
                LinkBridge::new(BRIDGE).up().mcast_snooping(false).no_linklocal_learn(true).build(),
            )?;
        }
        let options = |profile: &str| plan.state().options_of_profile(name, profile);
        self.load_rules(Rules::new(network, options, plan.entries(network.vni)))?;
        let policies_result = self.apply_policies(plan, network);
        let bridge = self.links.ensure_up(BRIDGE, network.mtu.into(), None)?;
        if let Some(encrypted) = network.tunnel_encryption() {
            if let Some(endpoint) = environment.local_endpoint {
                let tunnel = Tunnel { environment, name, network, local_endpoint: endpoint, encrypted };
                tunnel.connect(&self.namespace, &mut self.links, bridge, &mut self.flood_list)?;
            }
            return policies_result.map(|()| true);
        }
        let address = plan.state().overlay_address(config.host, true).map_or(config.listen.ip(), |it| it.ip());
        let mut host = Links::open()?;
        let settings = uplink::Settings::new(network, config.host, address);
        // Guests must not stay on the old VLAN, even if the new uplink cannot be used.
        settings.remove_outdated(&mut self.links)?;
        let uplink = Uplink::find(&mut host, bridges, settings)?;
        uplink.connect(&mut host, &self.namespace, &mut self.links, bridge)?;
        policies_result.map(|()| uplink.has_link)
    }

    fn apply_policies(&mut self, plan: &HostPlan, network: &PhysicalNetwork) -> Result {
        let scope = Scope { network_number: network.vni, gateway: None, has_ipv6: true };
        self.monitor.ignoring_own_changes(|| self.policies.apply(&self.namespace, &mut self.links, plan, scope))
    }

    fn load_rules(&mut self, rules: Rules) -> Result {
        let loaded_rules = self.rules.take().filter(|_| !self.monitor.take_changed());
        if loaded_rules.is_none() {
            self.policies.invalidate();
        }
        if loaded_rules.as_ref() != Some(&rules) {
            self.namespace.run(|| {
                let is_updated = loaded_rules
                    .and_then(|loaded_rules| rules.update_commands(&loaded_rules))
                    .is_some_and(|it| nft::load(&it).is_ok());
                if !is_updated {
                    nft::load(&rules.render_table(true)).or_else(|_| nft::load(&rules.render_table(false)))?;
                }
                disable_bridge_netfilter()
            })?;
            self.monitor.take_changed();
        }
        self.rules = Some(rules);
        Ok(())
    }

    fn attach(
        &mut self,
        plan: &HostPlan,
        network: &PhysicalNetwork,
        mac: MacAddr,
        queues: u16,
    ) -> Result<Vec<OwnedFd>> {
        let name = tap::name(mac);
        let (descriptors, _) = self
            .namespace
            .run(|| tap::open_queues(&name, queues).with_operation(format!("create tap {name} with /dev/net/tun")))?;
        self.connect_tap(plan, network, mac).map(|()| descriptors)
    }

    /// Makes an existing tap, whose filter is loaded, a port of the bridge.
    pub(crate) fn connect_tap(&mut self, plan: &HostPlan, network: &PhysicalNetwork, mac: MacAddr) -> Result {
        let (device, bridge) = (self.links.index(&tap::name(mac))?, self.links.index(BRIDGE)?);
        self.links.change(LinkUnspec::new_with_ifindex(device).mtu(network.mtu.into()).controller(bridge))?;
        self.apply_policies(plan, network)?;
        self.links.change(LinkUnspec::new_with_ifindex(device).up())
    }
}

type NetworksByNamespace<'a> = BTreeMap<PathBuf, (&'a String, &'a PhysicalNetwork)>;

fn desired_networks_by_namespace<'a>(config: &Config, plan: &'a HostPlan) -> NetworksByNamespace<'a> {
    let state = plan.state();
    let is_member = state.hosts.get(&config.host).is_some_and(|host| !host.is_witness());
    state.physical_networks.iter().filter(|_| is_member).map(|it| (namespace_path(config, it.0, it.1), it)).collect()
}

fn namespace_path(config: &Config, name: &str, network: &PhysicalNetwork) -> PathBuf {
    config.namespace_directory().join(format!("{name}.{PHYSICAL_NAMESPACE_PREFIX}{}", network.vni))
}

/// The devices are deleted first, because the tap of a stale guest keeps the namespace alive.
fn remove(namespace_file: &Path) -> Result {
    if let Some(namespace) = Namespace::open(namespace_file) {
        let mut links = namespace.run(Links::open)?;
        [UPLINK, uplink::TRUNK, BRIDGE].into_iter().try_for_each(|name| links.delete(name))?;
    }
    Namespace::remove(namespace_file)
}
