//! This host's storage work: it executes what the log specifies (`statemachine::storage`) with the crate `storage`
//! (docs/design/storage.md).
//!
//! The tasks of [`Storage::start_tasks`] never touch storage. They start a thread for everything that may hang:
//!
//! - [`monitor`], per domain: connects and probes it, and writes its metadata if this host is the metadata owner.
//! - [`leases`], per shared domain with guests of this host: kills guests whose lease the domain has revoked.
//! - [`reservation`], per block or Ceph domain: registers this host, and evicts unreachable ones.
//! - [`worker`], per job whose next step belongs to this host. [`guest`] holds its calls to the VMM.
//! - [`growth`], per guest with stored disks: extends thin volumes ahead of its writes.
//! - [`backup`], per backup task that is assigned to this host.
//! - [`upload`], per upload request.
//! - [`lun_logins`], per iSCSI target of the registered LUNs that VMs have.
//! - [`mirror`], per guest that is migrated with its local disks.
//!
//! The threads reach the cluster through [`log`] and wait for domain metadata in [`write_ahead`]. [`resolve`] gives the
//! agent the files of stored disks. The leader also proposes background jobs.

mod background_tasks;
pub mod backup;
mod encryption;
mod growth;
mod guest;
mod leases;
mod log;
mod lun_logins;
mod metadata_owner;
pub mod mirror;
mod missing;
mod monitor;
pub mod overwrite;
mod reservation;
mod rollback;
pub mod upload;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use hostd_api::rows::Message;
use statemachine::storage::{DomainId, DomainPhase, JobId, SpaceLevel, disks_of, format_size};
use statemachine::{HostId, Seq, State, VmId};
use storage::lun::PathCount;
use storage::volumes::Volumes;
use tokio::sync::watch;

pub use self::background_tasks::start_planners;
pub use self::log::ClusterClient;
use self::monitor::DomainHealth;
use self::resolve::DiskResolver;
use crate::background::{Pass, PassResult, Task, TaskDriver};
use crate::config::Config;
use crate::member::Member;
use crate::reconcile::AgentHandle;
pub use crate::reconcile::lease_grace::REVOCATION_PROPAGATION_TIME;
pub use crate::reconcile::resolve;
use crate::reconcile::{lease_grace, write_ahead};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a request waits for a newly started hostd to connect its domains.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent jobs on one host.
const JOBS_MAX: usize = 16;

pub struct Storage {
    log: ClusterClient,
    pub volumes: Arc<Volumes>,
    resolver: DiskResolver,
    agent: Arc<AgentHandle>,
    pub config: Config,
    /// The number of threads that work on each subject.
    claims: Mutex<BTreeMap<WorkKey, usize>>,
    health: Mutex<BTreeMap<DomainId, DomainHealth>>,
    /// Notified when a thread ends, because another may be due.
    claim_released: watch::Sender<()>,
    /// A failure to start a thread, until the `storage` task has reported it.
    thread_error: Mutex<Option<String>>,
    /// Held while this host creates its built-in domain.
    pub local_domain_lock: tokio::sync::Mutex<()>,
    /// For connections to other hosts.
    member: OnceLock<Arc<Member>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WorkKey {
    Domain(DomainId),
    LeasesOn(DomainId),
    ReservationOn(DomainId),
    Job(JobId),
    /// The right to close and reopen the VM's disks.
    DisksOf(VmId),
    GrowthOf(VmId),
    BackupTask(Seq),
    /// The mounted backups that the guest reads.
    MountsOf(VmId),
    Drill(Seq),
    /// The removal of unused mounts and screenshots.
    BackupCleanup,
    /// The logout of sessions with the former password of a registered LUN.
    LunSessions,
}

/// A thread's claim on its subjects, released on drop however the thread ends.
struct WorkGuard(Arc<Storage>, Vec<WorkKey>);

impl Drop for WorkGuard {
    fn drop(&mut self) {
        let WorkGuard(storage, subjects) = &*self;
        let mut claims = locked(&storage.claims);
        subjects.iter().for_each(|subject| *claims.entry(*subject).or_insert(1) -= 1);
        claims.retain(|_, threads| *threads > 0);
        storage.claim_released.send_replace(());
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs blocking work on a plain thread, because the runtime would wait for hung storage at shutdown.
pub async fn run_on_thread<T: Send + 'static>(
    work: impl FnOnce() -> storage::Result<T> + Send + 'static,
) -> storage::Result<T> {
    let (done, result) = tokio::sync::oneshot::channel();
    let _ = std::thread::Builder::new().name("storage".to_owned()).spawn(move || done.send(work()).is_ok());
    result.await.unwrap_or(Err(storage::Error::Interrupted))
}

impl Storage {
    pub fn new(
        config: &Config,
        log: ClusterClient,
        volumes: Arc<Volumes>,
        resolver: DiskResolver,
        agent: Arc<AgentHandle>,
    ) -> Arc<Storage> {
        let (claims, health, claim_released, thread_error, local_domain_lock, member) = Default::default();
        let config = config.clone();
        let storage = Arc::new(Storage {
            log,
            volumes,
            resolver,
            agent,
            config,
            claims,
            health,
            claim_released,
            thread_error,
            local_domain_lock,
            member,
        });
        storage.resolver.storage.get_or_init(|| Arc::<Storage>::downgrade(&storage));
        storage.volumes.set_key_source(Box::new(encryption::KeysFromLeader(Arc::downgrade(&storage))));
        storage
    }

