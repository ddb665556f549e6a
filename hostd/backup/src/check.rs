//! Checking that backups are well formed and that all their blobs are in live packs. No disk data is read, except
//! for the packs in which a reader has found damage.

use std::collections::{BTreeSet, HashMap, HashSet};

use backup_protocol::Verification;
use rustic_core::Id;
use rustic_core::repofile::BlobType;

use crate::blobs::{BlobKey, BlobReader};
use crate::error::{Error, Result};
use crate::parallel::{self, REQUEST_THREADS};
use crate::repository::Repository;
use crate::tree::{BackupTree, PartGroup};
use crate::{catalog, repair, suspects};

/// The backups whose manifests are read at once.
const BACKUPS_PER_BATCH: usize = 256;

pub(crate) struct Checker {
    pub reader: BlobReader,
    /// Blobs that count as missing although the index has them.
    pub lost_blobs: HashSet<BlobKey>,
    /// The blobs that the checked backups need, and that are in no live pack.
    pub missing_blobs: HashSet<BlobKey>,
    /// The live packs that the checked backups need.
    pub referenced_packs: HashSet<Id>,
    /// Successive backups share most groups.
    checked_groups: HashMap<PartGroup, GroupSummary>,
}

#[derive(Clone, Copy)]
struct GroupSummary {
    parts: u64,
    missing_blobs: u64,
}

impl Checker {
    pub(crate) fn open(repository: &Repository) -> Result<Self> {
        let (lost_blobs, missing_blobs, referenced_packs, checked_groups) = Default::default();
        Ok(Self { reader: BlobReader::open(repository)?, lost_blobs, missing_blobs, referenced_packs, checked_groups })
    }

    /// Checks the backup with the given root tree.
    pub(crate) fn check(&mut self, root: Id) -> Result<BackupTree> {
        self.check_tree(BackupTree::read(&self.reader, root)?)
    }

    /// Returns the damage of each backup, or that it has a newer format. Fails on any other error.
    pub(crate) fn check_each(&mut self, roots: &[Id]) -> Result<Vec<Option<Error>>> {
        let is_finding = |error: &Error| error.is_damage() || error.is_newer_format;
        let mut findings = Vec::new();
        for roots in roots.chunks(BACKUPS_PER_BATCH) {
            let reader = &self.reader;
            let trees = parallel::map(REQUEST_THREADS, roots, |root| match BackupTree::read(reader, *root) {
                Err(error) if !is_finding(&error) => Err(error),
                result => Ok(result),
            })?;
            for tree in trees {
                match tree.and_then(|tree| self.check_tree(tree)) {
                    Err(error) if !is_finding(&error) => return Err(error),
                    result => findings.push(result.err()),
                }
            }
        }
        Ok(findings)
    }

    fn check_tree(&mut self, backup: BackupTree) -> Result<BackupTree> {
        let mut missing_blobs: u64 = backup.metadata_blobs.iter().map(|blob| self.count_missing(*blob)).sum();
        for disk in &backup.disks {
            missing_blobs += self.count_missing((BlobType::Tree, disk.tree));
            let mut parts = 0;
            for group in disk.groups(&self.reader)? {
                let summary = self.check_group(group)?;
                parts += summary.parts;
                missing_blobs += summary.missing_blobs;
            }
            disk.check_part_count(parts)?;
        }
        if missing_blobs > 0 {
            return Err(Error::damaged(format!("{missing_blobs} of the backup's blobs are missing")));
        }
        Ok(backup)
    }

    fn check_group(&mut self, group: PartGroup) -> Result<GroupSummary> {
        if let Some(summary) = self.checked_groups.get(&group) {
            return Ok(*summary);
        }
        let parts = group.parts(&self.reader)?;
        let mut missing_blobs = self.count_missing((BlobType::Tree, group.tree));
        for chunk in parts.iter().flat_map(|part| &part.chunks) {
            match self.require_blob((BlobType::Data, chunk.id)) {
                Some(size_bytes) => chunk.check_size(size_bytes)?,
                None => missing_blobs += 1,
            }
        }
        let summary = GroupSummary { parts: parts.len() as u64, missing_blobs };
        self.checked_groups.insert(group, summary);
        Ok(summary)
    }

