//! The operations of [`Overlay`] on the traffic of single guests: their connections, drop counters and captures.

use std::net::Ipv4Addr;
use std::sync::Arc;

use pnet_base::MacAddr;
use statemachine::VmId;
use statemachine::state::Nic;

use crate::capture::Capture;
use crate::error::{Error, Result};
use crate::flows::{self, UdpFlow};
use crate::namespace::Namespace;
use crate::nft;
use crate::policy::{self, DropCount, DropLogEntry, Policies, TrackedConnection};
use crate::reconcile::Overlay;

/// The parts that a network of either kind has on this host.
pub(crate) struct NetworkHandles<'a> {
    pub(crate) namespace: &'a Arc<Namespace>,
    pub(crate) monitor: &'a nft::Monitor,
    pub(crate) policies: &'a Policies,
    pub(crate) has_ipv6: bool,
}

impl Overlay {
    /// The NICs of a running guest whose networks are set up on this host.
    fn guest_nics(&self, vm: VmId) -> impl Iterator<Item = (&Nic, MacAddr, NetworkHandles<'_>)> {
        let state = self.state();
        let nics = state.vms.get(&vm).and_then(|vm| vm.granted_spec.as_ref()).into_iter().flat_map(|spec| &spec.nics);
        nics.filter_map(move |nic| Some((nic, nic.effective_mac(vm), self.parts(state.network_vni(&nic.network)?)?)))
    }

    /// A call that lists the UDP flows of a local guest. It starts a program, so it runs without the `Overlay`.
    pub fn export_flows(&self, vm: VmId) -> impl FnOnce() -> Result<Vec<UdpFlow>> + Send + use<> {
        let addresses = self.addresses_with_nat(vm);
        move || {
            let lists = addresses.iter().map(|(namespace, ip)| namespace.run(|| flows::list(*ip)));
            Ok(lists.collect::<Result<Vec<_>>>()?.concat())
        }
    }

    /// A call that makes the gateways of these flows known for a guest that migrates to this host.
    pub fn import_flows(&self, vm: VmId, udp_flows: Vec<UdpFlow>) -> impl FnOnce() -> Result + Send + use<> {
        let addresses = self.addresses_with_nat(vm);
        move || addresses.iter().try_for_each(|(namespace, ip)| namespace.run(|| flows::add(*ip, &udp_flows)))
    }

    fn addresses_with_nat(&self, vm: VmId) -> Vec<(Arc<Namespace>, Ipv4Addr)> {
        let addresses = self.state().current_addresses(vm).filter_map(|(_, address)| {
            self.state().networks.get(&address.network).filter(|network| network.nat)?;
            Some((self.namespace(&address.network)?, address.ip))
        });
        addresses.collect()
    }

    /// A call that lists the connections that the security groups of a guest track, also for a minute after it has
    /// migrated away. It starts programs, so it runs without the `Overlay`.
    pub fn export_connections(&self, vm: VmId) -> impl FnOnce() -> Result<Vec<TrackedConnection>> + Send + use<> {
        let tracked = self.guest_nics(vm).filter(|(_, mac, parts)| parts.policies.is_tracked(*mac));
        let nics: Vec<_> = tracked.map(|(_, mac, parts)| (mac, parts.namespace.clone(), parts.has_ipv6)).collect();
        move || {
            let lists =
                nics.iter().map(|(mac, namespace, ipv6)| namespace.run(|| policy::list_connections(*mac, *ipv6)));
            Ok(lists.collect::<Result<Vec<_>>>()?.concat())
        }
    }

    /// Adds the connections of a guest that migrates to this host. `is_final` is for the copy after the commit.
    pub fn import_connections(&mut self, vm: VmId, connections: &[TrackedConnection], is_final: bool) -> Result {
        // A copy that was overtaken would shorten the timeouts of the final one.
        if !is_final && self.state().active_migration(vm).is_none() {
            return Err(Error::NotReady("the VM does not migrate".to_owned()));
        }
        for (nic, mac, parts) in self.guest_nics(vm).filter(|(nic, ..)| !nic.security_groups.is_empty()) {
            if !parts.policies.is_filtered(mac) {
                return Err(Error::unavailable(&nic.network, "the security groups of the NIC are not loaded yet"));
            }
            let nic_connections: Vec<_> = connections.iter().filter(|connection| connection.mac == mac).collect();
            parts
                .monitor
                .ignoring_own_changes(|| parts.namespace.run(|| policy::add_connections(&nic_connections, is_final)))?;
        }
        Ok(())
    }

    /// A call that reads the drop counters of the filtered NICs on this host, by MAC address.
    pub fn count_drops(&self) -> impl FnOnce() -> Result<Vec<(MacAddr, DropCount)>> + Send + use<> {
        let networks = self.all_parts().map(|parts| (parts.namespace.clone(), parts.policies.filtered_macs()));
        let networks: Vec<_> = networks.filter(|(_, macs)| !macs.is_empty()).collect();
        move || {
            let lists = networks.iter().map(|(namespace, macs)| namespace.run(|| policy::count_drops(macs)));
            Ok(lists.collect::<Result<Vec<_>>>()?.concat())
        }
    }

    /// A call that reads the log of dropped packets of a local guest's filtered NICs.
    pub fn read_drop_log(&self, vm: VmId) -> impl FnOnce() -> Result<Vec<DropLogEntry>> + Send + use<> {
        let filtered = self.guest_nics(vm).filter(|(_, mac, parts)| parts.policies.is_filtered(*mac));
        let nics: Vec<_> =
            filtered.map(|(nic, mac, parts)| (nic.id.clone(), mac, parts.namespace.clone(), parts.has_ipv6)).collect();
        move || {
            let lists =
                nics.iter().map(|(id, mac, namespace, ipv6)| namespace.run(|| policy::read_drop_log(id, *mac, *ipv6)));
            Ok(lists.collect::<Result<Vec<_>>>()?.concat())
        }
    }

    /// Starts to capture up to `packets` frames of a NIC of a local guest.
    pub fn capture(&self, vm: VmId, nic: &str, snap_length: u32, packets: u64) -> Result<Capture> {
        let not_connected_error = || Error::NotReady("the NIC is not connected to a network on this host".to_owned());
        let (_, mac, parts) = self.guest_nics(vm).find(|(it, ..)| it.id == nic).ok_or_else(not_connected_error)?;
        Capture::open(parts.namespace, mac, snap_length, packets)
    }
}
