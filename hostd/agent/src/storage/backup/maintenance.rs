//! The steps of a repository's maintenance: verification, retention and pruning.

use std::collections::{BTreeMap, BTreeSet};

use backup_protocol::{Access, Operation, Response, Retention, Slice, Verification};
use consensus::backup::Catalog;
use hostd_api::backup::global_id;
use statemachine::backup::{
    BackupRetention, Maintenance, MaintenanceResult, Repository, RepositoryHealth, VerifyScope,
};
use statemachine::project::OwnedObject;
use statemachine::{State, VmId};
use storage::Error;
use storage::backup_worker::WorkerError;

use super::order;
use super::task::{Attempt, Result, is_unreachable, unexpected_response};
use crate::text;

impl Attempt<'_> {
    pub fn maintain(&self, state: &State, access: &Access, name: &str, work: Maintenance) -> Result<MaintenanceResult> {
        let mut result = MaintenanceResult::default();
        let mut has_damage = state.repository_health.get(name).is_some_and(|it| !it.damaged_backups.is_empty());
        if let Some(scope) = work.verify {
            let found = self.verify(state, access, name, scope)?;
            result.verified_bytes = found.read_bytes;
            result.problems =
                found.problems.iter().take(RepositoryHealth::PROBLEMS_MAX).map(|it| text::detail(it)).collect();
            result.damaged_backups = found.damaged_backups.into_iter().take(RepositoryHealth::DAMAGED_MAX).collect();
            has_damage = !result.damaged_backups.is_empty();
        }
        // Retention would count a damaged backup, and could remove the last good one in its place.
        let freed = match has_damage && (work.expire || work.prune) {
            true => Err(Error::Refused("no backup is removed while some are damaged; delete those".to_owned()).into()),
            false => self.free_space(state, access, name, work, &mut result),
        };
        match freed {
            Err(error @ (WorkerError::Died(_) | WorkerError::Stopped(Error::Interrupted))) => return Err(error),
            // There are no findings to report, and another host may reach the repository.
            Err(error) if work.verify.is_none() && is_unreachable(&error) => return Err(error),
            other => result.error = other.err().map(|error| text::detail(&error.to_string())),
        }
        Ok(result)
    }

    /// A site without the repository's maintenance must not repair the index, and checks only what its status rests on.
    fn verify(&self, state: &State, access: &Access, name: &str, scope: VerifyScope) -> Result<Verification> {
        let expected = last_backups(state, name);
        let operation = match scope {
            _ if state.repositories.get(name).is_some_and(|it| !it.maintenance) => {
                let damaged = state.repository_health.get(name).into_iter().flat_map(|it| &it.damaged_backups);
                Operation::Check { backups: expected.keys().copied().chain(damaged).cloned().collect() }
            }
            VerifyScope::All => Operation::Verify { slice: Slice { index: 0, count: 1 } },
            VerifyScope::Slice(index) => Operation::Verify { slice: Slice { index, count: Repository::SLICES } },
        };
        // Listed first, so that a failed listing discards no findings.
        let Response::Backups(listed) = self.call(access, Operation::List)? else { return Err(unexpected_response()) };
        let Response::Verified(mut found) = self.call(access, operation)? else { return Err(unexpected_response()) };
        let site = order::site_id(state);
        let own = listed.iter().filter(|it| it.label.site == site);
        let newest_ms: BTreeMap<_, _> = own.map(|it| (&it.label.vm_id, it.label.at_ms)).collect();
        let known: BTreeSet<_> = listed.iter().map(|it| &it.id).chain(&found.damaged_backups).cloned().collect();
        // A user may have deleted a backup meanwhile, and the listing lacks one that was made since.
        let current = self.storage.log.fold();
        for (id, (vm, at_ms)) in last_backups(&current.state, name) {
            // A restored log can name a backup that its site has since replaced.
            let is_replaced = newest_ms.get(&vm.to_string()).is_some_and(|newest_ms| *newest_ms > at_ms);
            if expected.contains_key(id) && !known.contains(id) && !is_replaced {
                let vm = current.state.vms.get(&vm).map_or("", |it| &it.name);
                found.problems.push(format!("backup {id} of VM {vm} is missing, but this site did not delete it"));
                found.damaged_backups.push(id.clone());
            }
        }
        Ok(found)
    }

    /// A restored copy of a site labels its backups like the original, so each would expire those of the other. The site
    /// backup raises the alarm for that.
    fn is_only_writer(&self, state: &State, access: &Access, name: &str) -> Result<bool> {
        // The histories can be compared only after the first upload of a restored site.
        let awaits_upload = state.site_backup_repositories().any(|it| it == name && !state.site_backups.contains(it));
        if state.is_on_hold() || (awaits_upload && !state.histories.is_empty()) {
            return Ok(false);
        }
        let Response::SiteFiles(names) = self.call(access, Operation::SiteList)? else {
            return Err(unexpected_response());
        };
        Ok(Catalog::of(&names).conflicts_with(state).is_empty())
    }

    fn free_space(
        &self,
        state: &State,
        access: &Access,
        name: &str,
        work: Maintenance,
        result: &mut MaintenanceResult,
    ) -> Result<()> {
        let expire = work.expire && self.is_only_writer(&self.storage.log.fold().state, access, name)?;
        for (schedule, _) in state.backup_schedules.iter().filter(|_| expire) {
            // `state` is from before the verification, which can take hours.
            let current = &self.storage.log.fold().state;
            // A restore opens its backup once for each disk. The next maintenance applies the retention.
            if current.is_retention_suspended(name) {
                break;
            }
            let Some(definition) = current.backup_schedules.get(schedule).filter(|it| it.repository == name) else {
                continue;
            };
            let (BackupRetention { last, daily, weekly, monthly, yearly }, zone) =
                (definition.keep, definition.zone.clone());
            let retention = Retention { last, daily, weekly, monthly, yearly, zone };
            let (site, schedule) = (order::site_id(state), schedule.clone());
            // A deleted schedule of another owner may have left backups under the same name.
            let expire = match current.recorded_owner(&OwnedObject::BackupSchedule(schedule.clone())) {
                Some(owner) => {
                    Operation::ExpireOfProject { site, schedule, project: global_id(current, owner.0), retention }
                }
                None => Operation::Expire { site, schedule, retention },
            };
            let Response::Expired { backups } = self.call(access, expire)? else { return Err(unexpected_response()) };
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

/// The backups that make VMs count as protected, each with its VM and its time.
fn last_backups<'a>(state: &'a State, repository: &str) -> BTreeMap<&'a String, (VmId, u64)> {
    let protections = state.protections.iter().filter(|((_, name), _)| name == repository);
    protections.filter_map(|((vm, _), it)| it.last.as_ref().map(|last| (&last.id, (*vm, last.at_ms)))).collect()
}
