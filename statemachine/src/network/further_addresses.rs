//! The source addresses that a NIC may use besides its assigned one (ADR 80).

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::PhysicalNetwork;
use crate::ids::VmId;
use crate::reasons;
use crate::state::{Nic, NicModel, State};

/// Several NICs can have the same address, and their guests decide which of them uses it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "FurtherAddresses")]
pub struct AdditionalAddresses {
    /// The addresses end when the NIC leaves this network.
    pub network: String,
    /// Sorted. On an overlay, a range within the subnet is withheld from assignment, and any other range covers only
    /// addresses outside the subnet. Ranges of the same kind are disjoint.
    pub ranges: Vec<Ipv4Net>,
}

impl AdditionalAddresses {
    pub(crate) const MAX_RANGES: usize = 32;
    pub(crate) const MAX_NICS: usize = 4096;
}

impl State {
    pub fn additional_addresses_of(&self, vm: VmId, nic: &Nic) -> &[Ipv4Net] {
        let entry = self.further_addresses.get(&(vm, nic.id.clone()));
        entry.filter(|it| it.network == nic.network).map_or(&[], |it| &it.ranges)
    }

    /// By NIC id.
    pub(crate) fn additional_addresses_by_nic(
        &self,
        vm: VmId,
    ) -> impl Iterator<Item = (&String, &AdditionalAddresses)> {
        let entries = self.further_addresses.iter_from((vm, String::new()));
        entries.map_while(move |((entry_vm, nic), addresses)| (*entry_vm == vm).then_some((nic, addresses)))
    }

    /// All further addresses on a network, each with its VM.
    pub(crate) fn additional_addresses_on<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (Ipv4Net, VmId)> + 'a {
        let on_network = self.further_addresses.iter().filter(move |(_, it)| it.network == name);
        on_network.flat_map(|((vm, _), it)| it.ranges.iter().map(|range| (*range, *vm)))
    }

    /// Whether `ip` is among the further addresses of the NIC.
    pub(crate) fn is_additional_address(&self, vm: VmId, nic: &Nic, ip: Ipv4Addr) -> bool {
        let subnet = self.networks.get(&nic.network).map(|it| it.subnet).filter(|subnet| subnet.contains(&ip));
        let covers = |range: &Ipv4Net| range.contains(&ip) && subnet.is_none_or(|subnet| subnet.contains(range));
        self.additional_addresses_of(vm, nic).iter().any(covers)
    }

    /// What keeps some traffic of a NIC from passing, although its guest can start.
    pub fn nic_warning(&self, vm: VmId, nic: &Nic) -> Option<String> {
        if self.profile_options_of(nic).address_filter && self.additional_addresses_of(vm, nic).is_empty() {
            return Some(reasons::filtered_nic_without_address(&nic.id));
        }
        let mtu = self.network_mtu(&nic.network)?;
        (nic.model == NicModel::E1000e && mtu < PhysicalNetwork::DEFAULT_MTU)
            .then(|| reasons::e1000e_without_mtu(&nic.id, &mtu))
    }
}
