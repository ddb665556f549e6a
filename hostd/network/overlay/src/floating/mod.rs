//! The floating IP addresses of this host's guests (docs/design/inbound.md).

mod router;
mod rules;

pub(crate) use router::AttachedNetwork;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as MapEntry;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Instant;

use statemachine::network::{DenyList, Entry, HostPlan};

use self::router::{Router, RouterIdentity};
use crate::claim::Lifetime;
use crate::error::{Error, Result};
use crate::network::LocalNetwork;
use crate::physical::PhysicalNetworks;
use crate::reconcile::Config;

/// A router's ports on both bridges are named this plus its address in hexadecimal.
pub(crate) const PORT_PREFIX: &str = "qip";
const NAMESPACE_FILE_EXTENSION: &str = "floating";

pub(crate) fn port_name(ip: Ipv4Addr) -> String {
    format!("{PORT_PREFIX}{:08x}", ip.to_bits())
}

/// What the routers are connected to.
pub(crate) struct Environment<'a> {
    pub(crate) config: &'a Config,
    pub(crate) plan: &'a HostPlan,
    pub(crate) overlays: &'a mut BTreeMap<u32, LocalNetwork>,
    pub(crate) physical: &'a mut PhysicalNetworks,
    pub(crate) denied: &'a DenyList,
}

#[derive(Default)]
pub(crate) struct FloatingIps {
    routers: BTreeMap<Ipv4Addr, Router>,
    /// The end of the host's lease. `None` until this process knows it.
    pub(crate) lease_expires_at: Option<Instant>,
    setup_errors: BTreeMap<Ipv4Addr, String>,
    claim_errors: BTreeMap<Ipv4Addr, String>,
}

impl FloatingIps {
    /// Creates, repairs and removes the routers.
    pub(crate) fn reconcile(&mut self, mut environment: Environment<'_>) {
        let Environment { config, plan, .. } = environment;
        let state = plan.state();
        let nics = state.networks.values().flat_map(|it| plan.floating_ips(it.vni).map(|nic| (it.vni, nic)));
        let desired_routers: BTreeMap<Ipv4Addr, RouterIdentity> = nics
            .filter_map(|(vni, nic)| {
                let range = state.floating_ranges.get(&state.floating_ips.get(&nic.0)?.network)?;
                Some((nic.0, RouterIdentity::new(vni, nic, range)))
            })
            .collect();
        self.routers.retain(|ip, router| desired_routers.get(ip) == Some(&router.identity));
        for namespace_file in
            fs::read_dir(config.namespace_directory()).into_iter().flatten().flatten().map(|entry| entry.path())
        {
            let ip = namespace_file.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
            if namespace_file.extension().is_some_and(|it| it == NAMESPACE_FILE_EXTENSION)
                && ip.is_none_or(|ip| !desired_routers.contains_key(&ip))
            {
                router::remove(&namespace_file)
                    .unwrap_or_else(|error| tracing::warn!("cannot remove a floating address: {error}"));
            }
        }
        let errors = desired_routers.into_iter().filter_map(|(ip, identity)| {
            self.set_up(&mut environment, identity).err().map(|error| (ip, error.to_string()))
        });
        self.setup_errors = errors.collect();
        self.renew_claims(plan);
    }

    /// Adds, renews and removes the addresses. It starts no program, and never waits.
    pub(crate) fn renew_claims(&mut self, plan: &HostPlan) {
        self.claim_errors.clear();
        for (&ip, router) in &mut self.routers {
            let is_held = |is_leased| plan.contains(router.identity.vni, Entry::FloatingHeld { ip, is_leased });
            let lifetime = match (is_held(false), is_held(true), self.lease_expires_at) {
                (true, ..) => Some(Lifetime::Forever),
                (_, true, Some(end)) => Some(Lifetime::Until(end)),
                (_, true, None) => continue,
                (false, false, _) => None,
            };
            // The source of a migration has the address until the commit, unless it has found another machine with it.
            if let Some(claim) = router.claim.as_mut().filter(|_| lifetime.is_none()) {
                let mut overlays = plan.state().host_overlays.values();
                claim.skips_probe =
                    overlays.all(|overlay| !overlay.status.inbound_errors.contains_key(&ip.to_string()));
            }
            self.claim_errors.extend(router.renew_claim(lifetime).err().map(|error| (ip, error.to_string())));
        }
    }

    pub(crate) fn errors(&self) -> impl Iterator<Item = (String, String)> {
        self.claim_errors.iter().chain(&self.setup_errors).map(|(ip, why)| (ip.to_string(), why.clone()))
    }

    fn set_up(&mut self, environment: &mut Environment<'_>, identity: RouterIdentity) -> Result {
        let Environment { config, plan, denied, .. } = *environment;
        let (state, ip) = (plan.state(), identity.ip);
        let router = match self.routers.entry(ip) {
            MapEntry::Occupied(occupied) => occupied.into_mut(),
            MapEntry::Vacant(vacant) => vacant.insert(Router::open(&namespace_path(config, ip), identity)?),
        };
        let name = state.floating_ips.get(&ip).map_or("", |floating| &floating.network);
        let lan = environment.physical.attached_network(plan, name)?;
        let overlay = environment.overlays.get_mut(&identity.vni);
        let overlay = overlay.ok_or_else(|| Error::NotReady("the guest's network is not set up".to_owned()))?;
        let (guest, subnet, allowed) = (identity.guest_ip, overlay.definition.subnet, &overlay.definition.allow);
        let rules = rules::render_table(&rules::Settings { ip, guest, subnet, denied, allowed });
        // Mirror ports need a hook on the new port.
        if router.synchronize(rules, overlay.as_attached_network(), lan)? {
            overlay.apply_policies(plan)?;
        }
        let link_result = environment.physical.check_available(name);
        router.claim.iter_mut().for_each(|claim| claim.is_disconnected = link_result.is_err());
        link_result
    }
}

fn namespace_path(config: &Config, ip: Ipv4Addr) -> PathBuf {
    config.namespace_directory().join(format!("{ip}.{NAMESPACE_FILE_EXTENSION}"))
}
