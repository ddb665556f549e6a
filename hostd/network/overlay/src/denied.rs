//! The destinations that guests may not reach unless their network allows them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use ipnet::{Ipv4Net, Ipv6Net};
use statemachine::State;
use statemachine::network::Infrastructure;

use crate::host::{HostNetwork, file_servers};
use crate::ipv6_gateway;
use crate::reconcile::Overlay;

/// Contains the transit addresses, and the metadata services of clouds.
const LINK_LOCAL: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16);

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

    pub(crate) fn set(&mut self, name: String, addresses: BTreeSet<IpAddr>) {
        if self.by_name.insert(name, addresses.clone()) == Some(addresses) {
            return;
        }
        let (temporary, bytes) =
            (self.path.with_extension("new"), serde_json::to_vec(&self.by_name).unwrap_or_default());
        let file = AtomicFile::new(&self.path, Fsync::Nothing).temporary(TemporaryName::Reused(&temporary));
        if let Err(error) = file.mode(0o666).write(&bytes) {
            tracing::warn!("cannot write {}: {error}", self.path.display());
        }
    }

    pub(crate) fn denied(&self, state: &State, host: &HostNetwork) -> BTreeSet<Ipv4Net> {
        let Infrastructure { addresses, names } = infrastructure(state);
        let resolved = self.resolved(&names).filter_map(|ip| if let IpAddr::V4(ip) = ip { Some(*ip) } else { None });
        addresses.into_iter().chain(resolved).map(Ipv4Net::from).chain(host.denied()).chain([LINK_LOCAL]).collect()
    }

    pub(crate) fn denied_ipv6(&self, state: &State) -> BTreeSet<Ipv6Net> {
        let (names, mounts) = (infrastructure(state).names, mounts());
        let resolved = self.resolved(&names).filter_map(|ip| Infrastructure::ipv6_subnet_of(&ip.to_string()));
        let mounted = file_servers(&mounts).into_iter().filter_map(Infrastructure::ipv6_subnet_of);
        resolved.chain(mounted).chain(Infrastructure::ipv6_subnets(state)).chain(ipv6_gateway::host_subnets()).collect()
    }

    fn resolved<'a>(&'a self, names: &'a BTreeSet<String>) -> impl Iterator<Item = &'a IpAddr> {
        names.iter().filter_map(|name| self.by_name.get(name)).flatten()
    }
}

impl Overlay {
    /// Like [`Overlay::set_server_addresses`], for both IP versions.
    pub fn set_resolved_addresses(&mut self, name: String, addresses: BTreeSet<IpAddr>) {
        self.servers.set(name, addresses);
    }
}

fn mounts() -> String {
    String::from_utf8_lossy(&fs::read("/proc/self/mounts").unwrap_or_default()).into_owned()
}

/// The site's infrastructure, and the servers of this host's mounts.
pub(crate) fn infrastructure(state: &State) -> Infrastructure {
    let mut infrastructure = Infrastructure::of(state);
    file_servers(&mounts()).into_iter().for_each(|server| infrastructure.add(server));
    infrastructure
}
