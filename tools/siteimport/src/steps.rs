//! The steps that move VMs. Each claims a group of VMs, works on it, and cleans up whatever the result.

use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{select_all, try_join_all};
use hostd_api::display::printable;
use hostd_api::routes;
use hostd_api::site_import::VmImportPhase::{Copying, Creating, CuttingOver, Moved, RollingBack};
use hostd_api::site_import::VmImportRemove;
use statemachine::storage::format_size;
use tokio::sync::watch;
use uuid::Uuid;

use crate::claim::Claim;
use crate::selection::{self, Selection};
use crate::source::ChangeTracking;
use crate::throttle::Throttle;
use crate::{Error, Reporter, Result, Source, Target};

pub struct Options {
    pub selection: Selection,
    /// How many VMs, or groups that move together, are worked on at once.
    pub parallel: NonZeroUsize,
    /// It does not apply while a VM is down.
    pub bytes_per_second: Option<NonZeroU64>,
    /// Compare whole disks, and not only what has changed.
    pub verify_all: bool,
    /// Ignore what was copied before.
    pub full: bool,
    /// Copy over disks that a guest may have written here before a rollback or a site restore.
    pub overwrite: bool,
    /// Roll back VMs that have run here.
    pub discard_changes: bool,
    pub split_groups: bool,
    pub shutdown_timeout: Duration,
    /// Power off a guest after `shutdown_timeout`.
    pub power_off: bool,
    /// Becomes true when the operator interrupts the step.
    pub interrupted: watch::Receiver<bool>,
}

pub(crate) struct ImportRun<'a, S> {
    pub(crate) source: &'a S,
    pub(crate) target: &'a Target,
    pub(crate) options: &'a Options,
    pub(crate) reporter: &'a Reporter,
    pub(crate) throttle: Throttle,
}

pub(crate) struct VmResult {
    pub(crate) text: Result<String>,
    pub(crate) downtime_ms: Option<u64>,
}

impl VmResult {
    pub(crate) fn without_downtime(text: Result<String>) -> VmResult {
        VmResult { text, downtime_ms: None }
    }
}

#[derive(Clone, Copy)]
enum Step {
    Sync,
    Cutover,
    Rollback,
}

/// Copies the disks of VMs that keep running on the source.
pub async fn sync(source: &impl Source, target: &Target, options: &Options, reporter: &Reporter) -> Result {
    ImportRun::new(source, target, options, reporter).run_step(Step::Sync).await
}

/// Stops VMs on the source, copies their last changes, and starts them here.
pub async fn cutover(source: &impl Source, target: &Target, options: &Options, reporter: &Reporter) -> Result {
    ImportRun::new(source, target, options, reporter).run_step(Step::Cutover).await
}

/// Stops VMs here, and starts them on the source as they were at their cutover.
pub async fn rollback(source: &impl Source, target: &Target, options: &Options, reporter: &Reporter) -> Result {
    ImportRun::new(source, target, options, reporter).run_step(Step::Rollback).await
}

/// Forgets the import of VMs that have moved, which ends the way back. With `force` also that of other VMs, which the
/// site then starts with whatever their disks hold. It needs only the name of the source, which may be gone.
pub async fn finish(source: &str, target: &Target, selection: &Selection, force: bool, reporter: &Reporter) -> Result {
    let records = selection::load_records(target, source).await?;
    let selected = selection::select(target, &records, selection, &[Moved]).await?;
    for record in records.iter().filter(|it| selected.contains(&it.vm)) {
        if record.phase != Moved && !force && crate::error::if_found(target.vm(record.vm).await)?.is_some() {
            let why = "it has not moved; run `cutover`, delete it here, or if the source is gone, add --force";
            reporter.report_outcome("vm", &record.name, &Err(Error::failed(why)));
            continue;
        }
        let deleted =
            target.client.call(routes::vm_imports_remove(&record.vm.to_string(), &VmImportRemove { force })).await;
        reporter.report_outcome(
            "vm",
            &record.name,
            &deleted.map(|_| "the import is finished".to_owned()).map_err(Error::from),
        );
    }
    Ok(())
}

