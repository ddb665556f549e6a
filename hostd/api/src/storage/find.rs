//! Lookup of domains, disks, snapshots and templates by name or id.

use statemachine::rejection::EntityKind;
use statemachine::storage::{DiskId, DomainId, SnapshotId, TemplateId};
use statemachine::{Rejection, State, VmId, names};

pub fn not_found(noun: EntityKind, text: &str) -> Rejection {
    Rejection::NotFound { noun, name: crate::find::truncate_name(text) }
}

pub fn domain(state: &State, text: &str) -> Result<DomainId, Rejection> {
    let by_id = text.parse().ok().filter(|id| state.domains.contains(id));
    by_id.or_else(|| state.domain_by_name(&names::to_nfc(text))).ok_or_else(|| not_found(EntityKind::Domain, text))
}

pub fn disk(state: &State, text: &str) -> Result<DiskId, Rejection> {
    state.find_disk(text).ok_or_else(|| not_found(EntityKind::Disk, text))
}

pub fn snapshot(state: &State, vm: VmId, text: &str) -> Result<SnapshotId, Rejection> {
    let mut snapshots = state.snapshots_of(vm).into_iter();
    let matching_snapshot =
        snapshots.find(|(id, snapshot)| snapshot.name == names::to_nfc(text) || text.parse() == Ok(*id));
    matching_snapshot.map(|(id, _)| id).ok_or_else(|| not_found(EntityKind::Snapshot, text))
}

/// `NAME@VERSION`; a name alone is its newest version.
pub fn template(state: &State, text: &str) -> Result<TemplateId, Rejection> {
    let (name, version) = text.split_once('@').map_or((text, None), |(name, version)| (name, Some(version)));
    let mut versions = state.versions_of(&names::to_nfc(name)).into_iter();
    let by_name = versions.rfind(|(_, it)| version.is_none_or(|version| version.parse() == Ok(it.version)));
    let by_id = text.parse().ok().filter(|id| state.templates.contains(id));
    by_id.or(by_name.map(|(id, _)| id)).ok_or_else(|| not_found(EntityKind::Template, text))
}
