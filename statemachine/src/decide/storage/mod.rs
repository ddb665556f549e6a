//! Validation of storage commands ([`crate::storage`]).
//!
//! Most user requests ([`domain`], [`disk`], [`snapshot`], [`template`], [`pool`]) create a [`job`]. [`attempt`] turns
//! the job's next step into tasks for a host, and [`outcome`] turns that host's report into events. [`attach`] has the
//! storage checks for VM commands, and [`stock`] imports the contents of a domain. All of them emit their events into a
//! [`draft::Draft`].

pub(super) mod attach;
mod attempt;
pub(super) mod backup;
mod disk;
mod domain;
mod draft;
mod generation;
mod job;
pub(super) mod mirror;
mod outcome;
mod overwrite;
mod pool;
mod snapshot;
mod stock;
mod stock_snapshots;
mod template;

use self::draft::Draft;
pub(super) use self::job::{fence, forget_host};
use super::{Context, Decided};
use crate::command::{Actor, Original, StorageCommand, StorageReport, VmSpecChange};
use crate::event::{Event, JobOwnerRecorded};
use crate::ids::{ClusterId, DomainId, HostId};
use crate::rejection::Rejection;
use crate::state::INVENTORY_LEVEL;

type RuleResult<T = ()> = Result<T, Rejection>;

pub(super) fn dispatch(context: &Context<'_>, command: &StorageCommand) -> RuleResult<Decided> {
    use StorageCommand::*;
    Draft::decide(context, |draft| match command {
        DomainAdd { domain, name, place, secret, generation } => {
            domain::add(draft, *domain, name, place, secret.clone(), *generation)
        }
        DomainLayOut { domain, luns, layout } => domain::lay_out(draft, *domain, luns, layout),
        DomainStock { domain, items } => stock::import_items(draft, *domain, items),
        DomainChange { domain, change } => domain::change(draft, *domain, change),
        DomainRemove { domain, force } => domain::remove(draft, *domain, *force),
        DomainSetPortals { domain, portals } => domain::set_portals(draft, *domain, portals),
        DomainGrow { domain, extents } => domain::grow(draft, *domain, extents),
        DomainSweep { domain } => domain::sweep(draft, *domain),
        DiskCreate { disk, from } => disk::create(draft, disk, from),
        DiskChange { disk, name, wipe } => disk::change(draft, *disk, name.as_deref(), *wipe),
        DiskResize { disk, bytes } => disk::resize(draft, *disk, *bytes),
        DiskMove { disk, domain } => disk::relocate(draft, *disk, *domain),
        DiskRemove { disk } => disk::remove(draft, *disk),
        DiskOverwrite { disk } => overwrite::begin(draft, *disk),
        DiskOverwriteCommit { job } => overwrite::commit(draft, *job),
        DiskMerge { disk } => disk::merge(draft, *disk),
        DiskAdopt { vm, domain } => disk::adopt(draft, *vm, *domain),
        SnapshotCreate { vm, name, note, memory } => snapshot::create(draft, *vm, name.as_deref(), note, *memory),
        SnapshotRestore { vm, snapshot, preview, memory } => {
            snapshot::restore(draft, *vm, *snapshot, *preview, *memory)
        }
        SnapshotRemove { vm, snapshot } => snapshot::remove(draft, *vm, *snapshot),
        SnapshotSchedule { vm, schedule } => snapshot::schedule(draft, *vm, *schedule),
        TemplateCreate { name, note, from, domain, seal } => template::create(draft, name, note, *from, *domain, *seal),
        TemplateRemove { template } => template::remove(draft, *template),
        VmClone { name, from, full, domain, change } => {
            let vm = template::clone(draft, None, name, *from, *full, *domain, change)?;
            template::grant_to_creator(draft, vm);
            Ok(())
        }
        PoolSet { name, pool } => pool::set(draft, name, *pool),
        PoolRemove { name } => pool::remove(draft, name),
        PoolTake { name } => pool::take(draft, name),
        PoolFill { name } => pool::fill(draft, name),
        PoolRefresh { vm } => pool::refresh(draft, *vm),
        JobCancel { job } => job::cancel(draft, *job),
        Report { host, report } => handle_report(draft, *host, report),
    })
}

pub(super) fn clone_into(
    context: &Context<'_>,
    cluster: Option<ClusterId>,
    name: &str,
    from: Original,
    full: bool,
    domain: Option<DomainId>,
    change: &VmSpecChange,
) -> RuleResult<Decided> {
    Draft::decide(context, |draft| template::clone(draft, cluster, name, from, full, domain, change).map(drop))
}

/// A failed job has deleted its product, so nothing else would tell which user may see its error.
pub(super) fn record_job_owner(context: &Context<'_>, events: &mut Vec<Event>) {
    let Actor::User { name, .. } = &context.request.actor else { return };
    let ordered = events.iter().find_map(|event| if let Event::JobOrdered(e) = event { Some(e.job) } else { None });
    let job = ordered.filter(|_| context.level() >= INVENTORY_LEVEL && context.narrow_roles().is_some());
    events.extend(job.map(|job| JobOwnerRecorded { job, user: name.clone() }.into()));
}

fn handle_report(draft: &mut Draft<'_>, host: HostId, report: &StorageReport) -> RuleResult {
    match report {
        StorageReport::Reach { domain, trouble: error } => {
            domain::report_reachability(draft, host, *domain, error.clone())
        }
        StorageReport::Space { domain, space } => domain::space(draft, host, *domain, *space),
        StorageReport::Keep { domain } => domain::renew_ownership(draft, host, *domain),
        StorageReport::Detached { domain, generation } => domain::detached(draft, host, *domain, *generation),
        StorageReport::Refused { domain, generation } => domain::record_stale_write(draft, host, *domain, *generation),
        StorageReport::Take { job } => attempt::take(draft, host, *job),
        StorageReport::Progress { token, progress } => attempt::progress(draft, host, *token, *progress),
        StorageReport::Grow { volume, bytes } => attempt::grow(draft, host, *volume, *bytes),
        StorageReport::Synchronized { token } => mirror::synchronized(draft, host, *token),
        StorageReport::Ended { token, outcome } => outcome::ended(draft, host, *token, outcome),
    }
}