    /// Lets this host fetch the disks of incoming guests.
    pub fn set_member(&self, member: Arc<Member>) {
        self.member.get_or_init(|| member);
    }

    pub fn mounts_dir(&self) -> PathBuf {
        self.config.run_dir.join("mounts")
    }

    /// Claims the subjects. With `alone`, returns `None` if another thread has claimed one of them.
    fn claim(self: &Arc<Self>, subjects: Vec<WorkKey>, is_exclusive: bool) -> Option<WorkGuard> {
        let mut claims = locked(&self.claims);
        if is_exclusive && subjects.iter().any(|subject| claims.contains_key(subject)) {
            return None;
        }
        subjects.iter().for_each(|subject| *claims.entry(*subject).or_default() += 1);
        Some(WorkGuard(self.clone(), subjects))
    }

    fn spawn_exclusive(self: &Arc<Self>, subjects: Vec<WorkKey>, body: impl FnOnce(&Arc<Storage>) + Send + 'static) {
        let Some(claim) = self.claim(subjects, true) else { return };
        let body = move || {
            body(&claim.0);
            drop(claim);
        };
        if let Err(error) = std::thread::Builder::new().name("storage".to_owned()).spawn(body) {
            *locked(&self.thread_error) = Some(format!("cannot start a thread, so storage work is delayed: {error}"));
        }
    }

    pub fn start_tasks(self: &Arc<Self>, driver: &TaskDriver) {
        let threads = Task::new("storage", POLL_INTERVAL, self.clone(), |it| it.start_threads().boxed());
        driver.spawn(
            threads
                .on_change(self.log.cluster.watch_fold())
                .on_change(self.claim_released.subscribe())
                .without_time_scale(),
        );
        let leases = Task::new("storage-leases", 4 * POLL_INTERVAL, self.clone(), |it| it.watch_leases().boxed());
        driver.spawn(leases.without_time_scale());
        driver.spawn(Task::new("storage-report", POLL_INTERVAL, self.clone(), |it| monitor::report(it).boxed()));
        let logins = Task::new("lun-logins", lun_logins::INTERVAL, self.clone(), |it| lun_logins::maintain(it).boxed());
        driver.spawn(logins.without_time_scale());
        start_planners(driver, &self.log.cluster);
    }

    /// Runs whether or not this host has a grant.
    async fn watch_leases(self: &Arc<Self>) -> PassResult {
        for (domain, _) in leases::held_leases(self, &self.log.fold().state) {
            self.spawn_exclusive(vec![WorkKey::LeasesOn(domain)], move |storage| leases::watch(storage, domain));
        }
        Ok(Pass::Done)
    }

    async fn start_threads(self: &Arc<Self>) -> PassResult {
        let state = &self.log.fold().state;
        if state.domains.is_empty() && state.attempts.is_empty() && state.backup_tasks.is_empty() {
            return Ok(Pass::Done);
        }
        if !self.log.has_lease_and_caught_up() {
            return Ok(Pass::Skipped);
        }
        self.start_due(state);
        locked(&self.thread_error).take().map_or(Ok(Pass::Done), Err)
    }

