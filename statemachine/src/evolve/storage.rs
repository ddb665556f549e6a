//! Domains, disks and jobs, where an event changes more than one entry.

use super::BatchPosition;
use crate::backup::BackupObject;
use crate::event;
use crate::ids::{DomainId, Seq};
use crate::state::{
    AnnotatedObject, EntryOwner, SavedGuestFile, Scope, State, Suspension, SuspensionPhase, TemplateKey,
};
use crate::storage::reservation::Registration;
use crate::storage::{DomainFacts, EndedJob, Job, Progress};

pub(super) fn domain_defined(state: &mut State, e: &event::DomainDefined) {
    if !e.definition.is_attached() {
        state.domain_errors.retain(|(_, domain), _| *domain != e.domain);
    }
    state.domains.insert(e.domain, e.definition.clone());
    super::inventory::assign_all_disks_to_clusters(state);
}

pub(super) fn domain_removed(state: &mut State, e: &event::DomainRemoved) {
    state.domains.remove(&e.domain);
    state.remove_owned_by(EntryOwner::Domain(&e.domain));
    state.roles.retain(|(_, scope), _| *scope != Scope::Domain(e.domain));
    state.backup_volumes.retain(|id, _| state.volumes.contains(id));
    // A partly moved disk is kept, so that its volumes on other domains are not considered unused.
    let disks_with_volumes: std::collections::BTreeSet<_> = state.volumes.values().map(|volume| volume.disk).collect();
    state.disks.retain(|id, disk| state.domains.contains(&disk.domain) || disks_with_volumes.contains(id));
    state.disk_names.retain(|_, disk| state.disks.contains(disk));
    state.disk_clusters.retain(|disk, _| state.disks.contains(disk));
    state.recreated_disks.retain(|disk, _| state.disks.contains(disk));
    state.disk_overwrites.retain(|disk, _| state.disks.contains(disk));
    state.image_versions.retain(|disk, _| state.disks.contains(disk));
    state.disk_settings.retain(|disk, _| state.disks.contains(disk));
    state.encrypted_disks.retain(|disk, _| state.disks.contains(disk));
    state.annotations.retain(|object, _| !matches!(object, AnnotatedObject::Disk(id) if !state.disks.contains(id)));
    state.object_protections.retain(|(object, _), it| {
        it.last.is_some() || !matches!(object, BackupObject::Disk(id) if !state.disks.contains(id))
    });
    super::backup::clear_lost_recovery_points(state);
}

/// Roles end with the last version, so that a later template of the same name inherits none.
pub(super) fn template_removed(state: &mut State, e: &event::TemplateRemoved) {
    let Some(removed) = state.templates.remove(&e.template) else { return };
    state.remove_owned_by(EntryOwner::TemplateVersion(&e.template));
    state.remove_object_protections(BackupObject::Template(e.template));
    if state.versions_of(&removed.name).is_empty() {
        let template_scope = Scope::Template(TemplateKey::from_name(&removed.name));
        state.roles.retain(|(_, scope), _| *scope != template_scope);
    }
}

pub(super) fn domain_observed(state: &mut State, e: &event::DomainObserved) {
    match &e.trouble {
        Some(why) => state.domain_errors.insert((e.host, e.domain), why.clone()),
        None => drop(state.domain_errors.remove(&(e.host, e.domain))),
    }
}

pub(super) fn reservations_changed(state: &mut State, e: &event::DomainReservationsChanged, at: BatchPosition) {
    state.registrations.retain(|(domain, _), it| *domain != e.domain || matches!(it, Registration::Granted(_)));
    match e.is_enabled {
        true => state.domain_reservations.insert(e.domain, at.seq),
        false => drop(state.domain_reservations.remove(&e.domain)),
    }
}

pub(super) fn update_facts(state: &mut State, domain: DomainId, change: impl FnOnce(&mut DomainFacts)) {
    let mut facts = state.facts_of_domain(domain);
    change(&mut facts);
    state.domain_facts.insert(domain, facts);
}

