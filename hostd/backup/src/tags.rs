//! The part of a ledger entry that never changes, as the fields of a snapshot file.
//!
//! It is kept in the time, the host name and tags, which `restic snapshots` shows and `restic copy` preserves, and which
//! can be read without the index. A snapshot without these tags is foreign, and is neither listed nor removed.

use backup_protocol::{
    BackupInfo, BackupKind, GroupLabel, KIND_KEY, Label, LedgerEntry, Manifest, PROJECT_KEY, PROVENANCE_KEY, Presence,
    Provenance, Retention, SALVAGE_KEY,
};
use jiff::Timestamp;
use rustic_core::Id;
use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::SnapshotFile;
use serde::Deserialize;

use crate::catalog::Backup;
use crate::rustic_time::to_rustic;

/// The key in [`Manifest::definition`] with [`LedgerEntry::original`].
pub(crate) const ORIGINAL_KEY: &str = "original_backup";

const WHOLE_VM_TAG: &str = "quorate-backup";
/// Release 0.3 takes such a snapshot for a foreign one, and so never restores it as the newest backup of a VM.
const OTHER_BACKUP_TAG: &str = "quorate-other";

pub(crate) fn new_snapshot(manifest: &Manifest, time: Timestamp, mtime: Timestamp) -> SnapshotFile {
    let Manifest { label, disks, definition } = manifest;
    let (kind, salvaged_from) = (definition[KIND_KEY].as_str(), definition[SALVAGE_KEY]["backup"].as_str());
    let is_whole_vm = kind.is_none_or(|kind| kind == "vm") && salvaged_from.is_none();
    let mut tags = vec![
        if is_whole_vm { WHOLE_VM_TAG } else { OTHER_BACKUP_TAG }.to_owned(),
        format!("site={}", label.site),
        format!("vm={}", label.vm_id),
        format!("consistency={}", label.consistency),
        format!("size={}", disks.iter().map(|disk| disk.size_bytes).sum::<u64>()),
        format!("mtime={}", mtime.as_second()),
    ];
    let optional_tags = [
        ("schedule", label.schedule.as_deref()),
        ("project", definition[PROJECT_KEY].as_str()),
        ("kind", kind),
        ("original", definition[ORIGINAL_KEY].as_str()),
        ("salvaged", salvaged_from),
    ];
    tags.extend(optional_tags.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?))));
    if let Ok(provenance) = Provenance::deserialize(&definition[PROVENANCE_KEY]) {
        let Provenance { timeline_id, generation, seq, failover_claim, is_standby, retention, group, min_sort_time_ms } =
            provenance;
        tags.extend([
            format!("history={timeline_id}"),
            format!("position={generation}.{seq}"),
            format!("claim={failover_claim}"),
        ]);
        tags.extend(is_standby.then(|| "role=standby".to_owned()));
        tags.extend(min_sort_time_ms.map(|at_ms| format!("follows={at_ms}")));
        tags.extend(group.map(|GroupLabel { id, size }| format!("group={id}.{size}")));
        if let Some(Retention { last, daily, weekly, monthly, yearly, zone }) = retention {
            tags.extend([format!("keep={last}.{daily}.{weekly}.{monthly}.{yearly}"), format!("zone={zone}")]);
        }
    }
    let mut snapshot = SnapshotFile {
        time: to_rustic(time).to_zoned(TimeZone::UTC),
        hostname: label.vm_name.clone(),
        program_version: concat!("quorate ", env!("CARGO_PKG_VERSION")).into(),
        ..SnapshotFile::default()
    };
    for tag in tags {
        snapshot.tags.add(tag);
    }
    snapshot
}

/// Returns `None` for a foreign snapshot.
pub(crate) fn parse_snapshot(id: Id, snapshot: &SnapshotFile) -> Option<Backup> {
    if !snapshot.tags.contains(WHOLE_VM_TAG) && !snapshot.tags.contains(OTHER_BACKUP_TAG) {
        return None;
    }
    let tag = |name| tag(snapshot, name);
    let label = Label {
        site: tag("site")?.into(),
        vm_id: tag("vm")?.into(),
        vm_name: snapshot.hostname.clone(),
        at_ms: snapshot.time.timestamp().as_millisecond().try_into().ok()?,
        consistency: tag("consistency")?.into(),
        schedule: tag("schedule").map(Into::into),
    };
    let added_bytes = snapshot.summary.as_ref().map_or(0, |summary| summary.data_added_packed);
    let entry = LedgerEntry {
        info: BackupInfo { id: id.to_hex().to_string(), label, size_bytes: tag("size")?.parse().ok()?, added_bytes },
        kind: tag("kind").map_or(Some(BackupKind::Vm), |kind| serde_json::from_value(kind.into()).ok())?,
        project: tag("project").map(Into::into),
        provenance: parse_provenance(snapshot),
        original: tag("original").map(Into::into),
        salvaged_from: tag("salvaged").map(Into::into),
        note: String::new(),
        holders: Vec::new(),
        presence: Presence::Present,
    };
    Some(Backup { id, entry, tree: *snapshot.tree, mtime: Timestamp::from_second(tag("mtime")?.parse().ok()?).ok()? })
}

fn tag<'a>(snapshot: &'a SnapshotFile, name: &str) -> Option<&'a str> {
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='))
}

fn parse_provenance(snapshot: &SnapshotFile) -> Option<Provenance> {
    let (generation, seq) = tag(snapshot, "position")?.split_once('.')?;
    Some(Provenance {
        timeline_id: tag(snapshot, "history")?.into(),
        generation: generation.parse().ok()?,
        seq: seq.parse().ok()?,
        failover_claim: tag(snapshot, "claim")?.parse().ok()?,
        is_standby: tag(snapshot, "role") == Some("standby"),
        retention: parse_retention(snapshot),
        group: parse_group(snapshot),
        min_sort_time_ms: tag(snapshot, "follows").and_then(|at_ms| at_ms.parse().ok()),
    })
}

fn parse_group(snapshot: &SnapshotFile) -> Option<GroupLabel> {
    let (id, size) = tag(snapshot, "group")?.split_once('.')?;
    Some(GroupLabel { id: id.parse().ok()?, size: size.parse().ok()? })
}

fn parse_retention(snapshot: &SnapshotFile) -> Option<Retention> {
    let counts: Vec<u32> = tag(snapshot, "keep")?.split('.').map(|count| count.parse().ok()).collect::<Option<_>>()?;
    let [last, daily, weekly, monthly, yearly] = counts[..] else { return None };
    Some(Retention { last, daily, weekly, monthly, yearly, zone: tag(snapshot, "zone")?.into() })
}
