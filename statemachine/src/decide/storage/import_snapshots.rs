//! Snapshots during the import of a domain. Each ends up reading what it read when it was taken, or is removed.
//!
//! Snapshots stay in a site when their domain is removed. Meanwhile another site may delete one, and merge newer data
//! into its volume. An import arrives in several commands, so the reconciliation is kept in the state:
//!
//! 1. [`mark_unconfirmed`]: when a disk or volume arrives, the snapshots that name it get a placeholder instead.
//! 2. [`import`]: a snapshot that the domain also lists gets its volumes back.
//! 3. [`remove_unconfirmed`]: at the end, snapshots that still have a placeholder are removed.
//! 4. [`make_names_unique`]: a new snapshot may share its name with an unconfirmed one, which step 3 usually removes.
//!
//! Until step 3 the snapshot keeps its volumes on other domains from being merged.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::RuleResult;
use super::draft::{Draft, free_name, new_snapshot_name, state_error};
use crate::decide::validate;
use crate::event::{SnapshotDefined, SnapshotRemoved};
use crate::ids::VmId;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::state::State;
use crate::storage::{DiskId, DomainId, DomainPhase, DomainRecord, DomainStatus, Snapshot, SnapshotId, VolumeId};

const UNCONFIRMED: VolumeId = VolumeId(Uuid::nil());

fn is_imported(state: &State, domain: DomainId) -> bool {
    state.domains.get(&domain).is_some_and(|domain| domain.phase != DomainPhase::Uninitialized)
}

fn is_unconfirmed(snapshot: &Snapshot) -> bool {
    snapshot.volumes.values().any(|volume| *volume == UNCONFIRMED)
}

/// Runs before `items` are applied.
pub(super) fn mark_unconfirmed(draft: &mut Draft<'_>, domain: DomainId, items: &[DomainRecord]) {
    let (state, mut volumes, mut disks) = (draft.base.state, BTreeSet::new(), BTreeSet::new());
    for item in items {
        match item {
            DomainRecord::Volume(volume, _) => volumes.extend([*volume]),
            DomainRecord::Disk(disk, _) if state.disks.get(disk).is_none_or(|known| known.domain == domain) => {
                disks.extend([*disk])
            }
            _ => {}
        }
    }
    let arrives =
        |disk: &DiskId, volume: &VolumeId| *volume != UNCONFIRMED && (volumes.contains(volume) || disks.contains(disk));
    let named = state.snapshots.iter().filter(|(_, it)| it.volumes.iter().any(|(disk, volume)| arrives(disk, volume)));
    for ((vm, snapshot), known) in named {
        let mut definition = known.clone();
        for (_, volume) in definition.volumes.iter_mut().filter(|(disk, volume)| arrives(disk, volume)) {
            *volume = UNCONFIRMED;
        }
        draft.emit(SnapshotDefined { vm: *vm, snapshot: *snapshot, definition });
    }
}

/// `found` is the snapshot as `domain` lists it, with a validated definition.
pub(super) fn import(
    draft: &mut Draft<'_>,
    domain: DomainId,
    vm: VmId,
    snapshot: SnapshotId,
    found: Snapshot,
) -> RuleResult {
    let state = &draft.state;
    if found.volumes.iter().any(|(disk, volume)| state.volumes.get(volume).is_some_and(|it| it.disk != *disk)) {
        return Err(validate::invalid("snapshot", reasons::snapshot_volume_mismatch(&snapshot)));
    }
    let disks = found.volumes.keys().filter_map(|disk| state.disks.get(disk));
    let definition = match state.snapshots.get(&(vm, snapshot)) {
        // Each domain is authoritative for its own volumes.
        Some(known) => {
            let is_here = |volume: &VolumeId| state.volumes.get(volume).is_some_and(|volume| volume.domain == domain);
            let confirmed = found
                .volumes
                .iter()
                .filter(|(disk, volume)| is_here(volume) || known.volumes.get(*disk) == Some(&UNCONFIRMED));
            let mut definition = known.clone();
            definition.volumes.extend(confirmed);
            definition.memory = found.memory.filter(|volume| is_here(volume)).or(known.memory);
            definition
        }
        None => {
            // The site has one of its disks on another domain, and has not kept that part of the snapshot.
            let others: Vec<_> =
                disks.map(|disk| disk.domain).filter(|id| *id != domain && is_imported(state, *id)).collect();
            if !others.is_empty() {
                return others.into_iter().try_for_each(|other| check_log_is_current(draft, other, &found.name));
            }
            let known = state.snapshots_of(vm);
            let is_taken = |name: &str| known.iter().any(|(_, it)| it.name == name && !is_unconfirmed(it));
            let name = new_snapshot_name(&found.name, is_taken).unwrap_or_else(|_| free_name(&found.name, is_taken));
            Snapshot { name, ..found }
        }
    };
    draft.emit(SnapshotDefined { vm, snapshot, definition });
    Ok(())
}

/// After a restore or recovery of the log, a domain that is not active may have snapshots that the log lacks.
fn check_log_is_current(draft: &Draft<'_>, id: DomainId, snapshot: &str) -> RuleResult {
    let domain = draft.domain(id)?;
    if draft.state.domain_status(id, &domain) == DomainStatus::Active {
        return Ok(());
    }
    let why = reasons::snapshot_domain_inactive(&format!("{snapshot:?}"), &domain.name);
    Err(state_error(EntityKind::Domain, &domain.name, why))
}

/// Also removes snapshots that name a top, whose content changes with each write.
pub(super) fn remove_unconfirmed(draft: &mut Draft<'_>, domain: DomainId) {
    let state = draft.base.state;
    let is_invalid = |(disk, volume): (&DiskId, &VolumeId)| {
        let disk = state.disks.get(disk).filter(|disk| disk.domain == domain || is_imported(state, disk.domain));
        disk.is_some_and(|disk| *volume == UNCONFIRMED || disk.top == Some(*volume))
    };
    for ((vm, snapshot), known) in state.snapshots.iter().filter(|(_, it)| it.volumes.iter().any(is_invalid)) {
        draft.emit(SnapshotRemoved { vm: *vm, snapshot: *snapshot, name: known.name.clone() });
    }
}

/// Of two snapshots with one name, the confirmed one keeps it, or else the older one.
pub(super) fn make_names_unique(draft: &mut Draft<'_>) {
    let state = draft.state.clone();
    let vms: BTreeSet<_> = state.snapshots.iter().map(|((vm, _), _)| *vm).collect();
    for vm in vms {
        let mut snapshots = state.snapshots_of(vm);
        snapshots.sort_by_key(|(_, it)| is_unconfirmed(it));
        let mut taken: BTreeSet<_> = snapshots.iter().map(|(_, it)| it.name.clone()).collect();
        let mut seen = BTreeSet::new();
        for (snapshot, known) in snapshots.into_iter().filter(|(_, it)| !seen.insert(&it.name)) {
            let name = free_name(&known.name, |name| taken.contains(name));
            taken.insert(name.clone());
            draft.emit(SnapshotDefined { vm, snapshot, definition: Snapshot { name, ..known.clone() } });
        }
    }
}