pub(super) fn disk_defined(state: &mut State, e: &event::DiskDefined) {
    if let Some(before) = state.disks.get(&e.disk) {
        state.disk_names.remove(&before.name);
        // Renaming a version is how a user keeps it.
        if before.name != e.definition.name {
            state.image_versions.remove(&e.disk);
        }
    }
    state.disk_names.insert(e.definition.name.clone(), e.disk);
    let has_changed = state.disks.get(&e.disk) != Some(&e.definition);
    state.disks.insert(e.disk, e.definition.clone());
    if has_changed {
        state.mark_disk_changed(e.disk);
    }
}

pub(super) fn disk_overwrite_began(state: &mut State, e: &event::DiskOverwriteBegan, at: BatchPosition) {
    state.disk_overwrites.insert(e.disk, at.seq);
    state.mark_disk_changed(e.disk);
}

pub(super) fn disk_settings_changed(state: &mut State, e: &event::DiskSettingsChanged) {
    let stored = state.settings_of_disk(e.disk).with(&e.settings).to_stored();
    if stored.is_empty() {
        state.disk_settings.remove(&e.disk);
    } else {
        state.disk_settings.insert(e.disk, stored);
    }
}

pub(super) fn disk_removed(state: &mut State, e: &event::DiskRemoved) {
    if let Some(disk) = state.disks.remove(&e.disk) {
        state.disk_names.remove(&disk.name);
        state.remove_owned_by(EntryOwner::Disk(&e.disk));
        state.annotations.remove(&AnnotatedObject::Disk(e.disk));
        // A lost disk whose restore has failed is still lost.
        if disk.top.is_some() {
            state.remove_object_protections(BackupObject::Disk(e.disk));
        }
    }
}

/// After a memory restore, the guest is suspended on the host that loaded the memory.
pub(super) fn snapshot_restored(state: &mut State, e: &event::SnapshotRestored) {
    let (Some(snapshot), Some(id)) = (state.snapshots.get(&(e.vm, e.snapshot)), e.suspension) else { return };
    let bytes = snapshot.memory.and_then(|volume| state.volumes.get(&volume)).map_or(0, |volume| volume.bytes);
    let phase = SuspensionPhase::Suspended(SavedGuestFile { bytes, spec: snapshot.spec.clone() });
    state.suspensions.insert(e.vm, Suspension { id, host: e.host, phase });
}

pub(super) fn attempt_began(state: &mut State, e: &event::AttemptBegan, at: BatchPosition) {
    state.jobs.update(&e.attempt.job, |job| job.attempt = Some(at.seq));
    state.attempts.insert(at.seq, e.attempt.clone());
}

pub(super) fn attempt_fenced(state: &mut State, e: &event::AttemptFenced) {
    release_job(state, e.token, None);
    state.attempts.update(&e.token, |attempt| attempt.fenced = true);
}

pub(super) fn attempt_ended(state: &mut State, e: &event::AttemptEnded) {
    release_job(state, e.token, e.failure.clone());
    state.attempts.remove(&e.token);
}

fn release_job(state: &mut State, attempt_id: Seq, error: Option<String>) {
    if let Some(job) = state.current_attempt(attempt_id).map(|(attempt, _)| attempt.job) {
        state.jobs.update(&job, |job| (job.attempt, job.last_error) = (None, error));
    }
}

pub(super) fn job_advanced(state: &mut State, e: &event::JobAdvanced) {
    state.jobs.update(&e.job, |job| (job.steps, job.progress) = (e.steps.clone(), Progress::default()));
}

pub(super) fn job_ended(state: &mut State, e: &event::JobEnded, at: BatchPosition) {
    let Some(Job { kind, subject, vm, created_ms, .. }) = state.jobs.remove(&e.job) else { return };
    let oldest = state.ended_jobs.iter().min_by_key(|(_, job)| job.ended).map(|(id, _)| *id);
    if let Some(oldest) = oldest.filter(|_| state.ended_jobs.len() >= Job::MAX) {
        state.ended_jobs.remove(&oldest);
        state.remove_owned_by(EntryOwner::Job(&oldest));
    }
    state
        .ended_jobs
        .insert(e.job, EndedJob { kind, subject, vm, created_ms, ended: at.seq, failure: e.failure.clone() });
}
