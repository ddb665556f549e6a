//! Monitors one storage domain from this host.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use statemachine::command::StorageReport;
use statemachine::state::Sealed;
use statemachine::storage::{Domain, DomainId, DomainPlace, Space, VolumeId, disks_of};
use statemachine::{HostId, Seq, State};
use storage::ceph::CephDomain;
use storage::lun::{self, PathCount};
use storage::medium::{self, Access};
use storage::store::Store;
use storage::{Error, Result};

use super::metadata_owner::MetadataOwner;
use super::rollback::RollbackCheck;
use super::{Storage, locked, lun_logins};
use crate::background::{Pass, PassResult};
use crate::power::secrets;
use crate::text;

const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// The same interval as in oVirt.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Between two queries of multipathd's settings.
const QUEUEING_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Storage that takes longer to respond counts as unreachable.
const IO_TIMEOUT: Duration = Duration::from_secs(30);
/// A device that has not been used for this long is removed.
const DEVICE_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Default)]
pub(super) struct DomainHealth {
    /// `None` until reachability is known. A single failed probe does not count.
    probe_result: Option<std::result::Result<(), String>>,
    /// When the thread's current storage access started.
    busy_since: Option<Instant>,
    probe_duration: Duration,
    /// The domain's metadata is current up to this seq.
    pub(super) metadata_seq: Seq,
    /// The error of the last metadata write.
    pub(super) metadata_error: Option<String>,
    pub(super) paths: Option<PathCount>,
    /// A multipath map of the domain that queues I/O forever.
    pub(super) unlimited_queue_map: Option<String>,
    /// The name of a host that this host has failed to evict, and the error.
    pub(super) eviction_error: Option<(String, String)>,
    /// Why this host has not registered again since its eviction.
    pub(super) lockout_reason: Option<String>,
    /// The volumes that have no file.
    pub(super) missing_volumes: BTreeSet<VolumeId>,
}

impl DomainHealth {
    pub(super) fn latency(&self) -> Duration {
        self.busy_since
            .map(|busy_since| busy_since.elapsed())
            .filter(|waited| *waited > PROBE_INTERVAL)
            .unwrap_or(self.probe_duration)
    }

    fn access_error(&self) -> Option<Option<String>> {
        match (&self.probe_result, self.latency() > IO_TIMEOUT) {
            (None | Some(Ok(())), true) => Some(Some(format!("no response within {} s", IO_TIMEOUT.as_secs()))),
            (probe_result, _) => probe_result.clone().map(std::result::Result::err),
        }
    }
}

pub(super) fn should_monitor(state: &State, domain: &Domain, host: HostId) -> bool {
    domain.is_attached()
        && !state.is_outside_data_center(host, domain.data_center)
        && domain.location.local_host().is_none_or(|only_host| only_host == host)
}

/// Runs for as long as the domain applies to this host.
pub(super) fn watch(storage: &Storage, id: DomainId) {
    let update = |change: &dyn Fn(&mut DomainHealth)| change(locked(&storage.health).entry(id).or_default());
    let (mut owner, mut last_probe, mut failures) = (MetadataOwner::new(id), None::<(Domain, Instant)>, 0);
    let (mut rollback, mut path_check) = (RollbackCheck::default(), lun::PathIdentityCheck::default());
    let (mut logged_errors, mut queueing_due) = (BTreeSet::new(), Instant::now());
    let password = PasswordCache::default();
    loop {
        let fold = storage.log.fold();
        let Some(domain) =
            fold.state.domains.get(&id).filter(|domain| should_monitor(&fold.state, domain, storage.log.host()))
        else {
            break;
        };
        let started = Instant::now();
        update(&|health| health.busy_since = Some(started));
        let is_due = last_probe
            .as_ref()
            .is_none_or(|(probed_domain, next_probe_at)| probed_domain != domain || started >= *next_probe_at);
        if rollback.reset_if_imported(&fold.state, id) || is_due {
            let probe_result = probe(storage, &fold.state, id, domain, &password, &mut rollback, &mut path_check)
                .map_err(|why| text::detail(&why.to_string()));
            failures = if probe_result.is_ok() { 0 } else { failures + 1 };
            if failures != 1 {
                update(&|health| {
                    (health.probe_result, health.probe_duration) =
                        (Some(probe_result.clone().map(drop)), started.elapsed())
                });
            }
            update_paths(storage, id, domain);
            log_login_errors(domain, &mut logged_errors);
            if let Ok(space) = probe_result {
                space.into_iter().for_each(|space| report_space(storage, &fold.state, id, domain, space));
                report_padding(storage, &fold.state, id);
                if let Ok(store) = storage.volumes.store(id) {
                    let missing = super::missing::scan(&fold.state, &store);
                    update(&|health| health.missing_volumes.clone_from(&missing));
                }
                release_idle_devices(storage, &fold.state, id);
                if started >= queueing_due {
                    // A multipathd that does not respond leaves the alarm as it is.
                    let maps = storage.volumes.store(id).and_then(|store| lun::maps_that_queue_forever(&store.medium));
                    maps.iter().for_each(|maps| update(&|health| health.unlimited_queue_map = maps.first().cloned()));
                    queueing_due = started + QUEUEING_CHECK_INTERVAL;
                }
            }
            last_probe =
                Some((domain.clone(), Instant::now() + if failures == 1 { PROBE_RETRY_DELAY } else { PROBE_INTERVAL }));
        }
        match (failures == 0).then(|| owner.write_if_due(storage)).flatten() {
            Some(Ok(seq)) => update(&|health| (health.metadata_seq, health.metadata_error) = (seq, None)),
            Some(Err(why)) => update(&|health| health.metadata_error = Some(why.to_string())),
            None => {}
        }
        update(&|health| health.busy_since = None);
        // A live job ends with its guest waiting for a metadata write.
        let is_urgent = fold.state.jobs.values().any(|job| job.live && job.domains.contains(&id));
        if !storage.log.sleep_unless_shutdown(if is_urgent { TICK_INTERVAL / 5 } else { TICK_INTERVAL }) {
            // hostd is stopping. Leave the domain connected, because guests keep using it.
            return;
        }
    }
    locked(&storage.health).remove(&id);
    storage.volumes.unregister_store(id);
    storage.volumes.release_idle(&storage.log.fold().state, id, Duration::ZERO, &|_| false);
    if let Some(Err(why)) =
        last_probe.map(|(domain, _)| medium::disconnect(&domain.location, &storage.mounts_dir(), Access::ReadWrite))
    {
        tracing::warn!(domain = %id, "cannot unmount a detached domain: {why}");
    }
}

