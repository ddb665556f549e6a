//! A file's name identifies its last batch by seq and hash, so two writers never store different content under one name.

use std::collections::BTreeMap;
use std::fmt;

use statemachine::batch::Head;
use statemachine::{Seq, SiteId};

use super::history::StartMarker;

const HOUR_MS: u64 = 3_600_000;

pub(super) const DAY_MS: u64 = 24 * 3_600_000;
/// Retention counts states and not days, so that a clock that jumps deletes nothing.
const MAX_RETAINED_STATES: usize = 31;

/// Ordered by age. The generation comes first, because an abandoned history may be dated ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BackupFileName {
    pub generation: u32,
    /// The log time of the last batch.
    pub at_ms: u64,
    pub last_seq: Seq,
    pub hash: u64,
    pub site: SiteId,
    pub timeline: SiteId,
    pub kind: FileKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FileKind {
    Log { first: Seq },
    State { part: u16, parts: u16 },
}

pub(super) fn short_hash(head: Head) -> u64 {
    head.hash.0.iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

impl fmt::Display for BackupFileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BackupFileName { generation, at_ms, last_seq, hash, site, timeline, kind } = self;
        write!(f, "{site}.{generation}.{timeline}.{at_ms}.{last_seq}.{hash:016x}.")?;
        match kind {
            FileKind::Log { first } => write!(f, "log.{first}"),
            FileKind::State { part, parts } => write!(f, "state.{part}.{parts}"),
        }
    }
}

impl BackupFileName {
    fn parse(name: &str) -> Option<BackupFileName> {
        let fields: Vec<_> = name.split('.').collect();
        let ([site, generation, timeline, at_ms, last, hash], kind) = fields.split_first_chunk()?;
        let kind = match kind {
            ["log", first] => FileKind::Log { first: first.parse().ok()? },
            ["state", part, parts] => FileKind::State { part: part.parse().ok()?, parts: parts.parse().ok()? },
            _ => return None,
        };
        let (site, timeline) = (SiteId(site.parse().ok()?), SiteId(timeline.parse().ok()?));
        let hash = u64::from_str_radix(hash, 16).ok()?;
        Some(BackupFileName {
            generation: generation.parse().ok()?,
            at_ms: at_ms.parse().ok()?,
            last_seq: last.parse().ok()?,
            hash,
            site,
            timeline,
            kind,
        })
    }

    pub(crate) fn first_seq(&self) -> Option<Seq> {
        if let FileKind::Log { first } = self.kind { Some(first) } else { None }
    }

    /// All files of a state.
    pub(crate) fn parts(self) -> impl Iterator<Item = BackupFileName> {
        let parts = if let FileKind::State { parts, .. } = self.kind { parts } else { 0 };
        (0..parts).map(move |part| BackupFileName { kind: FileKind::State { part, parts }, ..self })
    }
}

/// The site backups in a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog(pub(super) Vec<BackupFileName>, pub(super) Vec<StartMarker>);

impl Catalog {
    /// Ignores the names of other kinds of files.
    pub fn from_names(names: &[String]) -> Catalog {
        let mut files: Vec<_> = names.iter().filter_map(|name| BackupFileName::parse(name)).collect();
        files.sort_unstable();
        Catalog(files, names.iter().filter_map(|name| StartMarker::parse(name)).collect())
    }

    /// The sites with a backup, and the first and the last time of each.
    pub fn site_time_ranges(&self) -> BTreeMap<SiteId, (u64, u64)> {
        let mut sites = BTreeMap::new();
        self.0.iter().for_each(|file| sites.entry(file.site).or_insert((file.at_ms, 0)).1 = file.at_ms);
        sites
    }

    /// The files that restore the newest state of a history.
    pub fn newest_files(&self, site: SiteId, timeline: SiteId) -> Vec<String> {
        let files = self
            .complete_states(site)
            .filter(|state| state.timeline == timeline)
            .take(1)
            .flat_map(|state| state.parts().chain(self.logs_after(state)));
        files.map(|file| file.to_string()).collect()
    }

    /// The first parts of the site's complete states, newest first.
    pub(super) fn complete_states(&self, site: SiteId) -> impl Iterator<Item = BackupFileName> {
        self.0.iter().rev().copied().filter(move |file| {
            file.site == site
                && file.parts().next() == Some(*file)
                && file.parts().all(|part| self.0.binary_search(&part).is_ok())
        })
    }

