//! Verification: find damaged files, repair the index, and name the backups that cannot be restored.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use backup_protocol::{Slice, Verification};
use rustic_core::repofile::{BlobType, IndexPack};
use rustic_core::{FileType, Id};

use crate::blobs::BlobKey;
use crate::catalog::{self, Backup};
use crate::check::Checker;
use crate::error::{Error, Result, catch_damage};
use crate::parallel::{self, lock};
use crate::repository::Repository;
use crate::store::eio::EioClassifier;
use crate::store::file_name;
use crate::{Environment, index, key, ledger, repair, suspects};

/// Each thread holds one pack in memory.
const READ_THREADS: usize = 4;

pub(crate) fn run(repository: &Repository, slice: Slice, environment: &dyn Environment) -> Result<Verification> {
    if slice.index >= slice.count {
        return Err(Error::invalid(format!("slice {} of {} does not exist", slice.index, slice.count)));
    }
    let store = Arc::new(EioClassifier::new(repository.store.clone()));
    let mut cached_repository = repository.with_fresh_cache();
    cached_repository.store = store.clone();
    let repository = &cached_repository.without_cache();
    let verifier = Verifier {
        repository,
        cached_repository,
        store: &store,
        problems: Mutex::default(),
        lost_blobs: Mutex::default(),
    };
    for id in repository.list(FileType::Key)? {
        if let Err(error) = catch_damage(key::read(&repository.store, &id))? {
            verifier.report(error.to_string());
        }
    }
    ledger::problems(repository)?.into_iter().for_each(|problem| verifier.report(problem));
    // Files are listed in the reverse order of writing, so a concurrent backup does not look incomplete.
    let (suspects, catalog) = (suspects::list(repository)?, catalog::load(repository)?);
    let (mut packs, mut live_packs) = (HashMap::new(), HashSet::new());
    let scan = index::scan(repository, |_, file| {
        live_packs.extend(file.packs.iter().map(|pack| *pack.id));
        // A prune reads trees from marked packs too, and fails if one is damaged.
        let marked_tree_packs = file.packs_to_delete.into_iter().filter(|pack| pack.blob_type() == BlobType::Tree);
        packs.extend(marked_tree_packs.chain(file.packs).map(|pack| (*pack.id, pack)));
        Ok(())
    })?;
    let is_in_scope = |id: &Id| id.as_u32() % slice.count == slice.index || suspects.contains(id);
    let read_bytes = verifier.check_packs(packs, &live_packs, is_in_scope, environment)?;
    verifier.replace_index_files(&scan.unreadable);

    let mut damaged_backups = verifier.check_backups(&catalog.backups)?;
    for (id, error) in &catalog.unreadable {
        verifier.report_file(FileType::Snapshot, id, error);
        damaged_backups.push(id.to_hex().to_string());
    }
    // If the repository disappeared meanwhile, the findings are worthless.
    store.check_available()?;
    // Damage that is still in the index must be found by the next verification too.
    if lock(&verifier.lost_blobs).is_empty() {
        suspects::clear(repository, &suspects);
    }
    let problems = std::mem::take(&mut *lock(&verifier.problems));
    Ok(Verification { read_bytes, problems, damaged_backups })
}

struct Verifier<'a> {
    repository: &'a Repository,
    /// The same repository, for reading trees.
    cached_repository: Repository,
    store: &'a EioClassifier,
    problems: Mutex<Vec<String>>,
    /// Damaged blobs that are still in the index, because it could not be written.
    lost_blobs: Mutex<HashSet<BlobKey>>,
}

