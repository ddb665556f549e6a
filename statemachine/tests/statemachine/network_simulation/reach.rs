//! Where the packets of each guest can go. A host that lags still has its former routes, so only the hosts that have
//! applied the whole log are judged.

use std::collections::BTreeMap;

use statemachine::ids::VmId;
use statemachine::network::Entry;
use statemachine::state::State;

use super::{Host, Lease, Simulation};

impl Simulation {
    pub(super) fn check_reach(&mut self, state: &State) -> Result<(), String> {
        for (id, vm) in state.vms.iter() {
            let Some(host) = vm.permit.map(|permit| &self.hosts[&permit.host]) else { continue };
            if host.applied + 1 < self.history.len() {
                continue;
            }
            let judge = |why| format!("{} {why}", vm.name);
            self.leases_of(*id).try_for_each(|lease| check_addresses(host, *id, lease)).map_err(judge)?;
            let reached = self.reached_networks(host, *id).map_err(judge)?;
            self.check_holders(host, &reached).map_err(judge)?;

            let is_routed = reached.len() > self.leases_of(*id).count();
            let is_shared = |lease: &Lease| host.plan.shared_addresses(lease.vni).next().is_some();
            let has_twin = |lease: &Lease| self.leases.values().any(|it| it.ip == lease.ip && it.vni != lease.vni);
            let (is_shared, has_twin) = (self.leases_of(*id).any(is_shared), self.leases_of(*id).any(has_twin));
            self.count("routed guests", is_routed);
            self.count("guests beside a shared address", is_shared);
            self.count("guests whose address another project uses", has_twin);
        }
        Ok(())
    }

    fn leases_of(&self, vm: VmId) -> impl Iterator<Item = &Lease> {
        self.leases.iter().filter(move |((other, _), _)| *other == vm).map(|(_, lease)| lease)
    }

    /// The VNIs of the guest's own networks, and of those that its host connects them to.
    fn reached_networks(&self, host: &Host, vm: VmId) -> Result<Vec<u32>, String> {
        let (state, mut reached) = (host.plan.state(), Vec::new());
        for lease in self.leases_of(vm) {
            let (name, _) = state.networks.iter().find(|(_, it)| it.vni == lease.vni).unwrap();
            let own = &self.overlays[name];
            if own.owner.is_some_and(|owner| state.project_of_vm(vm) != Some(owner)) {
                return Err(format!("is on network {name} of another owner"));
            }
            reached.push(lease.vni);
            let connected = state.routed_peers(name);
            for (other, overlay) in self.overlays.iter().filter(|(other, _)| *other != name) {
                let vni = state.network_vni(other).unwrap();
                let is_connected = connected.iter().any(|(peer, _)| *peer == other);
                if is_connected && overlay.owner != own.owner {
                    return Err(format!("reaches network {other} of another owner"));
                }
                let is_wanted = own.router.is_some() && (overlay.router, overlay.owner) == (own.router, own.owner);
                if is_connected && !is_wanted {
                    return Err(format!("reaches network {other} without a router"));
                }
                if is_wanted {
                    reached.push(vni);
                    self.check_holders(host, &reached)?;
                    self.check_route(host, vni, is_connected).map_err(|why| format!("{why} for network {other}"))?;
                }
            }
        }
        Ok(reached)
    }

    /// A packet is routed on the host of its sender, which then delivers it like a frame of the other network.
    fn check_route(&self, host: &Host, vni: u32, is_connected: bool) -> Result<(), String> {
        let mut needed = vec![Entry::NetworkNeeded, Entry::Routing];
        for ((vm, _), &Lease { mac, ip, .. }) in self.leases.iter().filter(|(_, lease)| lease.vni == vni) {
            let runner = host.plan.state().vms.get(vm).unwrap().permit.unwrap().host;
            let is_local = std::ptr::eq(host, &self.hosts[&runner]);
            needed.push(Entry::Neighbor { ip, mac });
            needed.push(if is_local { Entry::LocalGuest { mac } } else { Entry::RemoteGuest { mac, host: runner } });
        }
        match needed.into_iter().find(|entry| !host.kernel.contains(&(vni, entry.clone()))) {
            None if is_connected => Ok(()),
            missing => Err(format!("runs on a host that lacks {:?}", missing.unwrap_or(Entry::Routing))),
        }
    }

    /// The gateway of a network holds an address too.
    fn check_holders(&self, host: &Host, reached: &[u32]) -> Result<(), String> {
        let gateways = host.plan.state().networks.values().map(|it| (it.vni, it.gateway()));
        let all = gateways.chain(self.leases.values().map(|lease| (lease.vni, lease.ip)));
        let mut holders = BTreeMap::new();
        for (vni, ip) in all.filter(|(vni, _)| reached.contains(vni)) {
            if holders.insert(ip, vni).is_some() {
                return Err(format!("is attached or routed to two holders of {ip}"));
            }
        }
        Ok(())
    }
}

fn check_addresses(host: &Host, vm: VmId, &Lease { vni, mac, ip }: &Lease) -> Result<(), String> {
    if host.plan.shared_addresses(vni).any(|range| range.contains(&ip)) {
        return Err(format!("leases the shared address {ip}"));
    }
    let state = host.plan.state();
    let nic =
        state.vms.get(&vm).unwrap().granted_spec.iter().flat_map(|it| &it.nics).find(|it| it.effective_mac(vm) == mac);
    let admitted = host.plan.additional_addresses(vni).filter(|(other, _)| *other == mac).map(|(_, range)| range);
    match admitted.eq(state.additional_addresses_of(vm, nic.unwrap()).iter().copied()) {
        true => Ok(()),
        false => Err("has a tap whose further addresses differ from those of its NIC".to_owned()),
    }
}
