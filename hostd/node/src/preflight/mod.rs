//! Preflight checks before a VM is placed. Only a host itself knows whether it lacks a file, a bridge, huge pages or
//! KVM.
//!
//! The proposer of a start, placement or migration queries the hosts in the scheduler's order of preference until one
//! passes ([`with_preflight_results`]). The failures are sent with the command, so `decide` excludes those hosts and
//! includes the causes in the placement's explanation. No result outlasts an attempt, so a fix takes effect at the next
//! one. `hostd_agent::reconcile::preflight` runs the checks.

pub(crate) mod batch;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use statemachine::command::{Command, PlacementCommand, PreflightFailure};
use statemachine::fold::Fold;
use statemachine::ids::{HostId, VmId};
use statemachine::scheduler::Explanation;
use statemachine::state::{Vm, VmSpec};
use statemachine::{codec, scheduler};

use crate::cluster::Cluster;
use crate::peer::kind;
use crate::text::one_line;
use crate::work_limit::WorkLimit;

const CONCURRENT_PLACEMENTS_MAX: usize = 64;

const PARALLEL_CHECKS_GROWTH_FACTOR: usize = 4;

/// Enough for a live host to check a few files. A check that has not finished by then counts as failed.
const PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of hosts queried in parallel. The first host is queried alone.
const PARALLEL_CHECKS_MAX: usize = 64;

/// Each placement has one request open to a host, on the connection whose 256 streams also carry heartbeats. The
/// leader's tasks take no slot, so that clients cannot make a failover wait for one.
pub(crate) static PLACEMENT_LIMIT: WorkLimit =
    WorkLimit::new("starts and migrations", CONCURRENT_PLACEMENTS_MAX, Duration::from_secs(20));

pub(crate) fn places_vm(command: &Command) -> bool {
    matches!(command, Command::VmRunOnce { .. } | Command::VmRunOnceInitialize { .. })
        || PlacementCommand::from_command(command).is_some()
}

/// A preflight request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PreflightRequest {
    pub vm: VmId,
    pub name: String,
    pub spec: Arc<VmSpec>,
    /// The guest would arrive by live migration.
    pub incoming: bool,
}

/// Hosts that recently failed to respond, with the error. They are not queried again.
pub type UnresponsiveHosts = BTreeMap<HostId, String>;

/// Adds the hosts' preflight failures to a command that places a VM. Other commands are returned unchanged.
pub async fn with_preflight_results(
    cluster: &dyn Cluster,
    command: Command,
    unresponsive_hosts: &mut UnresponsiveHosts,
) -> Command {
    preflight_on_fold(cluster, &cluster.fold(), command, unresponsive_hosts).await
}

/// Like [`with_preflight_results`], on the given state.
pub async fn preflight_on_fold(
    cluster: &dyn Cluster,
    fold: &Fold,
    command: Command,
    unresponsive_hosts: &mut UnresponsiveHosts,
) -> Command {
    let checks = RemoteChecks::new(cluster, unresponsive_hosts.clone());
    let command = with_failures(&checks, fold, command).await;
    unresponsive_hosts.append(&mut lock(&checks.unresponsive_hosts));
    command
}

async fn with_failures(checks: &dyn HostChecks, fold: &Fold, mut command: Command) -> Command {
    if let Command::VmRunOnce { vm, host, ref settings, preflight_failures: ref mut failures_slot }
    | Command::VmRunOnceInitialize { vm, host, ref settings, preflight_failures: ref mut failures_slot, .. } =
        command
    {
        *failures_slot = match fold.state.vms.get(&vm) {
            Some(stored_vm) if needs_preflight(fold, PlacementCommand::Start { vm, host }, stored_vm) => {
                collect_failures(checks, fold, (vm, &fold.state.vm_for_run_once(stored_vm, settings)), host).await
            }
            _ => Vec::new(),
        };
        return command;
    }
    let Some(placement) = PlacementCommand::from_command(&command) else { return command };
    let preflight_failures = match fold.state.vms.get(&placement.vm()) {
        Some(vm) if needs_preflight(fold, placement, vm) => {
            collect_failures(checks, fold, (placement.vm(), vm), placement.requested_host()).await
        }
        _ => Vec::new(),
    };
    match preflight_failures.is_empty() {
        true => command,
        false => Command::PlaceWithPreflight { placement, preflight_failures },
    }
}

