//! The legacy snapshot format below feature level 4 (ADR 0017): the whole state as one value, encoded by
//! [`crate::codec`] in the oldest layout that can represent it (ADR 0015). The first value is the layout number. The
//! first layout has two numbers, because its first value was an optional site.
//!
//! The format stays readable forever and is never extended: maps that were added later are empty at the levels that
//! write it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Cluster, DataCenter, DiskFault, GuestFacts, Host, HostProcessor, IdempotencyCacheKey, IdempotencyRecord, Migration,
    MigrationPolicy, OpenVolumes, Pause, PendingHotplugs, Site, State, Suspension, Token, Vm,
};
use crate::digest::DigestMap;
use crate::ids::{ClusterId, DataCenterId, HostId, Seq, TokenId, VmId};

/// A variant's number and fields never change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum LegacyStateSnapshot {
    WithoutSite(Box<Entries>),
    WithSite(Box<(Site, Entries)>),
    /// Includes the maps that were added at level 3.
    Level3(Box<(Option<Site>, Entries, Level3Entries)>),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Level3Entries {
    facts: Vec<(VmId, Arc<GuestFacts>)>,
    migrations: Vec<(VmId, Migration)>,
    pauses: Vec<(VmId, Pause)>,
    disk_faults: Vec<(VmId, DiskFault)>,
    plugs: Vec<(VmId, PendingHotplugs)>,
    memory_targets: Vec<(VmId, u64)>,
    processors: Vec<(HostId, HostProcessor)>,
    migration_policies: Vec<(ClusterId, MigrationPolicy)>,
    suspensions: Vec<(VmId, Suspension)>,
}