/// The CHAP password or Ceph key, with the secret that it was decrypted from. Only the leader can decrypt it, and the outage that
/// ends a session may also have cut this host off from the leader.
#[derive(Default)]
pub(super) struct PasswordCache(RefCell<Option<(Option<Sealed>, String)>>);

impl PasswordCache {
    pub(super) fn get(&self, storage: &Storage, id: DomainId, domain: &Domain) -> Result<String> {
        if let Some((_, password)) = self.0.borrow().as_ref().filter(|(secret, _)| *secret == domain.secret) {
            return Ok(password.clone());
        }
        let cluster = storage.log.cluster.clone();
        let request = async move { secrets::fetch_domain_secret(&*cluster, id).await };
        let password = storage.log.block_on(request)?.map_err(Error::Rejected)?;
        self.0.replace(Some((domain.secret.clone(), password.clone())));
        Ok(password)
    }
}

fn probe(
    storage: &Storage,
    state: &State,
    id: DomainId,
    domain: &Domain,
    password: &PasswordCache,
    rollback: &mut RollbackCheck,
    path_check: &mut lun::PathIdentityCheck,
) -> Result<Option<Space>> {
    if let DomainPlace::Block { iscsi: Some(target), .. } = &domain.location {
        lun_logins::end_stale_sessions(storage, state, target, Some((id, password)));
    }
    let ceph = CephDomain::new(&domain.location, &storage.mounts_dir(), Access::ReadWrite);
    // `state` may be older than the setting, and a client that is created without a grant could not be evicted.
    let secret = || match ceph.is_some() && storage.log.fold().state.domain_reservations.contains(&id) {
        true => Err(Error::Rejected(format!(
            "this host has not registered a Ceph client yet; see `quorate storage reservations {}`",
            domain.name
        ))),
        false => password.get(storage, id, domain),
    };
    let medium = medium::connect(&domain.location, &secret, &storage.mounts_dir(), Access::ReadWrite)?;
    let store = Store { id, medium, layout: domain.layout.clone() };
    path_check.run(&store)?;
    let probe_result = store
        .probe(state.site.as_ref().map(|site| site.id).unwrap_or_default())
        .and_then(|space| rollback.check(&storage.log, state, &store).map(|()| space));
    match &probe_result {
        Ok(_) => {
            storage.volumes.register_store(store.clone());
            let volumes = storage.volumes.retarget_mappings(state, id)?;
            if volumes > 0 {
                tracing::info!(domain = domain.name, volumes, devices = ?store.medium, "moved volumes to new LUN devices");
            }
            if let Some(Err(why)) = ceph.as_ref().map(CephDomain::remove_retired_clients) {
                tracing::warn!(domain = domain.name, "cannot unmap the device of a blocklisted Ceph client: {why}");
            }
            // Check this after admitting the store, so that running guests keep their volumes even if this host cannot
            // see a LUN's new size.
            lun::require_sizes(&store)?;
        }
        // The storage is no longer the expected domain, so open nothing more there.
        Err(Error::Rejected(_)) => storage.volumes.unregister_store(id),
        Err(_) => {}
    }
    probe_result
}