impl Verifier<'_> {
    fn report(&self, problem: String) {
        lock(&self.problems).push(problem.replace(char::is_control, " "));
    }

    fn report_file(&self, kind: FileType, id: &Id, error: &Error) {
        let (name, cause) = (file_name(kind, id), error.to_string());
        self.report(if cause.contains(&name) { cause } else { format!("{name} is unreadable: {cause}") });
    }

    /// A full or read-only repository cannot be repaired, but its damaged backups must still be named.
    fn try_repair(&self, repair: impl FnOnce() -> Result<()>) -> bool {
        repair().map_err(|error| self.report(format!("the index was not repaired: {error}"))).is_ok()
    }

    /// Reads the chosen packs, all tree packs, and those with a wrong size. Returns the number of bytes read.
    fn check_packs(
        &self,
        packs: HashMap<Id, IndexPack>,
        live_packs: &HashSet<Id>,
        is_in_scope: impl Fn(&Id) -> bool,
        environment: &dyn Environment,
    ) -> Result<u64> {
        let sizes: HashMap<Id, u32> = self.repository.store.list(FileType::Pack)?.into_iter().collect();
        let stored_size = |pack: &IndexPack| sizes.get(&*pack.id).map_or(0, |stored_size| u64::from(*stored_size));
        let is_selected = |pack: &IndexPack| {
            is_in_scope(&pack.id)
                || pack.blob_type() == BlobType::Tree
                || stored_size(pack) != repair::expected_size(pack)
        };
        let selected_packs: Vec<IndexPack> = packs.into_values().filter(is_selected).collect();
        let total_bytes = selected_packs.iter().map(stored_size).sum();
        let done_bytes = AtomicU64::new(0);
        let removable_packs = Mutex::new(HashMap::new());
        parallel::for_each(READ_THREADS, selected_packs.iter(), |pack| {
            // A second read tells damage from a transfer error.
            if repair::inspect(self.repository, pack)?.is_some()
                && let Some(damage) = repair::inspect(self.repository, pack)?
            {
                self.report(damage.problem.clone());
                let salvage =
                    || index::add_packs(self.repository, damage.salvage(self.repository, |_| true)?.as_slice());
                if !live_packs.contains(&*pack.id) {
                    // A live pack has the blobs that are still needed.
                    lock(&removable_packs).insert(*pack.id, Vec::new());
                } else if self.try_repair(salvage) {
                    lock(&removable_packs).insert(*pack.id, damage.lost_blobs);
                } else {
                    lock(&self.lost_blobs).extend(damage.lost_blobs);
                }
            }
            environment
                .progress(done_bytes.fetch_add(stored_size(pack), Ordering::Relaxed) + stored_size(pack), total_bytes);
            Ok(())
        })?;
        // An outage must not take packs out of the index.
        self.store.check_available()?;
        let removable_packs = std::mem::take(&mut *lock(&removable_packs));
        let remove = || index::remove_packs(self.repository, &removable_packs.keys().copied().collect());
        if !removable_packs.is_empty() && !self.try_repair(remove) {
            lock(&self.lost_blobs).extend(removable_packs.into_values().flatten());
        }
        Ok(total_bytes)
    }

    /// Indexes all intact packs that no readable index file lists, and removes the corrupt index files.
    fn replace_index_files(&self, unreadable: &[(Id, Error)]) {
        if unreadable.is_empty() {
            return;
        }
        for (id, error) in unreadable {
            self.report_file(FileType::Index, id, error);
        }
        self.try_repair(|| {
            let mut spare_packs = repair::find_recoverable_packs(self.repository, drop)?;
            spare_packs.marked_for_deletion.clear();
            spare_packs.recover(self.repository, &HashSet::new())?;
            // Without a readable index, the pack headers were the first evidence of whether packs are readable.
            self.store.check_available()?;
            for (id, _) in unreadable {
                if self.repository.is_corrupt(FileType::Index, id)? {
                    self.repository.store.remove(FileType::Index, id)?;
                }
            }
            Ok(())
        });
    }

    /// Returns the ids of the backups that cannot be restored completely.
    fn check_backups(&self, backups: &[Backup]) -> Result<Vec<String>> {
        let (mut damaged_backups, missing_blobs) = self.find_damaged(backups.iter())?;
        if !missing_blobs.is_empty() {
            // A prune that overlapped a backup, or a lost index file, leaves needed blobs in packs that are not live.
            let mut spare_packs = repair::find_recoverable_packs(self.repository, drop)?;
            spare_packs.retain_containing(&missing_blobs);
            if self.try_repair(|| spare_packs.recover(self.repository, &missing_blobs)) {
                damaged_backups = self.find_damaged(damaged_backups.into_iter().map(|(backup, _)| backup))?.0;
            }
        }
        let report = |(backup, error): (&Backup, Error)| {
            self.report(format!("backup {} of {}: {error}", backup.entry.info.id, backup.entry.info.label.subject()));
            backup.entry.info.id.clone()
        };
        Ok(damaged_backups.into_iter().map(report).collect())
    }

    fn find_damaged<'b>(&self, backups: impl Iterator<Item = &'b Backup>) -> Result<Findings<'b>> {
        let mut checker = Checker::open(&self.cached_repository)?;
        checker.lost_blobs = lock(&self.lost_blobs).clone();
        let (backups, mut damaged) = (backups.collect::<Vec<_>>(), Vec::new());
        let roots: Vec<Id> = backups.iter().map(|backup| backup.tree).collect();
        for (backup, finding) in backups.into_iter().zip(checker.check_each(&roots)?) {
            match finding {
                Some(error) if error.is_damage() => damaged.push((backup, error)),
                Some(error) => self.report(format!("backup {} was not verified: {error}", backup.entry.info.id)),
                None => {}
            }
        }
        Ok((damaged, checker.missing_blobs))
    }
}

/// The damaged backups with their first error, and the blobs that they lack.
type Findings<'b> = (Vec<(&'b Backup, Error)>, HashSet<BlobKey>);
