//! The list of backups, and their removal.
//!
//! A backup's label is in its snapshot file, so listing needs no index. It is kept in the time, the host name and tags,
//! which `restic snapshots` shows and `restic copy` preserves. A snapshot without these tags is foreign, and is neither
//! listed nor removed.

use std::collections::BTreeMap;
use std::sync::Mutex;

use backup_protocol::{BackupInfo, FailureKind, Hold, Label, Manifest, PROJECT_KEY, Retention};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustic_core::repofile::SnapshotFile;
use rustic_core::{FileType, Id};

use crate::error::{Error, Result, split_damage};
use crate::library::OpenedRepository;
use crate::parallel::{self, lock};
use crate::repository::Repository;
use crate::{check, retention, site};

const MARKER_TAG: &str = "quorate-backup";
/// Snapshot files are small, so reading them is limited by latency.
const READ_THREADS: usize = 32;

pub(crate) struct Backup {
    pub id: Id,
    pub info: BackupInfo,
    pub project: Option<String>,
    pub tree: Id,
    pub time: Timestamp,
    /// No file in the backup has a later mtime.
    pub mtime: Timestamp,
}

#[derive(Default)]
pub(crate) struct Catalog {
    /// Oldest first.
    pub backups: Vec<Backup>,
    pub unreadable: Vec<(Id, Error)>,
}

pub(crate) fn new_snapshot(manifest: &Manifest, time: Timestamp, mtime: Timestamp) -> SnapshotFile {
    let label = &manifest.label;
    let mut snapshot = SnapshotFile {
        time: time.to_zoned(TimeZone::UTC),
        hostname: label.vm_name.clone(),
        program_version: concat!("quorate ", env!("CARGO_PKG_VERSION")).into(),
        ..SnapshotFile::default()
    };
    let tags = [
        MARKER_TAG.to_owned(),
        format!("site={}", label.site),
        format!("vm={}", label.vm_id),
        format!("consistency={}", label.consistency),
        format!("size={}", manifest.disks.iter().map(|disk| disk.size_bytes).sum::<u64>()),
        format!("mtime={}", mtime.as_second()),
    ];
    for tag in tags.into_iter().chain(label.schedule.iter().map(|schedule| format!("schedule={schedule}"))) {
        snapshot.tags.add(tag);
    }
    if let Some(project) = manifest.definition[PROJECT_KEY].as_str() {
        snapshot.tags.add(format!("project={project}"));
    }
    snapshot
}

/// Returns `None` for a foreign snapshot.
pub(crate) fn parse_snapshot(id: Id, snapshot: &SnapshotFile) -> Option<Backup> {
    if !snapshot.tags.contains(MARKER_TAG) {
        return None;
    }
    let tag = |name: &str| snapshot.tags.iter().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='));
    let time = snapshot.time.timestamp();
    let label = Label {
        site: tag("site")?.into(),
        vm_id: tag("vm")?.into(),
        vm_name: snapshot.hostname.clone(),
        at_ms: time.as_millisecond().try_into().ok()?,
        consistency: tag("consistency")?.into(),
        schedule: tag("schedule").map(Into::into),
    };
    let added_bytes = snapshot.summary.as_ref().map_or(0, |summary| summary.data_added_packed);
    let info = BackupInfo { id: id.to_hex().to_string(), label, size_bytes: tag("size")?.parse().ok()?, added_bytes };
    let mtime = Timestamp::from_second(tag("mtime")?.parse().ok()?).ok()?;
    Some(Backup { id, info, project: tag("project").map(Into::into), tree: *snapshot.tree, time, mtime })
}

fn read(view: &OpenedRepository, id: Id) -> Result<Option<Backup>> {
    Ok(parse_snapshot(id, &view.get_file::<SnapshotFile>(&id.into())?))
}

pub(crate) fn load(repository: &Repository) -> Result<Catalog> {
    let view = repository.view(repository.backend())?;
    let catalog = Mutex::new(Catalog::default());
    parallel::for_each(READ_THREADS, repository.list(FileType::Snapshot)?.into_iter(), |id| {
        match split_damage(read(&view, id))? {
            Ok(backup) => lock(&catalog).backups.extend(backup),
            // The snapshot was deleted after the listing.
            Err(error) if error.is_missing_file => {}
            Err(error) => lock(&catalog).unreadable.push((id, error)),
        }
        Ok(())
    })?;
    let mut catalog = std::mem::take(&mut *lock(&catalog));
    catalog.backups.sort_unstable_by_key(|backup| (backup.time, backup.id));
    catalog.unreadable.sort_unstable_by_key(|(id, _)| *id);
    Ok(catalog)
}