    fn start_due(self: &Arc<Self>, state: &State) {
        let local_host = self.log.host();
        if state.is_witness(local_host) {
            return;
        }
        for (&id, _) in state.domains.iter().filter(|(_, domain)| monitor::should_monitor(state, domain, local_host)) {
            self.spawn_exclusive(vec![WorkKey::Domain(id)], move |storage| monitor::watch(storage, id));
        }
        for (&id, _) in state.domains.iter().filter(|(id, _)| reservation::should_watch(state, **id, local_host)) {
            self.spawn_exclusive(vec![WorkKey::ReservationOn(id)], move |storage| reservation::watch(storage, id));
        }
        // Release attempts without a thread: those of an earlier hostd, or those whose response was lost.
        for (&attempt_id, attempt) in state.attempts.iter().filter(|(_, attempt)| attempt.host == local_host) {
            self.spawn_exclusive(vec![WorkKey::Job(attempt.job)], move |storage| {
                worker::report_interrupted_attempt(storage, attempt_id)
            });
        }
        for (&id, job) in state.jobs.iter().filter(|(_, job)| worker::is_due(self, state, job)) {
            // The copies of live restores count separately, because they take hours and are retried without end.
            let is_same_kind = |id| state.jobs.get(&id).is_some_and(|it| it.is_fetching()) == job.is_fetching();
            let running_jobs =
                locked(&self.claims).keys().filter(|it| matches!(it, WorkKey::Job(id) if is_same_kind(*id))).count();
            // The checkpoints of a group wait for each other, so none may wait for a slot.
            if running_jobs < JOBS_MAX || job.is_uncancelable() || state.group_of_checkpoint_job(id).is_some() {
                // During the copy of a live restore, the guest may need its disks reopened on a new mount.
                let disks = job.vm.filter(|_| !job.is_fetching()).map(WorkKey::DisksOf);
                let (subjects, is_fetching) =
                    ([WorkKey::Job(id)].into_iter().chain(disks).collect(), job.is_fetching());
                self.spawn_exclusive(subjects, move |storage| worker::run_job(storage, id, is_fetching));
            }
        }
        for (&id, _) in state.backup_tasks.iter().filter(|(_, task)| backup::task::is_due(self, state, task)) {
            self.spawn_exclusive(vec![WorkKey::BackupTask(id)], move |storage| backup::task::run(storage, id));
        }
        backup::mounts::start_due(self, state);
        backup::drill::start_due(self, state);
        for guest in self.agent.running().iter().filter(|guest| guest.is_alive()) {
            let (vm, epoch) = (guest.vm, guest.epoch);
            if guest::spec(state, vm, epoch).is_some_and(|spec| disks_of(&spec).next().is_some()) {
                self.spawn_exclusive(vec![WorkKey::GrowthOf(vm)], move |storage| growth::watch(storage, vm, epoch));
            }
        }
    }

    /// Whether this host has determined if it can reach the domain.
    fn has_probed(&self, state: &State, domain: DomainId) -> bool {
        self.volumes.store(domain).is_ok() || state.domain_access_error(domain, self.log.host()).is_some()
    }

    /// Waits for a newly started hostd to connect these domains.
    pub async fn wait_until_connected(&self, domains: BTreeSet<DomainId>) {
        let is_connecting = |id: &DomainId| {
            let state = &self.log.fold().state;
            state.domains.get(id).is_some_and(|domain| domain.is_attached()) && !self.has_probed(state, *id)
        };
        let started = tokio::time::Instant::now();
        while domains.iter().any(is_connecting) && started.elapsed() < CONNECT_TIMEOUT {
            tokio::time::sleep(POLL_INTERVAL / 10).await;
        }
    }

    /// The duration of the domain's last probe.
    pub fn latency(&self, domain: DomainId) -> Option<Duration> {
        locked(&self.health).get(&domain).map(DomainHealth::latency)
    }

    /// The paths from this host to a block domain, as of the last probe.
    pub fn paths(&self, domain: DomainId) -> Option<PathCount> {
        locked(&self.health).get(&domain)?.paths
    }

