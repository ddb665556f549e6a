//! The entries of a repository's ledger, and the order of a VM's backups (ADR 77).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{BackupInfo, Retention};

/// The key in [`crate::Manifest::definition`] with the backup's [`Provenance`].
pub const PROVENANCE_KEY: &str = "provenance";

/// The key in [`crate::Manifest::definition`] with the [`BackupKind`]. Without it, the backup is that of a VM.
pub const KIND_KEY: &str = "backup_kind";

/// The key in [`crate::Manifest::definition`] with the definition of a disk or a template.
pub const OBJECT_KEY: &str = "object";

/// The key in [`crate::Manifest::definition`] with the [`Salvage`] of a salvaged backup.
pub const SALVAGE_KEY: &str = "salvage";

/// The site of the [`crate::Hold`] with which a user protects a backup.
pub const PROTECTION_HOLDER: &str = "protected";

/// In place of a backup, the subject of the [`crate::Hold`] of a site whose backup or copy has run for hours. A prune
/// would take its first packs for unused ones.
pub const UPLOAD_HOLD_SUBJECT: &str = "upload";

/// The start of the name of an empty site file, which the time of the last maintenance outside the sites follows, in
/// milliseconds since 1970.
pub const LAST_MAINTENANCE_PREFIX: &str = "maintained.";

/// The start of the name of an empty site file that has the recovery point of an unplanned failover.
pub const FAILOVER_POINT_PREFIX: &str = "failover.";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerEntry {
    pub info: BackupInfo,
    pub kind: BackupKind,
    pub project: Option<String>,
    /// Absent if the site was below feature level 13.
    pub provenance: Option<Provenance>,
    /// For a copy, the id of the backup in the repository where it was made.
    pub original: Option<String>,
    /// The damaged backup whose readable data this one has.
    pub salvaged_from: Option<String>,
    pub note: String,
    /// The sites that have a [`crate::Hold`] on the backup.
    pub holders: Vec<String>,
    pub presence: Presence,
}

/// What the id and the name in a [`crate::Label`] refer to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupKind {
    #[default]
    Vm,
    Disk,
    Template,
}

/// The state of the site in which a backup was ordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// The id of the history that has `seq`.
    #[serde(rename = "history")]
    pub timeline_id: String,
    /// The number of restores and recoveries that the site had been through.
    pub generation: u32,
    /// The id of the backup task, or the token of its attempt for a template or a disk.
    pub seq: u64,
    /// The number of the site's failover claim on the VM, or 0 without one.
    #[serde(rename = "claim")]
    pub failover_claim: u64,
    /// The VM was a standby, so its disks may have been stale.
    pub is_standby: bool,
    /// That of the schedule or of the copy job. Absent for a manual backup.
    pub retention: Option<Retention>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<GroupLabel>,
    /// The [`LedgerEntry::sort_time_ms`] of the backups that the site's earlier histories had made of the VM. A clock
    /// may have dated those after this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "follows_ms")]
    pub min_sort_time_ms: Option<u64>,
}

/// The backups of one site that have the same group and the same time are one consistent cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupLabel {
    /// The id of the group's first task.
    pub id: u64,
    /// The number of VMs.
    pub size: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    Present,
    /// The snapshot file is gone, and no removal is recorded.
    Missing,
    Removed {
        by: String,
        at_ms: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Salvage {
    /// The id of the damaged backup.
    pub backup: String,
    /// The ranges that were unreadable, and are zeros.
    pub gaps: Vec<Gap>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The name of the disk.
    pub disk: String,
    pub offset: u64,
    pub length: u64,
}

/// The backups to which a retention applies, each VM's separately.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionOrder {
    pub site: String,
    /// `None` selects the copies of all scheduled backups.
    pub schedule: Option<String>,
    /// `None` selects all projects.
    pub project: Option<String>,
    pub retention: Retention,
    /// The first seq and the id of each history of the site's log, in ascending order. The log knows nothing of a backup
    /// from outside these, so the retention under which that was made keeps it too.
    #[serde(rename = "histories")]
    pub timelines: Vec<(u64, String)>,
    /// Removes nothing, and does not look for damage.
    pub is_preview: bool,
}

impl LedgerEntry {
    /// The history and the seq. Only the seqs of one history are comparable, because a site may keep running after a
    /// copy of it was restored.
    pub fn log_position(&self) -> Option<(&str, u64)> {
        self.provenance.as_ref().map(|it| (it.timeline_id.as_str(), it.seq))
    }

    pub fn group(&self) -> Option<GroupLabel> {
        self.provenance.as_ref()?.group
    }

    /// The time by which the backups of different histories are compared.
    pub fn sort_time_ms(&self) -> u64 {
        self.provenance.as_ref().and_then(|it| it.min_sort_time_ms).unwrap_or(0).max(self.info.label.at_ms)
    }

    /// The same for a backup and all its copies.
    pub fn original_id(&self) -> &str {
        self.original.as_deref().unwrap_or(&self.info.id)
    }

    pub fn is_present(&self) -> bool {
        self.presence == Presence::Present
    }

    /// Whether a restore or a standby may choose the backup by itself. Release 0.3 sees only these.
    pub fn is_whole_vm(&self) -> bool {
        self.kind == BackupKind::Vm && self.salvaged_from.is_none()
    }
}

/// Sorts oldest first: by time, except that a VM's backups from one history follow their seqs. A copy precedes its
/// original.
pub fn in_timeline_order<T>(items: Vec<T>, entry_of: impl Fn(&T) -> &LedgerEntry) -> Vec<T> {
    let mut groups = BTreeMap::<_, Vec<T>>::new();
    for item in items {
        let (label, timeline_id) =
            (&entry_of(&item).info.label, entry_of(&item).log_position().map(|it| it.0.to_owned()));
        groups.entry((label.vm_id.clone(), label.site.clone(), timeline_id)).or_default().push(item);
    }
    let mut items_with_time = Vec::new();
    for mut group in groups.into_values() {
        let mut times: Vec<u64> = group.iter().map(|it| entry_of(it).sort_time_ms()).collect();
        times.sort_unstable();
        group.sort_by_cached_key(|it| {
            let it = entry_of(it);
            (it.log_position().map(|it| it.1), it.info.label.at_ms, it.original.is_none(), it.info.id.clone())
        });
        items_with_time.extend(times.into_iter().zip(group));
    }
    items_with_time.sort_by_key(|(at_ms, item)| (*at_ms, entry_of(item).provenance.as_ref().map(|it| it.generation)));
    items_with_time.into_iter().map(|(_, item)| item).collect()
}
