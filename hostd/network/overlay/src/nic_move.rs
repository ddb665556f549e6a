//! Moves the tap of a running guest's NIC to another network. The VMM keeps its descriptors.
//!
//! A tap leaves its old network before anything else changes, because that network's namespace may be removed, and
//! would take the tap with it. The tap then waits in a namespace without links until the new filter is loaded. Each
//! step follows from the state and the kernel, so a new process completes a move that it has not seen begin.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use pnet_base::MacAddr;
use rtnetlink::LinkUnspec;
use rtnetlink::packet_route::link::InfoKind;
use statemachine::network::{Change, Entry};

use crate::error::{Error, OperationContext, Result};
use crate::links::{Link, Links};
use crate::namespace::{Namespace, reset_sysctls};
use crate::physical::PHYSICAL_NAMESPACE_PREFIX;
use crate::reconcile::Overlay;
use crate::tap;

/// The name of the namespace in which taps wait.
const DETACHED_NAMESPACE: &str = "detached";

#[derive(Default)]
pub(crate) struct NicMoves {
    /// Whether each tap is known to be either connected to its network or detached.
    are_taps_reconciled: bool,
    /// The names of the taps that wait for their network.
    waiting_taps: BTreeSet<String>,
}

/// The NICs of the local guests by the names of their taps, each with the numbers of its networks. A NIC that is being
/// unplugged can share its MAC address with a new one.
type LocalNics = BTreeMap<String, (MacAddr, Vec<u32>)>;

impl NicMoves {
    pub(crate) fn record_changes(&mut self, changes: &[Change]) {
        let taps = |is_added: bool| {
            changes.iter().filter(move |it| it.is_added == is_added).filter_map(|change| match change.entry {
                Entry::SpoofFilter { mac, .. } | Entry::Port { mac, .. } => Some((mac, change.vni)),
                _ => None,
            })
        };
        let added: BTreeMap<MacAddr, u32> = taps(true).collect();
        self.are_taps_reconciled &=
            !taps(false).any(|(mac, old_vni)| added.get(&mac).is_some_and(|new_vni| *new_vni != old_vni));
    }
}

impl Overlay {
    /// Whether the tap of a local NIC may not have reached its network yet.
    pub fn is_moving(&self, mac: MacAddr) -> bool {
        !self.nic_moves.are_taps_reconciled || self.nic_moves.waiting_taps.contains(&tap::name(mac))
    }

    /// Takes the taps out of the networks that their NICs have left.
    pub(crate) fn detach_moved_taps(&mut self) {
        if self.nic_moves.are_taps_reconciled {
            return;
        }
        let nics = self.local_nics();
        self.nic_moves.are_taps_reconciled = true;
        for namespace_file in
            fs::read_dir(self.config.namespace_directory()).into_iter().flatten().flatten().map(|entry| entry.path())
        {
            if let Err(error) = self.detach_from(&namespace_file, &nics) {
                tracing::warn!("cannot move the taps out of {}; retrying: {error}", namespace_file.display());
                self.nic_moves.are_taps_reconciled = false;
            }
        }
    }

    /// Connects the waiting taps whose networks are ready.
    pub(crate) fn connect_moved_taps(&mut self) {
        if self.detached_namespace_path().exists()
            && let Err(error) = self.connect_waiting_taps()
        {
            tracing::warn!("cannot connect a NIC to its new network; retrying: {error}");
            self.nic_moves.are_taps_reconciled = false;
        }
    }

    fn detached_namespace_path(&self) -> PathBuf {
        self.config.namespace_directory().join(DETACHED_NAMESPACE)
    }

    fn local_nics(&self) -> LocalNics {
        let (state, mut nics) = (self.state(), LocalNics::new());
        for (id, vm, _) in state.permits_on(self.config.host) {
            for nic in vm.granted_spec.iter().flat_map(|spec| &spec.nics) {
                let (Some(number), mac) = (state.network_vni(&nic.network), nic.effective_mac(id)) else { continue };
                nics.entry(tap::name(mac)).or_insert((mac, Vec::new())).1.push(number);
            }
        }
        nics
    }

    fn detach_from(&self, namespace_file: &Path, nics: &LocalNics) -> Result {
        let number = namespace_file
            .extension()
            .and_then(|it| it.to_str()?.trim_start_matches(PHYSICAL_NAMESPACE_PREFIX).parse::<u32>().ok());
        let Some((number, namespace)) = number.zip(Namespace::open(namespace_file)) else { return Ok(()) };
        let mut links = namespace.run(Links::open)?;
        // A tap comes up last, so one that is down is the remainder of an interrupted move.
        let is_misplaced =
            |tap: &Link| nics.get(&tap.name).is_some_and(|(_, networks)| !networks.contains(&number) || !tap.is_up);
        for tap in taps(&mut links)?.into_iter().filter(is_misplaced) {
            let detached = Namespace::open_or_create(&self.detached_namespace_path())?;
            detached.run(reset_sysctls)?;
            links.change(LinkUnspec::new_with_ifindex(tap.index).setns_by_fd(detached.descriptor()))?;
        }
        Ok(())
    }

    fn connect_waiting_taps(&mut self) -> Result {
        let (namespace_file, nics) = (self.detached_namespace_path(), self.local_nics());
        let mut links = Namespace::open_or_create(&namespace_file)?.run(Links::open)?;
        let mut result = Ok(());
        self.nic_moves.waiting_taps.clear();
        for tap in taps(&mut links)? {
            // The tap of a guest without a permit ends with the namespace.
            let Some((mac, networks)) = nics.get(&tap.name) else { continue };
            let connect_result = self.try_connect_tap(&mut links, &tap, *mac, networks[0]);
            self.nic_moves.waiting_taps.extend((!matches!(connect_result, Ok(true))).then_some(tap.name));
            result = result.and(connect_result.map(drop));
        }
        result.and_then(|()| {
            if self.nic_moves.waiting_taps.is_empty() { Namespace::remove(&namespace_file) } else { Ok(()) }
        })
    }

    /// Returns false while the network does not have the NIC's filter.
    fn try_connect_tap(&mut self, detached: &mut Links, tap: &Link, mac: MacAddr, number: u32) -> Result<bool> {
        let mut move_to = |namespace: &Namespace| -> Result {
            // The kernel removes the qdisc, but keeps the alias that records its rate limit.
            detached.set_alias(tap.index, "")?;
            detached.change(LinkUnspec::new_with_ifindex(tap.index).setns_by_fd(namespace.descriptor()))?;
            namespace
                .run(|| tap::disable_default_qdisc(&tap.name).with_operation(format!("set the qdisc of {}", tap.name)))
        };
        if let Some(network) = self.networks.get_mut(&number) {
            if !network.is_intact() {
                return Ok(false);
            }
            move_to(&network.namespace)?;
            return network.connect_tap(&self.plan, mac).map(|()| true);
        }
        let Some(segment) = self.physical.networks.get_mut(&number).filter(|it| it.has_filters()) else {
            return Ok(false);
        };
        let network = self.plan.state().physical_networks.values().find(|network| network.vni == number);
        let network = network.ok_or_else(|| Error::NotReady("its network has been deleted".to_owned()))?;
        move_to(segment.parts().namespace)?;
        segment.connect_tap(&self.plan, network, mac).map(|()| true)
    }
}

fn taps(links: &mut Links) -> Result<Vec<Link>> {
    Ok(links.all()?.into_iter().filter(|link| link.kind == Some(InfoKind::Tun)).collect())
}
