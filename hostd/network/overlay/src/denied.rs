//! The destinations that guests may not reach unless their network allows them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use ipnet::Ipv4Net;
use statemachine::State;
use statemachine::network::Infrastructure;

use crate::host::{HostNetwork, add_file_servers};

/// Contains the transit addresses, and the metadata services of clouds.
const LINK_LOCAL: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16);

/// The last known addresses of the servers that are configured by name. A file keeps them for the next process, which
/// must not open these addresses while DNS is down.
pub(crate) struct ServerAddresses {
    path: PathBuf,
    by_name: BTreeMap<String, BTreeSet<Ipv4Addr>>,
}

impl ServerAddresses {
    pub(crate) fn load(run_dir: &Path) -> ServerAddresses {
        let path = run_dir.join("server-addresses.json");
        let by_name = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        ServerAddresses { path, by_name }
    }

    pub(crate) fn set(&mut self, name: String, addresses: BTreeSet<Ipv4Addr>) {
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
        let resolved = names.iter().filter_map(|name| self.by_name.get(name)).flatten().copied();
        addresses.into_iter().chain(resolved).map(Ipv4Net::from).chain(host.denied()).chain([LINK_LOCAL]).collect()
    }
}

/// The site's infrastructure, and the servers of this host's mounts.
pub(crate) fn infrastructure(state: &State) -> Infrastructure {
    let mut infrastructure = Infrastructure::of(state);
    let mounts = fs::read("/proc/self/mounts").unwrap_or_default();
    add_file_servers(&String::from_utf8_lossy(&mounts), &mut infrastructure);
    infrastructure
}
