//! The destinations that guests may not reach unless their network allows them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use common::warehouse;
use statemachine::State;
use statemachine::network::{DenyList, Infrastructure};

use crate::host::file_servers;
use crate::ipv6_gateway;
use crate::reconcile::Overlay;

/// The last known addresses of the servers that are configured by name. A file keeps them for the next process, which
/// must not open these addresses while DNS is down.
pub(crate) struct ServerAddresses {
    path: PathBuf,
    by_name: BTreeMap<String, BTreeSet<IpAddr>>,
}

impl ServerAddresses {
    pub(crate) fn load(run_dir: &Path) -> ServerAddresses {
        let path = run_dir.join("server-addresses.json");
        let by_name = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        ServerAddresses { path, by_name }
    }

    /// Returns whether the addresses have changed.
    fn set_if_changed(&mut self, name: String, addresses: BTreeSet<IpAddr>) -> bool {
        if self.by_name.insert(name, addresses.clone()) == Some(addresses) {
            return false;
        }
        let (temporary, bytes) =
            (self.path.with_extension("new"), serde_json::to_vec(&self.by_name).unwrap_or_default());
        let file = AtomicFile::new(&self.path, Fsync::Nothing).temporary(TemporaryName::Reused(&temporary));
        if let Err(error) = file.mode(0o666).write(&bytes) {
            tracing::warn!("cannot write {}: {error}", self.path.display());
        }
        true
    }
}

impl Overlay {
    /// What this host denies its guests.
    pub fn deny_list(&self) -> DenyList {
        let state = self.state();
        let mut list = DenyList::new(state, &infrastructure(state), &self.server_addresses.by_name);
        list.ipv4.extend(self.host.denied_ranges());
        if state.networks.values().any(|network| state.has_outbound_ipv6(network)) {
            list.ipv6.extend(ipv6_gateway::host_subnets());
        }
        list
    }

    /// The DNS names of the servers that the hosts use. The caller resolves them, because that can hang.
    pub fn server_names(&self) -> BTreeSet<String> {
        let is_needed = self.underlay.is_some() && !self.state().networks.is_empty();
        if is_needed { infrastructure(self.state()).all_names() } else { BTreeSet::new() }
    }

    /// The [`Overlay::server_names`] of storage servers and fence devices.
    pub fn dedicated_server_names(&self) -> BTreeSet<String> {
        infrastructure(self.state()).names
    }

    /// Records the addresses of one of the [`Overlay::server_names`], and updates the filters.
    pub fn set_server_addresses(&mut self, name: String, addresses: BTreeSet<impl Into<IpAddr>>) {
        if self.server_addresses.set_if_changed(name, addresses.into_iter().map(Into::into).collect()) {
            self.repair();
        }
    }
}

/// The site's infrastructure, and the servers that only this host knows: those of its mounts and of its warehouse.
fn infrastructure(state: &State) -> Infrastructure {
    let mut infrastructure = Infrastructure::from_state(state);
    let mounts = String::from_utf8_lossy(&fs::read("/proc/self/mounts").unwrap_or_default()).into_owned();
    file_servers(&mounts).into_iter().for_each(|server| infrastructure.add_server(server));
    if let Some(url) = warehouse::service_database().and_then(|database| warehouse::server_url(&database)) {
        infrastructure.add_service(&url);
    }
    infrastructure
}
