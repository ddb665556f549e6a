//! The addresses that NICs hold, and their DNS names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Network;
use crate::ids::VmId;
use crate::names;
use crate::state::{Nic, State};

/// An address of a VM. A NIC has two while its guest runs with another network or address than its definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NicAddress {
    pub nic: String,
    pub network: String,
    #[schema(value_type = String, example = "10.200.0.2")]
    pub ip: Ipv4Addr,
}

impl NicAddress {
    /// The address for `nic` among those of its VM, which are in the order of their assignment. Without a fixed
    /// address that is the oldest, which a running guest has.
    pub(crate) fn find<'a>(addresses: &'a [NicAddress], nic: &Nic) -> Option<&'a NicAddress> {
        addresses.iter().find(|it| it.nic == nic.id && it.network == nic.network && nic.ip.is_none_or(|ip| ip == it.ip))
    }
}

impl State {
    pub fn address_of(&self, vm: VmId, nic: &Nic) -> Option<&NicAddress> {
        NicAddress::find(self.vm_addresses.get(&vm)?, nic)
    }

    /// The NICs and addresses of the running or suspended guest, or else those that the VM will start with.
    pub fn current_addresses(&self, vm: VmId) -> impl Iterator<Item = (&Nic, &NicAddress)> {
        let spec =
            self.vms.get(&vm).map(|stored_vm| self.active_or_suspended_spec(&vm, stored_vm).unwrap_or(&stored_vm.spec));
        spec.into_iter().flat_map(|spec| &spec.nics).filter_map(move |nic| Some((nic, self.address_of(vm, nic)?)))
    }

    /// The assigned addresses of a network in ascending order, with their VMs.
    pub fn addresses_in(&self, network: &Network) -> impl Iterator<Item = (Ipv4Addr, VmId)> + use<'_> {
        let vni = network.vni;
        let entries = self.addresses.iter_from((vni, Ipv4Addr::UNSPECIFIED));
        entries.take_while(move |((entry_vni, _), _)| *entry_vni == vni).map(|((_, ip), vm)| (*ip, *vm))
    }
}

/// Clients trust these names in their search domain: for the proxy configuration, the IPv6 tunnel router, and loopback.
const RESERVED_LABELS: [&str; 3] = ["wpad", "isatap", "localhost"];

/// A further label does not make a name safe, as in `localhost.localdomain` and `app.localhost` (RFC 6761).
fn is_reserved_name(name: &str) -> bool {
    name.split('.').next().is_some_and(|first_label| RESERVED_LABELS.contains(&first_label))
        || name.ends_with(".localhost")
}

/// The DNS name, without the domain, for each of the VM names of one network that can have one.
///
/// Several VM names can map to one DNS name, such as `db-1`, `DB-1` and `db_1`. Only an exact match then gets it, so
/// that a VM cannot take over the name of another.
pub fn dns_names<'a>(vm_names: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, String> {
    let mut claims: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for vm in vm_names {
        if let Some(name) = names::guest_hostname(vm) {
            claims.entry(name.to_ascii_lowercase()).or_default().insert(vm);
        }
    }
    let owner = |(name, vms): (String, BTreeSet<&'a str>)| {
        let sole_vm = vms.first().filter(|_| vms.len() == 1);
        Some((*sole_vm.or_else(|| vms.get(name.as_str()))?, name))
    };
    claims.into_iter().filter(|(name, _)| !is_reserved_name(name)).filter_map(owner).collect()
}