    /// The log files that may continue a state, oldest first.
    pub(super) fn logs_after(&self, state: BackupFileName) -> impl Iterator<Item = BackupFileName> {
        self.0.iter().copied().filter(move |file| {
            file.timeline == state.timeline
                && file.first_seq().is_some()
                && file.last_seq > state.last_seq
                && *file > state
        })
    }

    /// The last file that continues a state without a gap.
    pub(super) fn last_contiguous_file(&self, state: BackupFileName) -> BackupFileName {
        let continues = |end: &BackupFileName, file: &BackupFileName| {
            file.first_seq() <= Some(end.last_seq.next()) && file.last_seq > end.last_seq
        };
        self.logs_after(state).fold(state, |end, file| if continues(&end, &file) { file } else { end })
    }

    /// Whether a log file may be deleted when a longer one replaces it. One per hour stays, which bounds the loss if the
    /// newest is damaged, or is missed by a program that copies the repository.
    pub(super) fn is_replaceable(&self, file: BackupFileName) -> bool {
        let is_recent =
            |it: &BackupFileName| it.last_seq < file.last_seq && file.at_ms.saturating_sub(it.at_ms) < HOUR_MS;
        self.0.iter().any(|it| (it.timeline, it.kind) == (file.timeline, file.kind) && is_recent(it))
    }

    /// What precedes the oldest state that is kept, except for what restores `current`. While histories conflict,
    /// each counts and deletes only its own files.
    pub(super) fn expired_files(&self, current: BackupFileName) -> impl Iterator<Item = BackupFileName> {
        let has_conflict = self.open_timelines(current.site).iter().any(|it| it.id != current.timeline);
        let is_prunable = move |file: &BackupFileName| {
            file.site == current.site && (!has_conflict || file.timeline == current.timeline)
        };
        let oldest_retained = self
            .complete_states(current.site)
            .filter(is_prunable)
            .nth(MAX_RETAINED_STATES - 1)
            .map(|oldest_retained| oldest_retained.min(current));
        self.0.iter().copied().filter(move |file| is_prunable(file) && Some(*file) < oldest_retained)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(site: u8, day: u64, kind: FileKind) -> BackupFileName {
        let site = SiteId(format!("{site:032}").parse().unwrap());
        BackupFileName {
            generation: 0,
            at_ms: day * DAY_MS,
            last_seq: Seq(day * 10),
            hash: day,
            site,
            timeline: site,
            kind,
        }
    }

    #[test]
    fn retention_keeps_the_latest_complete_states_of_a_site_and_their_log() {
        let state = |site, day| file(site, day, FileKind::State { part: 0, parts: 1 });
        let log = |day| file(1, day, FileKind::Log { first: Seq(day * 10 - 9) });
        let incomplete = file(1, 90, FileKind::State { part: 0, parts: 2 });
        let files = (1..=33).flat_map(|day| [state(1, day), log(day + 1)]).chain([state(2, 1), incomplete]);
        let catalog = Catalog::from_names(&files.map(|file| file.to_string()).collect::<Vec<_>>());
        assert_eq!(Vec::from_iter(catalog.expired_files(state(1, 33))), [state(1, 1), log(2), state(1, 2), log(3)]);
        assert_eq!(catalog.last_contiguous_file(state(1, 3)), log(34));
        // The other states are dated ahead, by the clock of a former leader.
        assert_eq!(catalog.expired_files(state(1, 1)).count(), 0);
    }

    #[test]
    fn a_restored_copy_expires_the_log_of_the_original_only_if_that_has_ended() {
        let original = |day| file(1, day, FileKind::State { part: 0, parts: 1 });
        let copy = |day| BackupFileName { generation: 1, timeline: SiteId::default(), ..original(day) };
        for (last_day, expired) in [(2, vec![original(1), original(2), copy(3)]), (4, vec![copy(3)])] {
            let files = (1..=last_day).map(original).chain((3..=34).map(copy));
            let catalog = Catalog::from_names(&files.map(|file| file.to_string()).collect::<Vec<_>>());
            assert_eq!(Vec::from_iter(catalog.expired_files(copy(34))), expired);
            assert_eq!(catalog.expired_files(original(last_day)).count(), 0);
        }
    }
}
