//! Preflight checks for many placements at once.
//!
//! The host that a VM gets depends on the placements before it. A round therefore decides all commands on a copy of the
//! state, assuming that the checks without a result pass, and then runs those checks in parallel. The commands before
//! the first such assumption are ready: they get the same hosts as if each had been checked and committed in turn.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt, stream};
use statemachine::codec;
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::{Decision, Fold};
use statemachine::ids::{HostId, VmId};
use tokio::time::Instant;

use super::{HostChecks, PreflightRequest, PreflightResult, RemoteChecks, UnresponsiveHosts, lock, with_failures};
use crate::cluster::Cluster;

/// VMs that are checked at a time. Each has at most one request open to a host, beside those of [`super::PLACEMENTS`].
const PARALLEL_VMS_MAX: usize = 32;
/// A host that has failed the checks of two VMs is checked for all others, which would otherwise find out one round
/// after another. The limit matters where each VM can run on few hosts.
const FAILING_HOSTS_MAX: usize = 8;
/// A round starts no further VM's checks after this time, so that slow checks do not delay the first placements.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);
/// After this many complete rounds, the remaining commands are checked in turn, so that the work stays linear.
const ROUNDS_MAX: u32 = 8;
/// A check that fails after this long has waited for storage or for a host.
const SLOW_FAILURE_THRESHOLD: Duration = Duration::from_secs(1);

/// The commands that still need checks, and the results so far.
pub(crate) struct PreflightBatch<'a> {
    commands: VecDeque<Command>,
    checks: CachedChecks<'a>,
    rounds: u32,
}

/// A command whose checks were assumed, and the state on which it would be decided.
struct UncheckedCommand {
    fold: Fold,
    command: Command,
    requests: BTreeSet<Bytes>,
}

impl<'a> PreflightBatch<'a> {
    pub(crate) fn new(cluster: &'a dyn Cluster, commands: Vec<Command>) -> PreflightBatch<'a> {
        let remote = RemoteChecks::new(cluster, UnresponsiveHosts::new());
        let checks = CachedChecks { remote, results: Mutex::default(), timed_out: Mutex::default() };
        PreflightBatch { commands: commands.into(), checks, rounds: 0 }
    }

    /// Whether a check of the VM has failed only after a wait, or its host has not responded.
    pub(crate) fn has_timed_out(&self, vm: VmId) -> bool {
        lock(&self.checks.timed_out).contains(&vm)
    }

    /// Returns the next commands, each as given and with its preflight failures; none at the end. The caller commits them
    /// in this order before it calls again.
    pub(crate) async fn next_ready(&mut self) -> Vec<(Command, Command)> {
        while self.rounds < ROUNDS_MAX && self.commands.len() > 1 {
            let (ready, unchecked) = self.predict().await;
            if !ready.is_empty() {
                return self.commands.drain(..ready.len()).zip(ready).collect();
            }
            self.rounds += u32::from(self.check_round(unchecked).await);
        }
        let Some(command) = self.commands.pop_front() else { return Vec::new() };
        let checked = with_failures(&self.checks, &self.checks.remote.cluster.fold(), command.clone()).await;
        vec![(command, checked)]
    }

    /// Returns either the leading commands that need no further check, or all that need one.
    async fn predict(&self) -> (Vec<Command>, Vec<UncheckedCommand>) {
        let cluster = self.checks.remote.cluster;
        let (local_host, mut fold) = (cluster.host(), Fold::clone(&cluster.fold()));
        let (mut ready, mut unchecked) = (Vec::new(), Vec::new());
        for command in &self.commands {
            let assumed_checks = AssumedChecks { cache: &self.checks, requests: Mutex::default() };
            let checked = with_failures(&assumed_checks, &fold, command.clone()).await;
            let requests = std::mem::take(&mut *lock(&assumed_checks.requests));
            match (requests.is_empty(), ready.is_empty()) {
                (true, _) if unchecked.is_empty() => ready.push(checked.clone()),
                (true, _) => {}
                (false, true) => {
                    unchecked.push(UncheckedCommand { fold: fold.clone(), command: command.clone(), requests })
                }
                (false, false) => break,
            }
            let request = Request {
                actor: Actor::LeaderTask(local_host),
                origin: local_host,
                idempotency: None,
                command: checked,
            };
            if let Decision::Batch { batch, encoded, .. } = fold.decide(&request, fold.stamp.wall_ms) {
                fold.append(&batch, &encoded);
            }
            // Ranking the hosts for hundreds of VMs must not hold up the thread's other tasks.
            tokio::task::yield_now().await;
        }
        (ready, unchecked)
    }

    /// Returns whether there was time to check all.
    async fn check_round(&self, unchecked: Vec<UncheckedCommand>) -> bool {
        let (checks, count, deadline) = (&self.checks, unchecked.len(), Instant::now() + ROUND_TIMEOUT);
        let check_vm = |(index, it): (usize, UncheckedCommand)| {
            async move {
                if index >= PARALLEL_VMS_MAX && Instant::now() >= deadline {
                    return None;
                }
                with_failures(checks, &it.fold, it.command).await;
                Some(it.requests)
            }
            .boxed()
        };
        let checked = run_limited(unchecked.into_iter().enumerate().map(check_vm).collect()).await;
        let checked: Vec<BTreeSet<Bytes>> = checked.into_iter().flatten().collect();

        let failing_hosts = &checks.often_failing_hosts();
        let check_failing_hosts =
            |request: &Bytes| join_all(failing_hosts.iter().map(|host| checks.check(*host, request.clone()))).boxed();
        run_limited(checked.iter().flatten().map(check_failing_hosts).collect()).await;
        checked.len() == count
    }
}

async fn run_limited<T>(checks: Vec<BoxFuture<'_, T>>) -> Vec<T> {
    stream::iter(checks).buffer_unordered(PARALLEL_VMS_MAX).collect().await
}

/// Sends each request to a host once.
struct CachedChecks<'a> {
    remote: RemoteChecks<'a>,
    results: Mutex<BTreeMap<(HostId, Bytes), PreflightResult>>,
    timed_out: Mutex<BTreeSet<VmId>>,
}

