//! Changes the settings of a disk ([`crate::settings`]), passes them on to its copies, and enforces delete protection.

use super::RuleResult;
use super::draft::{Draft, state_error};
use crate::decide::Context;
use crate::event::{DiskSettingsChanged, DomainRemoved, Event};
use crate::ids::DiskId;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::settings::{Derivation, DiskSetting, DiskSettings, EditableBy};
use crate::state::State;
use crate::storage::DomainPhase;

const LISTED_DISKS_MAX: usize = 10;

pub(super) fn change(draft: &mut Draft<'_>, disk: DiskId, settings: &[DiskSetting]) -> RuleResult {
    // The drill could not delete a protected disk.
    if draft.state.is_drill_disk(disk) {
        return Err(state_error(EntityKind::Disk, &draft.disk(disk)?.name, reasons::DISK_OF_DRILL_HAS_NO_SETTINGS));
    }
    super::disk::check_not_detached(draft, disk)?;
    let after = draft.state.settings_of_disk(disk).with(settings);
    replace(draft, disk, &after)
}

pub(in crate::decide) fn are_manager_editable(_: &State, settings: &[DiskSetting]) -> bool {
    settings.iter().all(|setting| setting.changed_by() == EditableBy::Manager)
}

pub(super) fn inherit(
    draft: &mut Draft<'_>,
    disk: DiskId,
    original: &DiskSettings,
    derivation: Derivation,
) -> RuleResult {
    let mut inherited = original.to_stored();
    inherited.retain(|setting| setting.is_kept_by(derivation));
    replace(draft, disk, &DiskSettings::default().with(&inherited))
}

/// For a disk that gets another ID.
pub(super) fn transfer(draft: &mut Draft<'_>, old: DiskId, new: DiskId) {
    let settings = draft.state.settings_of_disk(old);
    emit_changes(draft, new, &settings);
    emit_changes(draft, old, &DiskSettings::default());
}

pub(super) fn replace(draft: &mut Draft<'_>, disk: DiskId, after: &DiskSettings) -> RuleResult {
    draft.disk(disk)?;
    after.to_stored().iter().try_for_each(DiskSetting::check)?;
    emit_changes(draft, disk, after);
    Ok(())
}

fn emit_changes(draft: &mut Draft<'_>, disk: DiskId, after: &DiskSettings) {
    let settings = after.changes_from(&draft.state.settings_of_disk(disk));
    if let Some(name) = draft.state.disks.get(&disk).filter(|_| !settings.is_empty()).map(|it| it.name.clone()) {
        draft.emit(DiskSettingsChanged { disk, name, settings });
    }
}

/// Runs for every command, so that no new way to delete a disk can omit it.
pub(in crate::decide) fn check_delete_protection(context: &Context<'_>, events: &[Event]) -> RuleResult {
    let state = context.state;
    for event in events {
        if let Event::DomainRemoved(removed) = event {
            check_domain_removal(state, removed, events)?;
        }
        let Event::DiskRemoved(removed) = event else { continue };
        if !state.settings_of_disk(removed.disk).delete_protected {
            continue;
        }
        // The incomplete product of a failed job has no data to protect, and a disk with a new ID still exists.
        let is_exempt = events.iter().any(|other| match other {
            Event::JobEnded(e) => state.jobs.get(&e.job).is_some_and(|job| job.locks.contains(&removed.disk)),
            Event::DiskSettingsChanged(e) => e.disk == removed.disk,
            _ => false,
        });
        if !is_exempt {
            return Err(state_error(EntityKind::Disk, &removed.name, reasons::disk_delete_protected(&removed.name)));
        }
    }
    Ok(())
}

/// A domain takes its disks out of the state without an event for each. One that is not in use, because it is detached
/// or was never imported completely, has the protection in its metadata, and accepts no change of it.
fn check_domain_removal(state: &State, removed: &DomainRemoved, events: &[Event]) -> RuleResult {
    let phase = state.domains.get(&removed.domain).map(|domain| domain.phase);
    if !matches!(phase, Some(DomainPhase::Active | DomainPhase::Maintenance)) {
        return Ok(());
    }
    let has_own_event = |id: DiskId| events.iter().any(|event| matches!(event, Event::DiskRemoved(e) if e.disk == id));
    let mut names = Vec::new();
    for (id, disk) in state.disks.iter() {
        if disk.domain == removed.domain && state.settings_of_disk(*id).delete_protected && !has_own_event(*id) {
            names.push(disk.name.as_str());
        }
    }
    names.sort_unstable();
    let Some(&first) = names.first() else { return Ok(()) };
    if names.len() > LISTED_DISKS_MAX {
        names.truncate(LISTED_DISKS_MAX);
        names.push("...");
    }
    let why = reasons::domain_has_protected_disks(&names.join(", "), &first);
    Err(state_error(EntityKind::Domain, &removed.name, why))
}
