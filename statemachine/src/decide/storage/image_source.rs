//! Image sources. A refresh uploads a new disk, and one batch gives it the name of the source. VMs refer to disks by
//! ID, so that batch changes none of them.

use super::draft::{Draft, state_error, unique_name, validate_new_name};
use super::{RuleResult, domain, job};
use crate::backup::BackupObject;
use crate::command::ImageSourceChange;
use crate::decide::validate;
use crate::event::{
    DiskDefined, DiskRemoved, ImageRefreshEnded, ImageRefreshRequested, ImageRefreshStarted, ImageSourceDefined,
    ImageSourceRemoved, ImageVersionDefined,
};
use crate::project::OwnedObject;
use crate::reasons;
use crate::references::{TABLE, Target};
use crate::rejection::{EntityKind, Rejection};
use crate::state::State;
use crate::storage::{
    DiskId, DomainId, ImageRefreshOutcome, ImageSource, ImageSourceSettings, ImageVersion, JobKind, SealedUrl,
    SnapshotSchedule, StoredDisk, disks_of,
};

const MAX_KEPT_VERSIONS: u8 = 24;
const DISPLAY_URL_MAX: usize = 2048;

fn find_image_source(draft: &Draft<'_>, name: &str) -> RuleResult<ImageSource> {
    let source = draft.state.image_sources.get(name).cloned();
    source.ok_or_else(|| validate::invalid("image source", reasons::IMAGE_SOURCE_MISSING))
}

pub(super) fn create(
    draft: &mut Draft<'_>,
    name: &str,
    url: &SealedUrl,
    checksum_url: Option<&SealedUrl>,
    domain: Option<DomainId>,
    schedule: SnapshotSchedule,
) -> RuleResult {
    let state = draft.base.state;
    let is_taken = |name: &str| state.disk_names.get(name).is_some() || state.image_sources.get(name).is_some();
    let name = validate_new_name(EntityKind::Disk, name, is_taken)?;
    if state.image_sources.len() >= ImageSource::MAX {
        return Err(validate::invalid("image source", reasons::too_many_items(&ImageSource::MAX)));
    }
    let (domain, checksum_url) = (domain::choose(draft, domain)?, checksum_url.cloned());
    define(draft, name, ImageSourceSettings { url: url.clone(), checksum_url, domain, schedule })
}

pub(super) fn change(draft: &mut Draft<'_>, name: &str, change: &ImageSourceChange) -> RuleResult {
    let (source, change) = (find_image_source(draft, name)?, change.clone());
    let before = source.settings.clone();
    let settings = ImageSourceSettings {
        url: change.url.unwrap_or(before.url),
        checksum_url: change.checksum_url.or(before.checksum_url.filter(|_| !change.remove_checksum_url)),
        domain: change.domain.unwrap_or(before.domain),
        schedule: SnapshotSchedule {
            every_minutes: change.every_minutes.unwrap_or(before.schedule.every_minutes),
            keep: change.keep.unwrap_or(before.schedule.keep),
        },
    };
    if !settings.has_same_urls(&source.settings) {
        discard_staged(draft, source.staged);
    }
    if settings == source.settings { Ok(()) } else { define(draft, name.to_owned(), settings) }
}

fn define(draft: &mut Draft<'_>, name: String, settings: ImageSourceSettings) -> RuleResult {
    draft.domain(settings.domain)?;
    for url in std::iter::once(&settings.url).chain(&settings.checksum_url) {
        validate::text("url", &url.redacted, DISPLAY_URL_MAX)?;
    }
    if settings.schedule.every_minutes == 0 || !(1..=MAX_KEPT_VERSIONS).contains(&settings.schedule.keep) {
        return Err(validate::invalid("schedule", reasons::image_schedule_invalid(&MAX_KEPT_VERSIONS)));
    }
    draft.emit(ImageSourceDefined { name, settings });
    Ok(())
}

pub(super) fn remove(draft: &mut Draft<'_>, name: &str) -> RuleResult {
    let staged = find_image_source(draft, name)?.staged;
    discard_staged(draft, staged);
    draft.emit(ImageSourceRemoved { name: name.to_owned() });
    Ok(())
}

pub(super) fn request_refresh(draft: &mut Draft<'_>, name: &str) -> RuleResult {
    if !find_image_source(draft, name)?.is_requested {
        draft.emit(ImageRefreshRequested { name: name.to_owned() });
    }
    Ok(())
}

pub(super) fn start_refresh(draft: &mut Draft<'_>, name: &str) -> RuleResult {
    let superseded = find_image_source(draft, name)?.staged;
    discard_staged(draft, superseded);
    let disk = DiskId(draft.new_id());
    draft.emit(ImageRefreshStarted { name: name.to_owned(), disk });
    Ok(())
}

