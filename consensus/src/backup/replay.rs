//! Folds the files of a repository up to a point in time. Each batch has the hash of its predecessor, so the result is
//! a state that the site had, or an error.

use std::path::Path;

use statemachine::batch::EncodedBatch;
use statemachine::fold::ApplyError;
use statemachine::{Fold, Seq, SiteId, codec};

use super::catalog::{BackupFileName, Catalog};
use super::{Result, SiteBackupError, content, invalid_backup};

/// Puts the named files into the directory, and returns the names of those that are missing or damaged.
pub type Fetch<'a> = &'a dyn Fn(&Path, Vec<String>) -> std::result::Result<Vec<String>, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePoint {
    Newest,
    Seq(Seq),
    /// In milliseconds of log time.
    Time(u64),
}

impl RestorePoint {
    fn includes(self, seq: Seq, at_ms: u64) -> bool {
        match self {
            RestorePoint::Newest => true,
            RestorePoint::Seq(last) => seq <= last,
            RestorePoint::Time(last_ms) => at_ms <= last_ms,
        }
    }
}

pub struct Replay {
    pub fold: Fold,
    /// The site's name for the repository.
    pub repository: String,
    /// The batches between the stored state and `fold`.
    pub(super) batches: Vec<EncodedBatch>,
    pub(super) sealing_keys: String,
    /// The repository shows that batches up to the restore point exist, but they cannot be read.
    has_gap: bool,
}

impl Replay {
    /// Gets as close to `point` as the intact files allow; see [`Replay::check_complete`].
    pub fn load(
        catalog: &Catalog,
        site: SiteId,
        point: RestorePoint,
        directory: &Path,
        fetch: Fetch<'_>,
    ) -> Result<Replay> {
        let states: Vec<_> = catalog.complete_states(site).filter(|it| point.includes(it.last_seq, it.at_ms)).collect();
        // An older state replaces a damaged one, because the log continues across states.
        for state in &states {
            let mut logs: Vec<_> = catalog.logs_after(*state).collect();
            logs.truncate(
                logs.iter().position(|it| !point.includes(it.last_seq, it.at_ms)).map_or(usize::MAX, |at| at + 1),
            );
            let names = state.parts().chain(logs.iter().copied()).map(|file| file.to_string()).collect();
            let damaged = fetch(directory, names).map_err(SiteBackupError::Transfer)?;
            let is_intact = |file: &BackupFileName| !damaged.contains(&file.to_string());
            if !state.parts().all(|part| is_intact(&part)) {
                continue;
            }
            let (content::Header { sealing_keys, repository, .. }, fold) = content::read_state(directory, *state)?;
            let mut replay = Replay { fold, repository, batches: Vec::new(), sealing_keys, has_gap: false };
            for file in logs.iter().filter(|file| is_intact(file)) {
                if replay.apply_until_point(
                    codec::decode(&content::read(directory, *file)?).map_err(invalid_backup)?,
                    point,
                )? {
                    return Ok(replay);
                }
            }
            let end = (state.generation, replay.fold.stamp.at_ms, replay.fold.head.seq);
            let is_relevant =
                |it: &BackupFileName| it.timeline == state.timeline || point.includes(it.last_seq, it.at_ms);
            replay.has_gap = catalog
                .0
                .iter()
                .any(|it| it.site == site && is_relevant(it) && (it.generation, it.at_ms, it.last_seq) > end);
            return Ok(replay);
        }
        Err(SiteBackupError::NoState)
    }

    /// Returns true at the first batch after `point`.
    fn apply_until_point(&mut self, batches: Vec<EncodedBatch>, point: RestorePoint) -> Result<bool> {
        for sealed in batches {
            let Some(batch) = sealed.decode_if_follows(self.fold.head).map_err(invalid_backup)? else { continue };
            if !point.includes(batch.seq(), batch.stamp.at_ms) {
                return Ok(true);
            }
            match self.fold.apply_encoded(&sealed) {
                Ok(_) => self.batches.push(sealed),
                Err(ApplyError::LevelTooHigh { .. }) => return Err(SiteBackupError::TooNew),
                Err(error) => return Err(invalid_backup(error)),
            }
        }
        Ok(false)
    }

    /// An older state than the requested one is never restored silently.
    pub fn check_complete(&self, point: RestorePoint) -> Result<()> {
        let end = self.fold.head.seq;
        match point {
            RestorePoint::Seq(seq) if seq == end => Ok(()),
            _ if self.has_gap => Err(SiteBackupError::Gap { end }),
            RestorePoint::Seq(_) => Err(SiteBackupError::Ahead { end }),
            RestorePoint::Newest | RestorePoint::Time(_) => Ok(()),
        }
    }
}
