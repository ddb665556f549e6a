//! The steps of a repository's maintenance: verification, the copy job, retention and pruning.

use std::collections::{BTreeMap, BTreeSet};

use backup_protocol::{
    Access, LAST_MAINTENANCE_PREFIX, LedgerEntry, Operation, Presence, Response, Slice, Verification,
};
use consensus::backup::Catalog;
use statemachine::State;
use statemachine::backup::{
    BackupTaskOption, CopyJob, Maintenance, MaintenanceResult, Repository, RepositoryHealth, VerifyScope,
};
use storage::Error;
use storage::backup_worker::WorkerError;

use super::task::{BackupAttemptRunner, Result, is_unreachable, unexpected_response};
use super::{order, retention};
use crate::text;

/// The maintenance of an append-only repository is daily, and may fail once.
const EXTERNAL_MAINTENANCE_MAX_AGE_MS: u64 = 49 * 3_600_000;

impl BackupAttemptRunner<'_> {
    pub(crate) fn maintain(
        &self,
        state: &State,
        access: &Access,
        name: &str,
        work: Maintenance,
    ) -> Result<MaintenanceResult> {
        let mut result = MaintenanceResult::default();
        let mut has_damage = state.repository_health.get(name).is_some_and(|it| !it.damaged_backups.is_empty());
        if let Some(scope) = work.verify {
            let Response::Ledger(ledger) = self.call(access, Operation::Ledger)? else {
                return Err(unexpected_response());
            };
            result = to_maintenance_result(self.verify(state, access, name, scope, &ledger)?);
            has_damage = !result.damaged_backups.is_empty();
            if state.is_append_only(name) {
                result.error = self.check_external_maintenance(access, &ledger)?;
            }
        }
        let is_copy_only = work.verify.is_none() && !work.prune;
        let copy_error = match state.copy_job(name).filter(|_| work.expire) {
            Some(job) => self.copy(state, access, job, is_copy_only)?,
            None => None,
        };
        let free_result = match () {
            () if state.is_append_only(name) => Ok(()),
            // Retention would count a damaged backup, and could remove the last good one in its place.
            () if has_damage && (work.expire || work.prune) => {
                Err(Error::Rejected("no backup is removed while some are damaged; delete those".to_owned()).into())
            }
            () => self.free_space(state, access, name, work, &mut result),
        };
        match free_result {
            Err(error) if is_interruption(&error) => return Err(error),
            // There are no findings to report, and another host may reach the repository.
            Err(error) if work.verify.is_none() && is_unreachable(&error) => return Err(error),
            Err(error) => result.error = Some(text::detail(&error.to_string())),
            Ok(()) => result.error = result.error.take().or(copy_error),
        }
        Ok(result)
    }

    pub(crate) fn verify_or_salvage(&self, access: &Access, option: &BackupTaskOption) -> Result<MaintenanceResult> {
        let operation = match option.clone() {
            BackupTaskOption::VerifyBackup { backup } => Operation::VerifyBackup { backup },
            BackupTaskOption::SalvageBackup { backup } => Operation::Salvage { backup },
            BackupTaskOption::FullRead | BackupTaskOption::Object(_) => return Err(unexpected_response()),
        };
        match self.call(access, operation)? {
            Response::Verified(verification) => Ok(to_maintenance_result(verification)),
            Response::Stored(_) => Ok(MaintenanceResult::default()),
            _ => Err(unexpected_response()),
        }
    }

    /// A site without the repository's maintenance must not repair the index, and checks only its own backups. `ledger`
    /// is read first, so that a failure to read it discards no findings.
    fn verify(
        &self,
        state: &State,
        access: &Access,
        name: &str,
        scope: VerifyScope,
        ledger: &[LedgerEntry],
    ) -> Result<Verification> {
        let (expected, site) = (last_backups(state, name), order::site_id(state));
        let is_maintained_here = state.repositories.get(name).is_none_or(|it| it.runs_maintenance);
        let site_entries = || ledger.iter().filter(|it| it.info.label.site == site);
        let newest_by_vm: BTreeMap<_, _> = site_entries()
            .filter(|it| it.is_present() && it.salvaged_from.is_none())
            .map(|it| (&it.info.label.vm_id, it))
            .collect();
        let operation = match scope {
            _ if !is_maintained_here => {
                let damaged = state.repository_health.get(name).into_iter().flat_map(|it| &it.damaged_backups);
                let copies = newest_by_vm.values().filter(|it| it.original.is_some()).map(|it| &it.info.id);
                Operation::Check { backups: expected.keys().copied().chain(damaged).chain(copies).cloned().collect() }
            }
            VerifyScope::All => Operation::Verify { slice: Slice { index: 0, count: 1 } },
            VerifyScope::Slice(index) => Operation::Verify { slice: Slice { index, count: Repository::VERIFY_SLICES } },
        };
        let Response::Verified(mut verification) = self.call(access, operation)? else {
            return Err(unexpected_response());
        };

        let mut lost = BTreeMap::new();
        if ledger.iter().any(|it| it.presence == Presence::Missing) {
            // A user may have deleted some of them meanwhile.
            let Response::Backups(missing) = self.call(access, Operation::ListMissing)? else {
                return Err(unexpected_response());
            };
            let missing = missing.into_iter().filter(|it| is_maintained_here || it.label.site == site);
            lost.extend(missing.map(|it| (it.id, it.label.subject())));
        }
        // This also finds the backups that have no provenance, and those that another site has deleted.
        let current_fold = self.storage.log.fold();
        let present: BTreeSet<_> = ledger.iter().filter(|it| it.is_present()).map(|it| &it.info.id).collect();
        for (id, (subject, name, at_ms)) in last_backups(&current_fold.state, name) {
            // A restored log can name a backup that its site has since replaced.
            let is_replaced = newest_by_vm.get(&subject).is_some_and(|it| it.sort_time_ms() >= at_ms);
            if expected.contains_key(id) && !present.contains(id) && !is_replaced {
                lost.insert(id.clone(), format!("{} {name}", backup_protocol::subject_kind_name(&subject)));
            }
        }
        lost.retain(|id, _| !verification.damaged_backups.contains(id));
        for (id, subject) in lost {
            verification.problems.push(format!("backup {id} of {subject} is missing, but this site did not delete it"));
            verification.damaged_backups.push(id);
        }
        Ok(verification)
    }

    /// Returns an error if the locks of an append-only repository are not being extended.
    fn check_external_maintenance(&self, access: &Access, ledger: &[LedgerEntry]) -> Result<Option<String>> {
        let Response::SiteFiles(names) = self.call(access, Operation::SiteList)? else {
            return Err(unexpected_response());
        };
        let last_ms =
            names.iter().filter_map(|name| name.strip_prefix(LAST_MAINTENANCE_PREFIX)?.parse::<u64>().ok()).max();
        let since_ms = last_ms.or_else(|| ledger.iter().map(|it| it.info.label.at_ms).min());
        let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
        Ok(since_ms.filter(|at_ms| now_ms.abs_diff(*at_ms) > EXTERNAL_MAINTENANCE_MAX_AGE_MS).map(|_| {
            "`quorate backup repository maintain` has not succeeded in the last two days, so the locks are expiring"
                .to_owned()
        }))
    }

    /// Returns the error that it has reported. A lost source must not block the other steps of the maintenance.
    fn copy(&self, state: &State, target: &Access, job: &CopyJob, is_only_step: bool) -> Result<Option<String>> {
        let order = retention::retention_of_copy_job(state, job);
        let response = super::access(self.storage, &job.source).map_err(WorkerError::from).and_then(|source| {
            self.call(
                target,
                Operation::Copy { source: Box::new(source), site: order.site, retention: order.retention },
            )
        });
        let (backups, error) = match response {
            Ok(Response::Copied { backups, problems }) => {
                (backups, problems.first().map(|why| format!("cannot copy from repository {}: {why}", job.source)))
            }
            Ok(_) => return Err(unexpected_response()),
            Err(error) if is_only_step || is_interruption(&error) => return Err(error),
            Err(error) => (0, Some(error.to_string())),
        };
        let error = error.map(|why| text::detail(&why));
        self.report_copy(backups, error.clone())?;
        Ok(error)
    }

    /// A restored copy of a site labels its backups like the original, so each would expire those of the other. The site
    /// backup raises the alarm for that.
    fn is_only_writer(&self, state: &State, access: &Access, name: &str) -> Result<bool> {
        // The histories can be compared only after the first upload of a restored site.
        let awaits_upload = state.site_backup_repositories().any(|it| it == name && !state.site_backups.contains(it));
        if state.is_paused_after_restore() || (awaits_upload && !state.timelines.is_empty()) {
            return Ok(false);
        }
        let Response::SiteFiles(names) = self.call(access, Operation::SiteList)? else {
            return Err(unexpected_response());
        };
        Ok(Catalog::from_names(&names).conflicting_timelines(state).is_empty())
    }

    fn free_space(
        &self,
        state: &State,
        access: &Access,
        name: &str,
        work: Maintenance,
        result: &mut MaintenanceResult,
    ) -> Result<()> {
        let should_expire = work.expire && self.is_only_writer(&self.storage.log.fold().state, access, name)?;
        // `None` stands for the copy job.
        let schedules = state.backup_schedules.iter().map(|(schedule, _)| Some(schedule)).chain([None]);
        for schedule in schedules.filter(|_| should_expire) {
            // `state` is from before the verification, which can take hours.
            let current_state = &self.storage.log.fold().state;
            // A restore opens its backup once for each disk. The next maintenance applies the retention.
            if current_state.is_retention_suspended(name) {
                break;
            }
            let order = match schedule {
                Some(schedule)
                    if current_state.backup_schedules.get(schedule).is_some_and(|it| it.repository == name) =>
                {
                    retention::retention_of_schedule(current_state, schedule, None)
                }
                Some(_) => None,
                None => current_state.copy_job(name).map(|job| retention::retention_of_copy_job(current_state, job)),
            };
            let Some(order) = order else { continue };
            let Response::Expired { backups } = self.call(access, Operation::ApplyRetention(Box::new(order)))? else {
                return Err(unexpected_response());
            };
            result.expired_backups += backups.len() as u32;
        }
        if work.prune {
            let Response::Pruned { freed_bytes, stored_bytes } = self.call(access, Operation::Prune)? else {
                return Err(unexpected_response());
            };
            (result.freed_bytes, result.stored_bytes) = (freed_bytes, Some(stored_bytes));
        }
        Ok(())
    }
}