impl CachedChecks<'_> {
    fn cached_result(&self, host: HostId, request: &Bytes) -> Option<PreflightResult> {
        let cached = lock(&self.results).get(&(host, request.clone())).cloned();
        cached.or_else(|| self.remote.unresponsive_result(host).inspect(|_| self.record_timeout(request)))
    }

    fn record_timeout(&self, request: &Bytes) {
        lock(&self.timed_out).extend(codec::decode::<PreflightRequest>(request).map(|it| it.vm));
    }

    /// The hosts that have failed more than one check, worst first.
    fn often_failing_hosts(&self) -> Vec<HostId> {
        let mut failures = BTreeMap::<HostId, usize>::new();
        for ((host, _), _) in lock(&self.results).iter().filter(|(_, it)| matches!(it, PreflightResult::Failed(_))) {
            *failures.entry(*host).or_default() += 1;
        }
        let mut hosts: Vec<_> = failures.into_iter().filter(|(_, count)| *count > 1).collect();
        hosts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        hosts.into_iter().take(FAILING_HOSTS_MAX).map(|(host, _)| host).collect()
    }
}

impl HostChecks for CachedChecks<'_> {
    fn check(&self, host: HostId, request: Bytes) -> BoxFuture<'_, PreflightResult> {
        Box::pin(async move {
            if let Some(cached) = self.cached_result(host, &request) {
                return cached;
            }
            let started = Instant::now();
            let result = self.remote.check(host, request.clone()).await;
            let is_slow = result != PreflightResult::Passed && started.elapsed() >= SLOW_FAILURE_THRESHOLD;
            if is_slow || matches!(result, PreflightResult::Unresponsive(_)) {
                self.record_timeout(&request);
            }
            lock(&self.results).insert((host, request), result.clone());
            result
        })
    }
}

/// Sends nothing, and notes the requests that it has assumed to pass.
struct AssumedChecks<'a> {
    cache: &'a CachedChecks<'a>,
    requests: Mutex<BTreeSet<Bytes>>,
}

impl HostChecks for AssumedChecks<'_> {
    fn check(&self, host: HostId, request: Bytes) -> BoxFuture<'_, PreflightResult> {
        let result = self.cache.cached_result(host, &request).unwrap_or_else(|| {
            lock(&self.requests).insert(request);
            PreflightResult::Passed
        });
        std::future::ready(result).boxed()
    }
}
