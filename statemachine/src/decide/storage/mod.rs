//! Validation of storage commands ([`crate::storage`]).
//!
//! Most user requests ([`domain`], [`disk`], [`snapshot`], [`template`], [`pool`]) create a [`job`]. [`attempt`] turns
//! the job's next step into tasks for a host, and [`outcome`] turns that host's report into events. [`attach`] has the
//! storage checks for VM commands, and [`import`] imports the contents of a domain. All of them emit their events into
//! a [`draft::Draft`].

pub(super) mod attach;
mod attempt;
pub(super) mod backup;
mod ceph;
pub(super) mod direct_lun;
mod disk;
mod disk_id;
pub(super) mod disk_settings;
mod domain;
mod draft;
mod encryption;
mod generation;
mod image_source;
mod import;
mod import_snapshots;
mod job;
pub(super) mod mirror;
mod outcome;
mod overwrite;
pub(super) mod passthrough;
mod pool;
pub(super) mod registered_lun;
mod reservation;
mod snapshot;
mod snapshot_disks;
mod sparsify;
mod template;
mod tpm;

use self::disk_settings::are_manager_editable;
use self::draft::Draft;
pub(super) use self::job::{fence_attempts, host_removal_events};
use super::table::command_table;
use super::{Context, Decided};
use crate::command::{Actor, CloneSource, DiskOrigin, StorageCommand, StorageReport, VmSpecChange};
use crate::event::{Event, JobOwnerRecorded};
use crate::ids::{ClusterId, DomainId, HostId};
use crate::rejection::Rejection;
use crate::settings::DiskSetting;
use crate::state::State;
use crate::storage::{DomainRecord, JobId, JobKind};

type RuleResult<T = ()> = Result<T, Rejection>;

pub(super) fn dispatch(context: &Context<'_>, command: &StorageCommand) -> RuleResult<Decided> {
    Draft::decide(context, |draft| run_rule(draft, command))
}