fn is_interruption(error: &WorkerError) -> bool {
    matches!(error, WorkerError::Died(_) | WorkerError::Stopped(Error::Interrupted))
}

fn to_maintenance_result(verification: Verification) -> MaintenanceResult {
    MaintenanceResult {
        verified_bytes: verification.read_bytes,
        problems: verification
            .problems
            .iter()
            .take(RepositoryHealth::PROBLEMS_MAX)
            .map(|it| text::detail(it))
            .collect(),
        damaged_backups: verification.damaged_backups.into_iter().take(RepositoryHealth::DAMAGED_MAX).collect(),
        ..MaintenanceResult::default()
    }
}

/// The backups that make VMs, templates and disks count as protected, each with the ID and the name of its subject, and
/// its time.
fn last_backups<'a>(state: &'a State, repository: &str) -> BTreeMap<&'a String, (String, &'a str, u64)> {
    let mut backups = BTreeMap::new();
    for ((vm, _), it) in state.protections.iter().filter(|((_, repository_name), _)| repository_name == repository) {
        let name = state.vms.get(vm).map_or("", |stored_vm| stored_vm.name.as_str());
        backups.extend(it.last.as_ref().map(|last| (&last.id, (vm.to_string(), name, last.at_ms))));
    }
    for ((object, _), it) in
        state.object_protections.iter().filter(|((_, repository_name), _)| repository_name == repository)
    {
        backups.extend(it.last.as_ref().map(|last| (&last.id, (object.to_string(), it.name.as_str(), last.at_ms))));
    }
    backups
}