/// Finds a backup by its id, or by a unique prefix of it.
pub(crate) fn find(repository: &Repository, name: &str) -> Result<Backup> {
    let id = match name.parse() {
        Ok(id) => id,
        Err(_) => resolve_prefix(repository, name)?,
    };
    // The cache may still have a snapshot that was deleted.
    match read(&repository.view(repository.without_cache().backend())?, id) {
        Err(error) if error.is_missing_file => Err(not_found(name)),
        result => result?.ok_or_else(|| not_found(name)),
    }
}

fn resolve_prefix(repository: &Repository, prefix: &str) -> Result<Id> {
    let mut ids = repository.list(FileType::Snapshot)?;
    ids.retain(|id| !prefix.is_empty() && id.to_hex().starts_with(prefix));
    match ids[..] {
        [] => Err(not_found(prefix)),
        [id] => Ok(id),
        _ => Err(Error::other(format!("{} snapshot ids start with {prefix}", ids.len())).next_step("use the full id")),
    }
}

fn not_found(name: &str) -> Error {
    Error::new(FailureKind::NotFound, format!("backup {name:?} does not exist"))
}

/// Removes nothing unless all names are found.
pub(crate) fn delete(repository: &Repository, names: &[String]) -> Result<()> {
    let resolve = |name: &String| match (split_damage(find(repository, name))?, name.parse()) {
        (Ok(backup), _) => Ok(backup.id),
        // A corrupt snapshot file blocks prune. Its author is unknown, so removing it takes the full id.
        (Err(_), Ok(id)) if repository.is_corrupt(FileType::Snapshot, &id)? => Ok(id),
        (Err(error), _) => Err(error.next_step("use the full id to delete a corrupt snapshot")),
    };
    let ids: Vec<Id> = names.iter().map(resolve).collect::<Result<_>>()?;
    ids.iter().try_for_each(|id| repository.store.remove(FileType::Snapshot, id))
}

/// Returns the ids of the removed backups. A damaged backup is neither removed nor counted as kept, so it cannot
/// displace an intact one.
pub(crate) fn expire(
    repository: &Repository,
    site: &str,
    schedule: &str,
    project: Option<&str>,
    policy: &Retention,
    now: Timestamp,
) -> Result<Vec<String>> {
    let zone = TimeZone::get(&policy.zone).map_err(|_| {
        let cause = format!("time zone {:?} is unknown", policy.zone);
        Error::other(cause).next_step("correct the schedule's time zone, or install tzdata")
    })?;
    // A cached copy of a damaged file must not count as a backup that is kept.
    let repository = &repository.with_fresh_cache();
    let catalog = load(repository)?;
    let mut by_vm: BTreeMap<&str, Vec<&Backup>> = BTreeMap::new();
    for backup in &catalog.backups {
        let label = &backup.info.label;
        let is_in_project = project.is_none() || backup.project.as_deref() == project;
        if is_in_project && label.site == site && label.schedule.as_deref() == Some(schedule) {
            by_vm.entry(&label.vm_id).or_default().push(backup);
        }
    }
    let expired = |backups: &[&Backup]| {
        let times: Vec<Timestamp> = backups.iter().map(|backup| backup.time).collect();
        retention::expired(&times, policy, &zone, now)
    };
    by_vm.retain(|_, backups| !expired(backups).is_empty());
    if by_vm.is_empty() {
        return Ok(Vec::new());
    }
    let roots: Vec<Id> = by_vm.values().flatten().map(|backup| backup.tree).collect();
    let intact = check::find_intact(repository, &roots)?;
    let site_files = site::list(repository)?;
    let held: Vec<&str> = site_files.iter().filter_map(|name| Some(Hold::parse(name)?.backup)).collect();
    let mut removed = Vec::new();
    for mut backups in by_vm.into_values() {
        backups.retain(|backup| intact.contains(&backup.tree));
        for position in expired(&backups).into_iter().filter(|it| !held.contains(&&*backups[*it].info.id)) {
            repository.store.remove(FileType::Snapshot, &backups[position].id)?;
            removed.push(backups[position].info.id.clone());
        }
    }
    Ok(removed)
}
