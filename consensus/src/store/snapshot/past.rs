//! Retained past states. The state files of some snapshots are kept after those are replaced. The state at any seq is
//! folded from the nearest earlier one, so events are kept back to a retained state.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use statemachine::Seq;

use super::Manifest;
use super::state_file::state_path;
use crate::store::disk::{Disk, DiskError, write_atomically};

const SUFFIX: &str = ".past";
/// The retained states divide the retained log into about this many parts.
const HISTORY_INTERVALS: u64 = 8;

/// Oldest first.
#[derive(Default)]
pub(crate) struct RetainedSnapshots(Vec<Arc<Manifest>>);

impl RetainedSnapshots {
    /// Loads the retained states in the directory, and removes unreadable ones.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path) -> Result<RetainedSnapshots, DiskError> {
        let mut manifests = Vec::new();
        for name in disk.list(dir)?.into_iter().filter(|name| name.ends_with(SUFFIX)) {
            let path = dir.join(name);
            match Manifest::decode(&disk.read(&path)?, &path) {
                Ok(manifest) if disk.exists(&state_path(dir, &manifest.state))? => manifests.push(Arc::new(manifest)),
                _ => disk.remove(&path)?,
            }
        }
        manifests.sort_by_key(|manifest| manifest.head.seq);
        Ok(RetainedSnapshots(manifests))
    }

    /// The seq up to which events may be removed, given that they are not needed up to `unwanted`.
    pub(crate) fn removable_up_to(&self, trimmed_upto: Seq, oldest: Seq) -> Seq {
        match self.latest_at_or_before(trimmed_upto) {
            Some(manifest) => manifest.head.seq,
            // Folding can still start from the empty state, which needs all events.
            None if oldest <= Seq(1) => Seq::ZERO,
            None => trimmed_upto,
        }
    }

    pub(crate) fn latest_at_or_before(&self, seq: Seq) -> Option<&Arc<Manifest>> {
        self.0.iter().rfind(|manifest| manifest.head.seq <= seq)
    }

    /// The first seq whose state can be reconstructed, if events are kept from `oldest`.
    pub(crate) fn oldest_state_seq(&self, oldest: Seq) -> Option<Seq> {
        match oldest <= Seq(1) {
            true => Some(Seq(1)),
            false => self.0.iter().map(|manifest| manifest.head.seq).find(|seq| seq.next() >= oldest),
        }
    }

    /// Retains the state of a new snapshot if the previous one is far enough back, and drops states whose following
    /// events are gone.
    pub(crate) fn update_retention(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        new_manifest: &Manifest,
        oldest: Seq,
    ) -> Result<(), DiskError> {
        let expired_count = self.0.partition_point(|manifest| manifest.head.seq.next() < oldest);
        self.0.drain(..expired_count).try_for_each(|manifest| disk.remove(&path(dir, &manifest)))?;
        let last_retained_seq =
            self.0.last().map(|manifest| manifest.head.seq).or((oldest <= Seq(1)).then_some(Seq::ZERO));
        let min_spacing = (new_manifest.head.seq.0.saturating_sub(oldest.0) / HISTORY_INTERVALS).max(1);
        if last_retained_seq
            .is_none_or(|last_retained_seq| new_manifest.head.seq.0.saturating_sub(last_retained_seq.0) >= min_spacing)
        {
            let manifest = Manifest { segments: Vec::new(), ..new_manifest.clone() };
            write_atomically(disk, &path(dir, &manifest), &manifest.encode())?;
            self.0.push(Arc::new(manifest));
        }
        Ok(())
    }

    pub(crate) fn manifests(&self) -> impl Iterator<Item = &Arc<Manifest>> {
        self.0.iter()
    }
}

fn path(dir: &Path, manifest: &Manifest) -> PathBuf {
    dir.join(format!("{:020}{SUFFIX}", manifest.head.seq.0))
}