    /// Records that a blob is needed, and returns its size if it is in a live pack.
    fn require_blob(&mut self, blob: BlobKey) -> Option<u64> {
        let entry = self.reader.locate(blob).filter(|_| !self.lost_blobs.contains(&blob));
        match &entry {
            Some(entry) => self.referenced_packs.insert(entry.pack),
            None => self.missing_blobs.insert(blob),
        };
        entry.map(|entry| entry.size_bytes)
    }

    fn count_missing(&mut self, blob: BlobKey) -> u64 {
        self.require_blob(blob).is_none().into()
    }
}

pub(crate) fn run(repository: &Repository, ids: &[String]) -> Result<Verification> {
    let (repository, ids) = (&repository.with_fresh_cache(), ids.iter().filter_map(|id| id.parse().ok()));
    let ids: Vec<Id> = ids.collect::<BTreeSet<_>>().into_iter().collect();
    let catalog::Catalog { backups, unreadable } = catalog::load_by_ids(repository, &ids)?;
    let intact_trees = find_intact(repository, &backups.iter().map(|backup| backup.tree).collect::<Vec<_>>())?;
    let damaged =
        backups.into_iter().filter(|backup| !intact_trees.contains(&backup.tree)).map(|backup| backup.entry.info);
    let damaged = damaged.map(|it| (format!("backup {} of {} lacks data", it.id, it.label.subject()), it.id));
    let unreadable = unreadable.iter().map(|(id, error)| (id.to_hex().to_string(), error));
    let unreadable = unreadable.map(|(id, error)| (format!("backup {id} is unreadable: {error}"), id));
    let (problems, damaged_backups) = damaged.chain(unreadable).unzip();
    Ok(Verification { read_bytes: 0, problems, damaged_backups })
}

/// Returns the root trees of the backups that are well formed, and whose packs are live and complete. A backup in a
/// newer format cannot be checked, and is left out.
pub(crate) fn find_intact(repository: &Repository, roots: &[Id]) -> Result<HashSet<Id>> {
    let check_all = |checker: &mut Checker| {
        let findings = roots.iter().zip(checker.check_each(roots)?);
        Ok(findings.filter(|(_, finding)| finding.is_none()).map(|(root, _)| *root).collect())
    };
    let mut checker = Checker::open(repository)?;
    checker.lost_blobs = suspects::find_lost_blobs(repository)?;
    let intact_roots = check_all(&mut checker)?;
    let incomplete_packs = repair::find_incomplete_packs(repository, &checker.referenced_packs)?;
    if incomplete_packs.is_empty() {
        return Ok(intact_roots);
    }
    if incomplete_packs.iter().any(|pack| pack.blobs.is_empty()) {
        return Err(Error::other("the index changed while the backups were checked").next_step("retry later"));
    }
    checker.lost_blobs.extend(incomplete_packs.iter().flat_map(|pack| &pack.blobs).map(repair::blob_key));
    checker.checked_groups.clear();
    check_all(&mut checker)
}

/// Makes the packs live again that the given backups need and that a concurrent prune has marked. Until then Quorate
/// can restore such a backup, but restic cannot.
pub(crate) fn recover_backups(repository: &Repository, roots: &[Id]) -> Result<()> {
    let mut checker = Checker::open(repository)?;
    checker.check_each(roots)?;
    if checker.missing_blobs.is_empty() {
        return Ok(());
    }
    let mut spare_packs = repair::find_recoverable_packs(repository, drop)?;
    spare_packs.retain_containing(&checker.missing_blobs);
    spare_packs.recover(repository, &checker.missing_blobs)
}
