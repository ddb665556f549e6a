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
use super::draft::{Draft, state_error, unique_name, validate_snapshot_name};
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
            DomainRecord::Disk(disk, _) if state.disks.get(disk).is_none_or(|stored| stored.domain == domain) => {
                disks.extend([*disk])
            }
            _ => {}
        }
    }
    let is_being_imported =
        |disk: &DiskId, volume: &VolumeId| *volume != UNCONFIRMED && (volumes.contains(volume) || disks.contains(disk));
    let affected_snapshots = state
        .snapshots
        .iter()
        .filter(|(_, it)| it.volumes.iter().any(|(disk, volume)| is_being_imported(disk, volume)));
    for ((vm, snapshot), stored) in affected_snapshots {
        let mut definition = stored.clone();
        for (_, volume) in definition.volumes.iter_mut().filter(|(disk, volume)| is_being_imported(disk, volume)) {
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
    imported: Snapshot,
) -> RuleResult {
    let state = &draft.state;
    if imported.volumes.iter().any(|(disk, volume)| state.volumes.get(volume).is_some_and(|it| it.disk != *disk)) {
        return Err(validate::invalid("snapshot", reasons::snapshot_volume_mismatch(&snapshot)));
    }
    let disks = imported.volumes.keys().filter_map(|disk| state.disks.get(disk));
    let definition = match state.snapshots.get(&(vm, snapshot)) {
        // Each domain is authoritative for its own volumes.
        Some(stored) => {
            let is_on_domain =
                |volume: &VolumeId| state.volumes.get(volume).is_some_and(|volume| volume.domain == domain);
            let confirmed = imported
                .volumes
                .iter()
                .filter(|(disk, volume)| is_on_domain(volume) || stored.volumes.get(*disk) == Some(&UNCONFIRMED));
            let mut definition = stored.clone();
            definition.volumes.extend(confirmed);
            definition.memory = imported.memory.filter(|volume| is_on_domain(volume)).or(stored.memory);
            definition
        }
        None => {
            // The site has one of its disks on another domain, and has not kept that part of the snapshot.
            let other_domains: Vec<_> =
                disks.map(|disk| disk.domain).filter(|id| *id != domain && is_imported(state, *id)).collect();
            if !other_domains.is_empty() {
                return other_domains
                    .into_iter()
                    .try_for_each(|other| check_log_is_current(draft, other, &imported.name));
            }
            let stored = state.snapshots_of(vm);
            let is_taken = |name: &str| stored.iter().any(|(_, it)| it.name == name && !is_unconfirmed(it));
            let name = validate_snapshot_name(&imported.name, is_taken)
                .unwrap_or_else(|_| unique_name(&imported.name, is_taken));
            Snapshot { name, ..imported }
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
    for ((vm, snapshot), stored_snapshot) in state.snapshots.iter().filter(|(_, it)| it.volumes.iter().any(is_invalid))
    {
        draft.emit(SnapshotRemoved { vm: *vm, snapshot: *snapshot, name: stored_snapshot.name.clone() });
    }
}

/// Of two snapshots with one name, the confirmed one keeps it, or else the older one.
pub(super) fn make_names_unique(draft: &mut Draft<'_>) {
    let state = draft.state.clone();
    let vms: BTreeSet<_> = state.snapshots.iter().map(|((vm, _), _)| *vm).collect();
    for vm in vms {
        let mut snapshots = state.snapshots_of(vm);
        snapshots.sort_by_key(|(_, it)| is_unconfirmed(it));
        let mut taken_names: BTreeSet<_> = snapshots.iter().map(|(_, it)| it.name.clone()).collect();
        let mut seen = BTreeSet::new();
        for (snapshot, stored_snapshot) in snapshots.into_iter().filter(|(_, it)| !seen.insert(&it.name)) {
            let name = unique_name(&stored_snapshot.name, |name| taken_names.contains(name));
            taken_names.insert(name.clone());
            draft.emit(SnapshotDefined { vm, snapshot, definition: Snapshot { name, ..stored_snapshot.clone() } });
        }
    }
}
