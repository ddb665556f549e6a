//! The limits on concurrent outgoing migrations. `decide` enforces them, and the leader uses them to propose only the
//! migrations that can start. The scheduler enforces the limit on incoming migrations.

use std::collections::BTreeMap;

use crate::ids::{ClusterId, HostId};
use crate::rejection::Rejection;
use crate::state::{Migration, State};

/// The migrations that hosts and clusters can still start.
pub struct MigrationSlots<'a> {
    state: &'a State,
    by_host: BTreeMap<HostId, usize>,
    by_cluster: BTreeMap<ClusterId, ClusterSlots>,
}

#[derive(Default)]
struct ClusterSlots {
    hosts: usize,
    used: usize,
}

impl<'a> MigrationSlots<'a> {
    pub fn from_state(state: &'a State) -> MigrationSlots<'a> {
        let mut slots = MigrationSlots { state, by_host: BTreeMap::new(), by_cluster: BTreeMap::new() };
        for host in state.hosts.values().filter(|host| !host.is_witness()) {
            slots.by_cluster.entry(host.cluster).or_default().hosts += 1;
        }
        for (_, migration) in state.active_migrations() {
            slots.occupy(migration.from);
        }
        slots
    }

    /// Takes a slot for a migration out of `from`.
    pub fn try_acquire(&mut self, from: HostId) -> Result<(), Rejection> {
        let Some(host) = self.state.hosts.get(&from) else { return Ok(()) };
        if self.by_host.get(&from).is_some_and(|used| *used >= Migration::MAX_OUTGOING_PER_HOST) {
            let place = format!("host {}", host.name);
            return Err(Rejection::MigrationLimit { place, limit: Migration::MAX_OUTGOING_PER_HOST });
        }
        let cluster = self.by_cluster.entry(host.cluster).or_default();
        let limit = cluster.hosts.max(Migration::MAX_IN_CLUSTER);
        if cluster.used >= limit {
            let name = self.state.clusters.get(&host.cluster).map_or("", |cluster| &cluster.name);
            return Err(Rejection::MigrationLimit { place: format!("cluster {name}"), limit });
        }
        self.occupy(from);
        Ok(())
    }

    fn occupy(&mut self, from: HostId) {
        *self.by_host.entry(from).or_default() += 1;
        if let Some(host) = self.state.hosts.get(&from) {
            self.by_cluster.entry(host.cluster).or_default().used += 1;
        }
    }
}