impl Level3Entries {
    fn is_empty(&self) -> bool {
        let Level3Entries { facts, migrations, pauses, disk_faults, plugs, memory_targets, .. } = self;
        let Level3Entries { processors, migration_policies, suspensions, .. } = self;
        let has_no_guest_entries =
            facts.is_empty() && migrations.is_empty() && pauses.is_empty() && disk_faults.is_empty();
        has_no_guest_entries
            && suspensions.is_empty()
            && plugs.is_empty()
            && memory_targets.is_empty()
            && processors.is_empty()
            && migration_policies.is_empty()
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Entries {
    data_centers: Vec<(DataCenterId, DataCenter)>,
    clusters: Vec<(ClusterId, Cluster)>,
    hosts: Vec<(HostId, Host)>,
    removed_hosts: Vec<(HostId, Seq)>,
    tokens: Vec<(TokenId, Token)>,
    vms: Vec<(VmId, Vm)>,
    vm_names: Vec<(String, VmId)>,
    remembered: Vec<(IdempotencyCacheKey, IdempotencyRecord)>,
}

impl From<&State> for LegacyStateSnapshot {
    fn from(state: &State) -> Self {
        let entries = Entries {
            data_centers: state.data_centers.to_entries(),
            clusters: state.clusters.to_entries(),
            hosts: state.hosts.to_entries(),
            removed_hosts: state.removed_hosts.to_entries(),
            tokens: state.tokens.to_entries(),
            vms: state.vms.to_entries(),
            vm_names: state.vm_names.to_entries(),
            remembered: state.idempotency_cache.to_entries(),
        };
        let extension = Level3Entries {
            facts: state.guests.to_entries(),
            migrations: state.migrations.to_entries(),
            pauses: state.pauses.to_entries(),
            disk_faults: state.disk_faults.to_entries(),
            plugs: state.hotplugs.to_entries(),
            memory_targets: state.memory_targets.to_entries(),
            processors: state.processors.to_entries(),
            migration_policies: state.migration_policies.to_entries(),
            suspensions: state.suspensions.to_entries(),
        };
        match (state.site.clone(), extension.is_empty()) {
            (None, true) => LegacyStateSnapshot::WithoutSite(Box::new(entries)),
            (Some(site), true) => LegacyStateSnapshot::WithSite(Box::new((site, entries))),
            (site, false) => LegacyStateSnapshot::Level3(Box::new((site, entries, extension))),
        }
    }
}

impl From<LegacyStateSnapshot> for State {
    fn from(image: LegacyStateSnapshot) -> Self {
        let (site, entries, extension) = match image {
            LegacyStateSnapshot::WithoutSite(entries) => (None, *entries, Level3Entries::default()),
            LegacyStateSnapshot::WithSite(site_and_entries) => {
                (Some(site_and_entries.0), site_and_entries.1, Level3Entries::default())
            }
            LegacyStateSnapshot::Level3(parts) => *parts,
        };
        let vms = DigestMap::from_entries("vm", entries.vms);
        State {
            site,
            open_volumes: OpenVolumes::from_vms(vms.iter()),
            permit_index: super::PermitIndex::from_vms(vms.iter()),
            data_centers: DigestMap::from_entries("data_center", entries.data_centers),
            clusters: DigestMap::from_entries("cluster", entries.clusters),
            hosts: DigestMap::from_entries("host", entries.hosts),
            removed_hosts: DigestMap::from_entries("removed_host", entries.removed_hosts),
            tokens: DigestMap::from_entries("token", entries.tokens),
            vms,
            vm_names: DigestMap::from_entries("vm_name", entries.vm_names),
            guests: DigestMap::from_entries("guest", extension.facts),
            migrations: DigestMap::from_entries("migration", extension.migrations),
            pauses: DigestMap::from_entries("pause", extension.pauses),
            disk_faults: DigestMap::from_entries("disk_fault", extension.disk_faults),
            hotplugs: DigestMap::from_entries("plugs", extension.plugs),
            memory_targets: DigestMap::from_entries("memory_target", extension.memory_targets),
            processors: DigestMap::from_entries("processor", extension.processors),
            migration_policies: DigestMap::from_entries("migration_policy", extension.migration_policies),
            suspensions: DigestMap::from_entries("suspension", extension.suspensions),
            idempotency_order: entries.remembered.iter().map(|(key, remembered)| (remembered.seq, *key)).collect(),
            idempotency_cache: DigestMap::from_entries("remembered", entries.remembered),
            // Maps that were added later.
            ..State::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::ids::{BootId, Epoch, MigrationId, SiteId};
    use crate::state::{Fingerprint, MigrationPhase, MigrationProgress, SuspensionPhase};

    /// The image format before it had layout numbers.
    #[derive(Serialize)]
    struct Former {
        site: Option<Site>,
        entries: Entries,
    }

    fn state(site: bool) -> State {
        let site = site.then(|| Site {
            id: SiteId::default(),
            name: "site".to_owned(),
            ca: Fingerprint([3; 32]),
            feature_level: 2,
            trimmed_upto: Seq(4),
            voters: 3,
            generation: 0,
            recovered_at: Seq::ZERO,
        });
        let mut state = State { site, ..State::default() };
        state.data_centers.insert(DataCenterId(1), DataCenter { name: "dc".to_owned(), spm: None });
        state
    }

    #[test]
    fn a_state_with_nothing_new_has_the_bytes_that_it_always_had() {
        for site in [false, true] {
            let state = state(site);
            let image = LegacyStateSnapshot::from(&state);
            let entries = match image.clone() {
                LegacyStateSnapshot::WithoutSite(entries) => *entries,
                LegacyStateSnapshot::WithSite(both) => both.1,
                LegacyStateSnapshot::Level3(_) => panic!("the state has no level 3 entries"),
            };
            assert_eq!(codec::encode(&image), codec::encode(&Former { site: state.site, entries }));
        }
    }

    #[test]
    fn the_state_of_running_guests_survives_a_round_trip() {
        let reported = |state: &mut State| {
            let facts = GuestFacts { hostname: Some("web1".to_owned()), ..GuestFacts::default() };
            state.guests.insert(VmId::default(), Arc::new(facts));
        };
        let migrating = |state: &mut State| {
            let migration = Migration {
                id: MigrationId(9),
                epoch: Epoch(7),
                from: HostId(1),
                to: HostId(2),
                to_boot: BootId::default(),
                phase: MigrationPhase::Committed { epoch: Epoch(11) },
                progress: Some(MigrationProgress { round: 3, ..MigrationProgress::default() }),
            };
            state.migrations.insert(VmId::default(), migration);
        };
        let paused = |state: &mut State| state.pauses.insert(VmId::default(), Pause { is_requested: true, at: Seq(8) });
        let waits = |state: &mut State| {
            let fault = DiskFault { disk: "root".to_owned(), message: "no space".to_owned(), no_space: true };
            state.disk_faults.insert(VmId::default(), fault);
        };
        let suspending = |state: &mut State| {
            let phase = SuspensionPhase::Saving { epoch: Epoch(7) };
            state.suspensions.insert(VmId::default(), Suspension { id: MigrationId(9), host: HostId(1), phase });
        };
        let known: [&dyn Fn(&mut State); 5] = [&reported, &migrating, &paused, &waits, &suspending];
        for (site, known) in [false, true].into_iter().flat_map(|site| known.map(|known| (site, known))) {
            let mut state = state(site);
            known(&mut state);
            let image: LegacyStateSnapshot = codec::decode(&codec::encode(&LegacyStateSnapshot::from(&state))).unwrap();
            let restored = State::from(image);
            assert_eq!(restored, state);
            assert_eq!(restored.recompute_digest(), state.digest());
        }
    }
}