pub(super) fn end_refresh(
    draft: &mut Draft<'_>,
    name: &str,
    disk: DiskId,
    outcome: &ImageRefreshOutcome,
) -> RuleResult {
    let source = draft.state.image_sources.get(name).filter(|source| source.staged == Some(disk));
    let keep = usize::from(source.ok_or(Rejection::StaleReport)?.settings.schedule.keep);
    let result = match outcome {
        ImageRefreshOutcome::Unchanged => Ok(None),
        ImageRefreshOutcome::Uploaded { checksum } => {
            publish(draft, name, disk, checksum).map(Some).map_err(|why| why.job_error())
        }
        ImageRefreshOutcome::Failed(why) => {
            validate::text("failure", why, validate::DETAIL_MAX)?;
            Err(why.clone())
        }
    };
    let (version, failure) = (result.clone().unwrap_or_default(), result.err());
    if version.is_none() {
        discard_staged(draft, Some(disk));
    }
    if failure.is_none() {
        let expired_versions: Vec<_> =
            draft.state.versions_of_image(name).into_iter().rev().skip(keep).map(|it| it.0).collect();
        expired_versions.into_iter().for_each(|disk| remove_if_unused(draft, disk));
    }
    draft.emit(ImageRefreshEnded { name: name.to_owned(), version, failure });
    Ok(())
}

/// Returns the number of the new version. It emits nothing if it fails.
fn publish(draft: &mut Draft<'_>, name: &str, disk: DiskId, checksum: &str) -> RuleResult<u32> {
    validate::text("checksum", checksum, validate::DETAIL_MAX)?;
    let staged = draft.disk(disk)?;
    job::check_unlocked(&draft.state, disk)?;
    let number = draft.state.versions_of_image(name).last().map_or(1, |(_, last)| last.number.saturating_add(1));
    match draft.state.current_image(name).map(|(old, version)| (old, version.clone())) {
        Some((old, version)) => {
            let before = draft.disk(old)?;
            if before.content != staged.content {
                return Err(state_error(EntityKind::Disk, name, reasons::IMAGE_TYPE_CHANGED));
            }
            let is_taken = |it: &str| draft.state.disk_names.get(it).is_some();
            let name = unique_name(&format!("{name}-v{}", version.number), is_taken);
            draft.emit(DiskDefined { disk: old, definition: StoredDisk { name, ..before } });
            draft.emit(ImageVersionDefined { disk: old, version });
        }
        None if draft.state.disk_names.get(name).is_some() => {
            return Err(Rejection::NameTaken { noun: EntityKind::Disk, name: name.to_owned() });
        }
        None => {}
    }
    draft.emit(DiskDefined { disk, definition: StoredDisk { name: name.to_owned(), ..staged } });
    let version = ImageVersion { source: name.to_owned(), number, checksum: checksum.to_owned() };
    draft.emit(ImageVersionDefined { disk, version });
    Ok(number)
}

/// Deletes the disk of a refresh that has made no version.
fn discard_staged(draft: &mut Draft<'_>, staged: Option<DiskId>) {
    let Some(disk) = staged else { return };
    match draft.state.job_of_disk(disk).map(|(id, job)| (id, job.kind)) {
        Some((upload, JobKind::Upload)) => job::end(draft, upload, Some(reasons::JOB_CANCELED.to_owned())),
        _ => remove_if_unused(draft, disk),
    }
}

fn remove_if_unused(draft: &mut Draft<'_>, disk: DiskId) {
    if let Some(stored_disk) = draft.disk(disk).ok().filter(|_| !is_used(&draft.state, disk)) {
        draft.emit(DiskRemoved { disk, name: stored_disk.name });
    }
}

/// A user may delete the ISO image of a snapshot or a template, but a refresh must not.
fn is_used(state: &State, disk: DiskId) -> bool {
    let mut specs = state.snapshots.values().map(|it| &it.spec).chain(state.templates.values().map(|it| &it.spec));
    state.job_of_disk(disk).is_some()
        || state.settings_of_disk(disk).delete_protected
        || state.backup_tasks.iter().any(|(task, _)| state.object_of_task(*task) == Some(BackupObject::Disk(disk)))
        || state.recorded_owner(&OwnedObject::Disk(disk)).is_some()
        || TABLE.iter().any(|row| !row.references_to(state, Target::Disk(disk)).is_empty())
        || specs.any(|spec| disks_of(spec).any(|it| it == disk))
}