/// Explains why no host can run a VM that waits for placement. `cluster` is `None` for a past state, where hosts cannot
/// be queried.
pub async fn placement_blocker(cluster: Option<&dyn Cluster>, fold: &Fold, id: VmId, vm: &Vm) -> Option<Explanation> {
    if !vm.awaits_placement() || fold.state.waits_for_storage(id, vm) || fold.state.suspensions.contains(&id) {
        return None;
    }
    let preflight_failures = match cluster {
        Some(cluster) => run_preflight(cluster, fold, (id, vm), None, &mut UnresponsiveHosts::new()).await,
        None => Vec::new(),
    };
    let preflight_failures = [fold.state.claim_preflight_failures(id), preflight_failures].concat();
    scheduler::place_with_preflight(&fold.state, vm, None, &preflight_failures, fold.head.seq).err()
}

/// Whether preflight checks apply. They do not for a suspended guest, which can resume only on its current host.
fn needs_preflight(fold: &Fold, placement: PlacementCommand, vm: &Vm) -> bool {
    let is_migration = matches!(placement, PlacementCommand::Migrate { .. });
    !fold.state.waits_for_storage(placement.vm(), vm)
        && is_migration == vm.permit.is_some()
        && !fold.state.suspensions.contains(&placement.vm())
}

/// Returns the preflight failures of the hosts that rank above the first one that passes. A VM that is restarted
/// automatically may start without its CD-ROM images if no host has them.
pub async fn run_preflight(
    cluster: &dyn Cluster,
    fold: &Fold,
    vm: (VmId, &Vm),
    pinned: Option<HostId>,
    unresponsive_hosts: &mut UnresponsiveHosts,
) -> Vec<PreflightFailure> {
    let checks = RemoteChecks::new(cluster, unresponsive_hosts.clone());
    let failures = collect_failures(&checks, fold, vm, pinned).await;
    unresponsive_hosts.append(&mut lock(&checks.unresponsive_hosts));
    failures
}

async fn collect_failures(
    checks: &dyn HostChecks,
    fold: &Fold,
    (id, vm): (VmId, &Vm),
    pinned: Option<HostId>,
) -> Vec<PreflightFailure> {
    // A migration copies local disks, so hosts need not have those, but must have a domain for them.
    let mirrored = fold.state.placement_with_mirror(id, vm);
    let (vm, known_failures) =
        mirrored.as_ref().map_or((vm, &[][..]), |(vm, mirror_failures)| (vm, &mirror_failures[..]));
    let spec = vm.granted_spec.as_ref().unwrap_or(&vm.spec).clone();
    let request = PreflightRequest { vm: id, name: vm.name.clone(), spec, incoming: vm.permit.is_some() };
    let host_failures = check_ranked_hosts(&request, checks, fold, (vm, known_failures), pinned).await;
    // A running guest may have locked its drives, so it is not migrated away from its images.
    let media_optional = vm.permit.is_none() && vm.is_restarting();
    let no_host_passes = || scheduler::rank_hosts(&fold.state, vm, pinned, &host_failures, fold.head.seq).1.is_empty();
    if !media_optional || request.spec.cdrom_media().next().is_none() || !no_host_passes() {
        return host_failures;
    }
    let cdroms = vec![String::new(); request.spec.cdroms.len()];
    let spec = Arc::new(VmSpec { cdroms, ..VmSpec::clone(&request.spec) });
    check_ranked_hosts(&PreflightRequest { spec, ..request }, checks, fold, (vm, known_failures), pinned).await
}