impl<'a, S: Source> ImportRun<'a, S> {
    fn new(source: &'a S, target: &'a Target, options: &'a Options, reporter: &'a Reporter) -> ImportRun<'a, S> {
        ImportRun { source, target, options, reporter, throttle: Throttle::new(options.bytes_per_second) }
    }

    async fn run_step(&self, step: Step) -> Result {
        let records = selection::load_records(self.target, self.source.name()).await?;
        let (phases, mut constraints): (&[_], _) = match step {
            Step::Sync => (&[Creating, Copying], Vec::new()),
            Step::Cutover => (&[Creating, Copying, CuttingOver, Moved], selection::shared_disk_constraints(&records)),
            Step::Rollback => (&[CuttingOver, Moved, RollingBack], selection::shared_disk_constraints(&records)),
        };
        if matches!(step, Step::Cutover) && !self.options.split_groups {
            constraints.extend(selection::affinity_constraints(self.target, &records).await?);
        }
        let selected = selection::select(self.target, &records, &self.options.selection, phases).await?;
        let names: std::collections::BTreeMap<_, _> = records.iter().map(|it| (it.vm, &it.name)).collect();
        let names = &names;
        let run_group = |group: Vec<Uuid>| async move {
            let results = self.with_claims(step, &group).await.unwrap_or_else(|error| {
                let group_note = if group.len() > 1 { " (it moves together with other VMs)" } else { "" };
                group
                    .iter()
                    .map(|_| VmResult::without_downtime(Err(Error::failed(format!("{error}{group_note}")))))
                    .collect()
            });
            for (vm, result) in group.iter().zip(results) {
                self.reporter.report_outcome_with_downtime("vm", names[vm], &result.text, result.downtime_ms);
            }
        };
        let groups = futures::stream::iter(selection::group_by_constraints(&records, &selected, &constraints)?);
        let groups = groups.take_while(|_| std::future::ready(!*self.options.interrupted.borrow()));
        groups.for_each_concurrent(self.options.parallel.get(), run_group).await;
        if *self.options.interrupted.borrow() { Err(interrupted_error()) } else { Ok(()) }
    }

    async fn with_claims(&self, step: Step, group: &[Uuid]) -> Result<Vec<VmResult>> {
        let claims = try_join_all(group.iter().map(|vm| Claim::acquire(self.target, *vm))).await?;
        let renewals = select_all(claims.iter().map(|claim| Box::pin(claim.renew())));
        let mut interrupted = self.options.interrupted.clone();
        let work = async {
            let result = tokio::select! {
                result = self.execute_step(step, &claims) => result,
                Ok(_) = interrupted.wait_for(|is_set| *is_set) => Err(interrupted_error()),
            };
            if result.as_ref().is_ok_and(|results| results.iter().all(|it| it.text.is_ok())) {
                return result;
            }
            for (index, claim) in claims.iter().enumerate() {
                let failure = result.as_ref().map_or_else(Some, |results| results[index].text.as_ref().err());
                let summary = failure.map(|error| format!("failed: {:.240}", printable(&error.to_string())));
                // The next run repeats a cleanup that fails.
                if claim.update(|record| summary.iter().for_each(|it| record.summary.clone_from(it))).await.is_ok() {
                    let _ = self.clean_up(claim).await;
                }
            }
            result
        };
        let result = tokio::select! {
            result = work => result,
            (Err(error), ..) = renewals => Err(error),
        };
        for claim in &claims {
            // A claim that is not released expires.
            let _ = claim.release().await;
        }
        result
    }

    async fn execute_step(&self, step: Step, group: &[Claim<'_>]) -> Result<Vec<VmResult>> {
        for claim in group {
            match claim.record().phase {
                Creating => return Err(Error::failed("`apply` has not finished creating it; run `apply` again")),
                // Its jobs are no longer the importer's.
                Moved => {}
                Copying | CuttingOver | RollingBack => {
                    self.clean_up(claim).await?;
                    if self.options.full {
                        claim.update(|record| record.progress.reset_copy_progress()).await?;
                    }
                }
            }
        }
        match step {
            Step::Sync => Ok(vec![VmResult::without_downtime(self.sync(&group[0]).await)]),
            Step::Cutover => self.cut_over(group).await,
            Step::Rollback => self.roll_back(group).await,
        }
    }

    async fn sync(&self, claim: &Claim<'_>) -> Result<String> {
        match claim.record().phase {
            Copying => {}
            Moved => return Err(Error::failed("it has moved to this site, so there is nothing to copy")),
            _ => return Err(Error::failed("its cutover or rollback was interrupted; repeat that step")),
        }
        let (bytes, vm) = self.copy_while_running(claim, self.options.verify_all).await?;
        let untracked_disks: Vec<_> =
            vm.disks.iter().filter(|it| it.tracking != ChangeTracking::On).map(|it| &*it.name).collect();
        let mut text = format!("copied and verified {}", format_size(bytes));
        if !untracked_disks.is_empty() {
            text += &format!(
                "; the cutover has to copy {} disks in full: {:.150}",
                untracked_disks.len(),
                untracked_disks.join(", ")
            );
        }
        let summary = printable(&text);
        claim.update(|record| record.summary.clone_from(&summary)).await.map(|()| text)
    }
}

fn interrupted_error() -> Error {
    Error::failed("the step was interrupted; repeat the command to continue")
}