command_table! {
    fn run_rule(draft: &mut Draft<'_>, &StorageCommand) -> RuleResult;

    DomainAdd { domain, name, location: place, secret, generation }: level 11 max(place.feature_level()), role Admin
        => domain::add(draft, *domain, name, place, secret.clone(), *generation);
    DomainSetLayout { domain, luns, layout }: level 11, role Admin => domain::set_layout(draft, *domain, luns, layout);
    DomainImportRecords { domain, items }:
        level 11 max(items.iter().map(DomainRecord::feature_level).fold(0, u32::max)), role Admin
        => import::import_items(draft, *domain, items);
    DomainChange { domain, change }: level 11, role Admin, storage_roles change_domain(*domain, change)
        => domain::change(draft, *domain, change);
    DomainRemove { domain, force }: level 11, role Admin => domain::remove(draft, *domain, *force);
    DomainSetPortals { domain, portals }: level 12, role Admin => domain::set_portals(draft, *domain, portals);
    DomainGrow { domain, extents }: level 12, role Admin => domain::grow(draft, *domain, extents);
    DomainSetReservations { domain, is_enabled }: level 13, role Admin => reservation::set(draft, *domain, *is_enabled);
    DomainSetEncryption { domain, by_default }: level 13, role Admin
        => encryption::set_default(draft, *domain, *by_default);
    DomainSetKey { domain, key }: level 13, role Admin => encryption::supply_key(draft, *domain, key);
    DomainDeleteUnused { domain }: level 11, role Leader => domain::delete_unused_volumes(draft, *domain);

    DiskCreate { disk, from: from @ DiskOrigin::Blank }:
        level 11, role Admin, permission DiskManage, scope new_object(None), storage_roles create_disk(disk.domain),
        isolation domain(disk.domain)
        => disk::create(draft, disk, from);
    DiskCreate { disk, from: from @ (DiskOrigin::Upload(_) | DiskOrigin::Copy(_)) }:
        level 11, role Admin, scope new_image(from), isolation domain(disk.domain)
        => disk::create(draft, disk, from);
    DiskCreate { disk, from: from @ DiskOrigin::BlankIso }:
        level 12, role Admin, scope new_image(from), isolation domain(disk.domain)
        => disk::create(draft, disk, from);
    DiskCreate { disk, from: from @ DiskOrigin::Snapshot { .. } }:
        level 13, role Admin, scope new_image(from), isolation domain(disk.domain)
        => disk::create(draft, disk, from);
    DiskChange { disk, name, wipe }: level 11, role Admin, scope owner()
        => disk::change(draft, *disk, name.as_deref(), *wipe);
    DiskSettingsChange { disk, name: None, wipe: None, settings }:
        level 14 max(DiskSetting::feature_level(settings)), role Admin,
        permission DiskManage if are_manager_editable(settings), scope disk_settings(*disk, settings),
        storage_roles change_disk_settings(*disk, settings)
        => disk_settings::change(draft, *disk, settings);
    DiskSettingsChange { disk, name, wipe, settings }:
        level 14 max(DiskSetting::feature_level(settings)), role Admin, scope owner()
        => disk::change(draft, *disk, name.as_deref(), *wipe)
            .and_then(|()| disk_settings::change(draft, *disk, settings));
    DiskResize { disk, bytes }:
        level 11, role Admin, permission DiskManage, scope disk(*disk), storage_roles manage_disk(*disk)
        => disk::resize(draft, *disk, *bytes);
    DiskSparsify { disk }:
        level 13, role Admin, permission DiskManage, scope disk(*disk), storage_roles manage_disk(*disk)
        => sparsify::submit_job(draft, *disk);
    DiskRemove { disk }:
        level 11, role Admin, permission DiskManage, scope disk(*disk), storage_roles manage_disk(*disk)
        => disk::remove(draft, *disk);
    DiskRemoveWithSnapshots { disk }: level 13, role Admin, scope disk(*disk)
        => snapshot_disks::remove_with_snapshots(draft, *disk);
    DiskMove { disk, domain }: level 11, role Admin, scope owner(), storage_roles move_disk(*disk, *domain)
        => disk::move_disk(draft, *disk, *domain);
    DiskOverwrite { disk }: level 12, role Admin, scope owner() => overwrite::begin(draft, *disk, None);
    DiskOverwriteWith { disk, mode }: level 13, role Admin, scope owner() => overwrite::begin(draft, *disk, Some(*mode));
    DiskOverwriteCommit { job }: level 12, role Admin, scope owner() => overwrite::commit(draft, *job);
    DiskMerge { disk }: level 11, role Leader => disk::merge(draft, *disk);
    DiskAdopt { vm, domain }: level 11, role Admin => disk::adopt(draft, *vm, *domain);

    // Only a site admin may make a host open a URL.
    ImageSourceCreate { name, url, checksum_url, domain, schedule }: level 13, role Admin
        => image_source::create(draft, name, url, checksum_url.as_ref(), *domain, *schedule);
    ImageSourceChange { name, change }: level 13, role Admin => image_source::change(draft, name, change);
    ImageSourceRemove { name }: level 13, role Admin => image_source::remove(draft, name);
    ImageRefreshRequest { name }: level 13, role Admin => image_source::request_refresh(draft, name);
    ImageRefreshStart { name }: level 13, role Leader => image_source::start_refresh(draft, name);
    ImageRefreshEnd { name, disk, outcome }: level 13, role Leader => image_source::end_refresh(draft, name, *disk, outcome);

    SnapshotCreate { vm, name, note, memory }:
        level 11, role AdminOrLeader, permission VmSnapshot, scope persistent_change(*vm)
        => snapshot::create(draft, *vm, name.as_deref(), note, *memory);
    SnapshotCreatePartial { vm, name, note, memory, disks }:
        level 13, role Admin, permission VmSnapshot, scope persistent_change(*vm)
        => snapshot::create_partial(draft, *vm, name.as_deref(), note, *memory, disks);
    SnapshotRemoveDisk { vm, snapshot, disk }: level 13, role Admin, permission VmSnapshot, scope persistent_change(*vm)
        => snapshot_disks::remove(draft, *vm, *snapshot, *disk);
    SnapshotRestore { vm, snapshot, preview, memory }:
        level 11, role Admin, permission VmSnapshot, scope restore(*vm, *snapshot), isolation restore(*vm, *snapshot)
        => snapshot::restore(draft, *vm, *snapshot, *preview, *memory);
    SnapshotRemove { vm, snapshot }: level 11, role AdminOrLeader, permission VmSnapshot, scope persistent_change(*vm)
        => snapshot::remove(draft, *vm, *snapshot);
    SnapshotSchedule { vm, schedule }: level 11, role Admin, permission VmSnapshot, scope persistent_change(*vm)
        => snapshot::set_schedule(draft, *vm, *schedule);

    TemplateCreate { name, note, from, domain, seal }:
        level 11, role Admin, permission TemplateManage, scope new_template(*from), isolation copy(*from, *domain)
        => template::create(draft, name, note, *from, *domain, *seal);
    TemplateRemove { template }:
        level 11, role Admin, permission TemplateManage, storage_roles manage_template(*template)
        => template::remove(draft, *template);
    VmClone { name, from, full, domain, change }:
        level 11 max(change.feature_level()), role Admin, permission VmCreate, scope clone_vm(None, *from, change),
        storage_roles clone_vm(*from, *domain, change), isolation clone_vm(None, *from, *domain, change)
        => template::clone(draft, None, name, *from, *full, *domain, change)
            .map(|vm| template::grant_to_creator(draft, vm))
            .map(|()| tpm::reset(draft));

    PoolSet { name, pool }:
        level 11, role Admin, scope explicit_project(), isolation copy(CloneSource::Template(pool.template), None)
        => pool::set(draft, name, *pool);
    PoolRemove { name }: level 11, role Admin, scope owner() => pool::remove(draft, name);
    PoolAllocateVm { name }: level 11, role Operator, scope pool(name) => pool::allocate_vm(draft, name);
    PoolFill { name }: level 11, role Leader => pool::fill(draft, name);
    PoolResetVm { vm }: level 11, role Leader => pool::reset_stateless_vm(draft, *vm);

    // `vm create` cancels the creation of its disks when the definition is rejected.
    JobCancel { job }:
        level 11, role AdminOrLeader, permission DiskManage if is_create_job(*job), scope job(*job)
        => job::cancel(draft, *job);
    Report { host, report: report @ (StorageReport::Reservation { .. } | StorageReport::KeyCreated { .. }) }:
        level 13, role Host(*host)
        => handle_report(draft, *host, report);
    Report { host, report: report @ StorageReport::SealingKeysStored }: level 14, role Host(*host)
        => handle_report(draft, *host, report);
    Report { host, report }: level 11, role Host(*host) => handle_report(draft, *host, report);
}

fn is_create_job(state: &State, job: JobId) -> bool {
    state.jobs.get(&job).is_some_and(|job| job.kind == JobKind::Create)
}

pub(super) fn clone_into(
    context: &Context<'_>,
    cluster: Option<ClusterId>,
    name: &str,
    from: CloneSource,
    full: bool,
    domain: Option<DomainId>,
    change: &VmSpecChange,
) -> RuleResult<Decided> {
    Draft::decide(context, |draft| {
        template::clone(draft, cluster, name, from, full, domain, change).map(|_| tpm::reset(draft))
    })
}

/// A failed job has deleted its product, so nothing else would tell which user may see its error.
pub(super) fn record_job_owner(context: &Context<'_>, events: &mut Vec<Event>) {
    let Actor::User { name, .. } = &context.request.actor else { return };
    let submitted_job =
        events.iter().find_map(|event| if let Event::JobOrdered(e) = event { Some(e.job) } else { None });
    let job = submitted_job.filter(|_| context.roles_unless_site_admin().is_some());
    events.extend(job.map(|job| JobOwnerRecorded { job, user: name.clone() }.into()));
}

fn handle_report(draft: &mut Draft<'_>, host: HostId, report: &StorageReport) -> RuleResult {
    match report {
        StorageReport::Reachability { domain, error } => {
            domain::report_reachability(draft, host, *domain, error.clone())
        }
        StorageReport::Space { domain, space } => domain::report_space(draft, host, *domain, *space),
        StorageReport::RequestGeneration { domain } => domain::renew_ownership(draft, host, *domain),
        StorageReport::Detached { domain, generation } => domain::report_detached(draft, host, *domain, *generation),
        StorageReport::StaleWriteRejected { domain, generation } => {
            domain::record_stale_write(draft, host, *domain, *generation)
        }
        StorageReport::RequestAttempt { job } => attempt::begin_attempt(draft, host, *job),
        StorageReport::Progress { attempt_id, progress } => {
            attempt::record_progress(draft, host, *attempt_id, *progress)
        }
        StorageReport::RequestExtend { volume, bytes } => attempt::extend_volume(draft, host, *volume, *bytes),
        StorageReport::Synchronized { attempt_id } => mirror::report_synchronized(draft, host, *attempt_id),
        StorageReport::Reservation { domain, report } => reservation::handle_report(draft, host, *domain, report),
        StorageReport::KeyCreated { domain, key } => encryption::set_key_if_absent(draft, *domain, key),
        StorageReport::SealingKeysStored => encryption::record_key_holder(draft, host),
        StorageReport::Ended { attempt_id, outcome } => {
            outcome::report_attempt_ended(draft, host, *attempt_id, outcome)
        }
    }
}