async fn check_ranked_hosts(
    request: &PreflightRequest,
    checks: &dyn HostChecks,
    fold: &Fold,
    (vm, known_failures): (&Vm, &[PreflightFailure]),
    pinned: Option<HostId>,
) -> Vec<PreflightFailure> {
    let body = Bytes::from(codec::encode(request));
    let mut host_failures = Vec::new();
    let mut parallel_checks = 1;
    loop {
        let (_, ranked) =
            scheduler::rank_hosts(&fold.state, vm, pinned, &[known_failures, &host_failures].concat(), fold.head.seq);
        let results = join_all(ranked.iter().take(parallel_checks).map(|it| checks.check(it.host, body.clone()))).await;
        let all_failed = results.iter().all(|result| *result != PreflightResult::Passed);
        for (ranked, result) in ranked.iter().zip(results) {
            if let PreflightResult::Failed(reason) | PreflightResult::Unresponsive(reason) = result {
                host_failures.push(PreflightFailure { host: ranked.host, reason });
            }
        }
        if !all_failed || ranked.is_empty() || host_failures.len() >= PreflightFailure::MAX {
            host_failures.truncate(PreflightFailure::MAX);
            return host_failures;
        }
        parallel_checks = (parallel_checks * PARALLEL_CHECKS_GROWTH_FACTOR).min(PARALLEL_CHECKS_MAX);
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum PreflightResult {
    Passed,
    Failed(String),
    Unresponsive(String),
}

/// The source of check results.
trait HostChecks: Sync {
    /// `request` is an encoded [`PreflightRequest`].
    fn check(&self, host: HostId, request: Bytes) -> BoxFuture<'_, PreflightResult>;
}

/// Queries the hosts, except those that have failed to respond.
struct RemoteChecks<'a> {
    cluster: &'a dyn Cluster,
    unresponsive_hosts: Mutex<UnresponsiveHosts>,
}

impl<'a> RemoteChecks<'a> {
    fn new(cluster: &'a dyn Cluster, unresponsive_hosts: UnresponsiveHosts) -> RemoteChecks<'a> {
        RemoteChecks { cluster, unresponsive_hosts: Mutex::new(unresponsive_hosts) }
    }

    fn unresponsive_result(&self, host: HostId) -> Option<PreflightResult> {
        lock(&self.unresponsive_hosts).get(&host).cloned().map(PreflightResult::Unresponsive)
    }
}

impl HostChecks for RemoteChecks<'_> {
    fn check(&self, host: HostId, request: Bytes) -> BoxFuture<'_, PreflightResult> {
        Box::pin(async move {
            if let Some(result) = self.unresponsive_result(host) {
                return result;
            }
            match self.cluster.peer_call(host, kind::PREFLIGHT, request, PREFLIGHT_TIMEOUT).await {
                Ok(result) => match codec::decode::<Option<String>>(&result) {
                    Ok(None) => PreflightResult::Passed,
                    Ok(Some(why)) => PreflightResult::Failed(one_line(&why, PreflightFailure::MAX_REASON_LEN)),
                    Err(error) => {
                        PreflightResult::Failed(one_line(&error.to_string(), PreflightFailure::MAX_REASON_LEN))
                    }
                },
                Err(error) => {
                    let why = one_line(
                        &format!("does not respond at its address: {error}"),
                        PreflightFailure::MAX_REASON_LEN,
                    );
                    lock(&self.unresponsive_hosts).insert(host, why.clone());
                    PreflightResult::Unresponsive(why)
                }
            }
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_site::{Site, TestCluster, spec};
    use statemachine::command::VmChange;
    use statemachine::state::{ExitReason, GuestStatus, ReleaseClass, RunOnce, RunStrategy};

    async fn preflight(hosts: usize, cannot: &[usize], command: impl Fn(VmId) -> Command) -> (Arc<Site>, Command) {
        let site = Arc::new(Site::with_hosts(hosts));
        let cluster = TestCluster::new(&site, site.hosts[0]);
        for host in cannot {
            cluster.preflight_failures.lock().unwrap().insert(site.hosts[*host], "no bridge br0".to_owned());
        }
        let vm = site.define("web", spec(ReleaseClass::Operator));
        let command = with_preflight_results(cluster.as_ref(), command(vm), &mut UnresponsiveHosts::new()).await;
        (site, command)
    }

    #[tokio::test]
    async fn a_vm_goes_to_the_host_that_can_run_it() {
        let start = |vm| Command::VmStart { vm, host: None };
        let (site, command) = preflight(5, &[0, 1, 2, 4], start).await;
        let Command::PlaceWithPreflight { preflight_failures, .. } = &command else {
            panic!("four hosts fail the preflight check: {command:?}")
        };
        assert!(
            preflight_failures.len() >= 3 && preflight_failures.iter().all(|it| it.host != site.hosts[3]),
            "{preflight_failures:?}"
        );
        site.run_as_root(command);
        let state = site.current_fold().state;
        let permit = state.vm_by_name("web").unwrap().1.permit.unwrap();
        assert_eq!(permit.host, site.hosts[3]);
    }

    #[tokio::test]
    async fn without_preflight_failures_the_command_is_unchanged() {
        let start = |vm| Command::VmStart { vm, host: None };
        assert!(matches!(preflight(2, &[], start).await.1, Command::VmStart { .. }));
        let delete = |vm| Command::VmDelete { vm };
        assert!(matches!(preflight(2, &[0, 1], delete).await.1, Command::VmDelete { .. }));
        // The VM is not running, so there is nothing to migrate and no host to query.
        let migrate = |vm| Command::VmMigrate { vm, host: None };
        assert!(matches!(preflight(2, &[0, 1], migrate).await.1, Command::VmMigrate { .. }));
    }

    #[tokio::test]
    async fn a_restart_prefers_hosts_with_the_cdrom_image_but_does_not_require_it() {
        let site = Arc::new(Site::with_hosts(3));
        let cluster = TestCluster::new(&site, site.hosts[0]);
        let lacks = |hosts: &[usize]| {
            *cluster.without_images.lock().unwrap() = hosts.iter().map(|host| site.hosts[*host]).collect();
        };
        let cdroms = vec!["/a.iso".to_owned()];
        let vm = site.define("web", VmSpec { cdroms, ..spec(ReleaseClass::Operator) });
        let host_failures = async |command: Command| match with_preflight_results(
            cluster.as_ref(),
            command,
            &mut UnresponsiveHosts::new(),
        )
        .await
        {
            Command::PlaceWithPreflight { preflight_failures, .. } => {
                preflight_failures.into_iter().map(|objection| objection.host).collect()
            }
            _ => Vec::new(),
        };
        lacks(&[0, 1, 2]);
        assert_eq!(host_failures(Command::VmStart { vm, host: None }).await.len(), 3, "the VM needs the image to boot");

        let epoch = site.start(vm, site.hosts[0]);
        site.report_status(vm, site.hosts[0], GuestStatus::Up);
        let migrate = || Command::VmMigrate { vm, host: None };
        assert_eq!(host_failures(migrate()).await.len(), 2, "the guest may be using the image");
        let mut left_out = Vec::new();
        for host in [1, 2] {
            lacks(&[host]);
            left_out.extend(host_failures(migrate()).await);
        }
        assert_eq!(left_out.len(), 1, "only the preferred host is excluded, when it lacks the image");
        lacks(&[0, 1, 2]);
        let change = VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() };
        site.run_as_root(Command::VmChange { vm, change });
        site.report_exit(vm, epoch, site.hosts[0]);
        assert_eq!(host_failures(Command::VmPlace { vm }).await, [], "the VM restarts without the image");
        let mut known = site.current_fold().state.vms.get(&vm).unwrap().clone();
        known.last_exit.as_mut().unwrap().reason = ExitReason::StartFailed;
        assert!(known.is_restarting(), "one failed start does not stop the restarts");
    }

    #[tokio::test]
    async fn run_once_goes_to_the_host_that_has_its_image() {
        for with_image in 0..3 {
            let site = Arc::new(Site::with_hosts(3));
            let cluster = TestCluster::new(&site, site.hosts[0]);
            let wanted = site.hosts[with_image];
            *cluster.without_images.lock().unwrap() = site.hosts.iter().copied().filter(|it| *it != wanted).collect();
            let vm = site.define("web", spec(ReleaseClass::Operator));
            let settings = RunOnce { boot_order: None, cdroms: Some(vec!["/rescue.iso".to_owned()]) };
            let command = Command::VmRunOnce { vm, host: None, settings, preflight_failures: Vec::new() };
            site.run_as_root(with_preflight_results(cluster.as_ref(), command, &mut UnresponsiveHosts::new()).await);
            assert_eq!(site.current_fold().state.vms.get(&vm).unwrap().permit.unwrap().host, wanted);
        }
    }

    #[tokio::test]
    async fn a_vm_that_waits_is_shown_with_what_its_hosts_lack() {
        let site = Arc::new(Site::with_hosts(1));
        let cluster = TestCluster::new(&site, site.hosts[0]);
        cluster.preflight_failures.lock().unwrap().insert(site.hosts[0], "no bridge br0".to_owned());
        let vm = site.define("web", spec(ReleaseClass::Operator));
        let why = async || {
            let fold = site.current_fold();
            let known = fold.state.vms.get(&vm).unwrap();
            placement_blocker(Some(cluster.as_ref()), &fold, vm, known).await.map(|it| it.summary())
        };
        assert_eq!(why().await, None, "the VM is not supposed to run");
        let change = VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() };
        site.run_as_root(Command::VmChange { vm, change });
        assert!(why().await.unwrap().contains("h1: no bridge br0"));
        cluster.preflight_failures.lock().unwrap().clear();
        assert_eq!(why().await, None);
    }

    #[tokio::test]
    async fn the_rejection_lists_the_preflight_failures() {
        let (site, command) = preflight(2, &[0, 1], |vm| Command::VmStart { vm, host: None }).await;
        let refusal = site.try_command(statemachine::command::Actor::Root(site.hosts[0]), command).unwrap_err();
        assert!(refusal.to_string().contains("h1: no bridge br0"), "{refusal}");
    }
}