fn update_paths(storage: &Storage, id: DomainId, domain: &Domain) {
    let paths = storage.volumes.store(id).ok().and_then(|store| lun::path_count(&domain.location, &store.medium));
    let previous_paths = std::mem::replace(&mut locked(&storage.health).entry(id).or_default().paths, paths);
    let Some(current_paths @ PathCount { active, expected }) = paths.filter(|_| paths != previous_paths) else {
        return;
    };
    if current_paths.is_degraded() {
        tracing::warn!(domain = domain.name, active, expected, "paths to a storage domain are missing");
    } else if previous_paths.is_some_and(PathCount::is_degraded) {
        tracing::info!(domain = domain.name, active, "all paths to a storage domain are active");
    }
}

/// Logs each error once, until all logins succeed. This applies even with enough paths, because sessions of removed
/// portals can hide a mistyped one.
fn log_login_errors(domain: &Domain, logged: &mut BTreeSet<String>) {
    let DomainPlace::Block { iscsi: Some(target), .. } = &domain.location else { return };
    let errors = storage::iscsi::login_errors(target);
    if errors.is_empty() && !storage::iscsi::is_logging_in(target) {
        return logged.clear();
    }
    for error in errors.into_iter().filter(|error| logged.insert(error.clone())) {
        tracing::warn!(domain = domain.name, "an iSCSI login failed, and will be retried, at {error}");
    }
}

/// The metadata owner reports the free space when it has changed by 1% or crossed a threshold.
fn report_space(storage: &Storage, state: &State, id: DomainId, domain: &Domain, space: Space) {
    let is_similar = |recorded_space: Space| {
        domain.space_level(recorded_space) == domain.space_level(space)
            && recorded_space.free_bytes.abs_diff(space.free_bytes) <= space.total_bytes / 100
    };
    if state.metadata_owner(id) == Some(storage.log.host()) && !state.facts_of_domain(id).space.is_some_and(is_similar)
    {
        storage.log.runtime.spawn(storage.log.clone().report(StorageReport::Space { domain: id, space }));
    }
}

/// The metadata owner reports raw disks that are larger than the log has them, so that downloads and backups include
/// all that a guest can write. What fails is repeated after the next probe.
fn report_padding(storage: &Storage, state: &State, id: DomainId) {
    if state.metadata_owner(id) != Some(storage.log.host()) {
        return;
    }
    let disks = state.disks.iter().filter(|(_, disk)| disk.domain == id);
    for (volume, bytes) in disks.filter_map(|(disk, _)| state.paddable_top(*disk)) {
        if state.volumes.get(&volume).and_then(|stored_volume| storage.volumes.raw_bytes(volume, stored_volume).ok())
            == Some(bytes)
        {
            storage.log.runtime.spawn(storage.log.clone().report(StorageReport::RequestExtend { volume, bytes }));
        }
    }
}

/// Removes idle devices, except while a guest or an attempt of this host may be about to open one by its number.
fn release_idle_devices(storage: &Storage, state: &State, id: DomainId) {
    if state.attempts.values().any(|attempt| attempt.host == storage.log.host()) {
        return;
    }
    let guests = storage.agent.running();
    let specs = guests.iter().filter_map(|guest| state.vms.get(&guest.vm)?.granted_spec.as_deref());
    let mut open_volumes: BTreeSet<_> =
        specs.flat_map(disks_of).filter_map(|disk| state.chain_of_disk(disk)).flatten().map(|(id, _)| id).collect();
    let backups = state.backup_tasks.values().filter_map(|task| task.attempt());
    open_volumes
        .extend(backups.filter(|attempt| attempt.host == storage.log.host()).flat_map(|attempt| &attempt.volumes));
    storage.volumes.release_idle(state, id, DEVICE_IDLE_TIMEOUT, &|volume| open_volumes.contains(&volume));
}

/// Reports each domain's reachability to the log, including domains whose thread hangs.
pub(super) async fn report(storage: &Storage) -> PassResult {
    let verdicts: Vec<_> =
        locked(&storage.health).iter().filter_map(|(id, health)| Some((*id, health.access_error()?))).collect();
    let mut outcome = Ok(Pass::Done);
    for (domain, access_error) in verdicts {
        let is_due = storage.log.fold().state.domain_errors.get(&(storage.log.host(), domain)) != access_error.as_ref();
        if is_due
            && let Err(error) =
                storage.log.clone().report(StorageReport::Reachability { domain, error: access_error }).await
        {
            outcome = Err(format!("cannot record whether storage domain {domain} is reachable: {error}"));
        }
    }
    outcome
}