    pub fn alarms(&self, state: &State) -> Vec<Message> {
        let mut alarms = Vec::new();
        for (id, domain) in state.domains.iter().filter(|(_, domain)| domain.phase == DomainPhase::Active) {
            let (name, storage_param) = (&domain.name, || ("storage", domain.name.clone()));
            let errors: Vec<_> = state.domain_errors.iter().filter(|((_, domain_id), _)| domain_id == id).collect();
            if let Some((_, why)) = errors.first() {
                let text = format!(
                    "storage domain {name} is unreachable from {} of the hosts: {why}; see `quorate storage show \
                     {name}`",
                    errors.len()
                );
                alarms.push(Message::new(
                    "storage-unreached",
                    [storage_param(), ("count", errors.len().to_string()), ("why", (*why).clone())],
                    text,
                ));
            }
            alarms.extend(reservation::alarms(self, state, *id, name));
            alarms.extend(encryption::alarm(self, state, *id, name));
            // Without any path, the domain has the alarm above.
            if let Some(paths) = self.paths(*id).filter(|paths| paths.is_degraded() && paths.active > 0) {
                let host = state.hosts.get(&self.log.host()).map(|host| host.name.clone()).unwrap_or_default();
                let (active, expected) = (paths.active.to_string(), paths.expected.to_string());
                let text = format!(
                    "host {host} uses {active} of {expected} paths to storage domain {name}; there, check that multipathd runs, and see `multipath -ll`"
                );
                let params = [storage_param(), ("host", host), ("active", active), ("expected", expected)];
                alarms.push(Message::new("storage-paths", params, text));
            }
            if let Some(map) = locked(&self.health).get(id).and_then(|status| status.unlimited_queue_map.clone()) {
                let text = format!(
                    "multipath map {map} of storage domain {name} queues I/O forever on this host, which can corrupt a disk after a failover; set `no_path_retry 4` in /etc/multipath/conf.d"
                );
                alarms.push(Message::new("storage-queueing", [storage_param(), ("map", map)], text));
            }
            if let Some(space) =
                state.domain_space(*id).filter(|space| domain.space_level(*space) != SpaceLevel::Enough)
            {
                let (free, critical) =
                    (format_size(space.free_bytes), format_size(domain.critical_threshold_bytes(space)));
                let text = format!(
                    "storage domain {name} has {free} free, and rejects new allocations below {critical}; delete \
                     disks or snapshots, or add space"
                );
                alarms.push(Message::new(
                    "storage-low",
                    [storage_param(), ("free", free), ("critical", critical)],
                    text,
                ));
            }
            if let Some(why) = locked(&self.health).get(id).and_then(|status| status.metadata_error.clone()) {
                let text = format!(
                    "the metadata of storage domain {name} is stale, so an import would miss recent changes: {why}"
                );
                alarms.push(Message::new("storage-unrecorded", [storage_param(), ("why", why)], text));
            }
        }
        if let Some(disk) = self.incomplete_disks(state).first().and_then(|id| state.disks.get(id)) {
            let text = format!(
                "a volume file of disk {} is missing; restore the file or a backup, and see `quorate disk list` for \
                 other disks with the status Illegal",
                disk.name
            );
            alarms.push(Message::new("storage-volume-missing", [("disk", disk.name.clone())], text));
        }
        for vm in lease_grace::waiting_for_spm(state).map(|vm| vm.name.clone()) {
            let text = format!(
                "VM {vm} starts once an SPM has revoked the lease of its previous host; bring the SPM back or fence \
                 it, see `quorate storage spm`"
            );
            alarms.push(Message::new("vm-waits-for-spm", [("vm", vm)], text));
        }
        for host in unreachable_workers(state) {
            let text = format!(
                "storage jobs wait for host {host}, which does not respond; bring it back, or if it is off run \
                 `quorate host fence {host} --confirm-off`"
            );
            alarms.push(Message::new("jobs-wait-for-host", [("host", host.to_owned())], text));
        }
        for (id, domains) in state.split_disks().into_iter().filter(|(disk, _)| state.job_of_disk(*disk).is_none()) {
            let Some(disk) = state.disks.get(&id).map(|disk| disk.name.clone()) else { continue };
            let domains: Vec<_> = domains.iter().filter_map(|id| Some(state.domains.get(id)?.name.as_str())).collect();
            let domains = domains.join(", ");
            let text = format!(
                "disk {disk} has volumes on the storage domains {domains}, because a move did not finish; run \
                 `quorate disk move {disk} DOMAIN`"
            );
            alarms.push(Message::new("disk-split", [("disk", disk), ("domains", domains)], text));
        }
        for (disk, why) in state.failed_merges() {
            let text = format!("the layers of disk {disk} cannot be merged, which is retried every 15 minutes: {why}");
            alarms.push(Message::new("disk-merge-fails", [("disk", disk.to_owned()), ("why", why.to_owned())], text));
        }
        alarms
    }
}

/// The names of the hosts that jobs wait for, and that are neither reachable nor fenced.
fn unreachable_workers(state: &State) -> BTreeSet<&str> {
    let is_unfenced = |host: &HostId| state.lost_hosts.get(host).is_some_and(|loss| loss.evidence.is_none());
    let workers = state.jobs.values().filter_map(|job| {
        let attempt = job.attempt.and_then(|attempt_id| state.attempts.get(&attempt_id));
        attempt.map(|attempt| attempt.host).or_else(|| state.worker_host(job))
    });
    workers.filter(is_unfenced).filter_map(|host| Some(state.hosts.get(&host)?.name.as_str())).collect()
}
