//! A site for tests: the state machine without Raft, plus helper methods. Every step is a real command that `decide`
//! accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use consensus::decider::{Leadership, ProposeError};
use consensus::platform::Platform;
use consensus::store::event_store::EventStore;
use consensus::transport::PeerKind;
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::sample::Sample;
use statemachine::codec;
use statemachine::command::{Actor, Command, HostCandidate, HostFacts, ReportId, Request};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::fold::{CommandResponse, Decision, Fold};
use statemachine::ids::{BootId, Epoch, HostId, Seq, SiteId, VmId};
use statemachine::rejection::Rejection;
use statemachine::state::{
    Capacity, Created, ExitReason, Fingerprint, GuestStatus, ReleaseClass, RunStrategy, TokenPurpose, VmSpec,
};
use tokio::sync::watch;
use uuid::Uuid;

use crate::cluster::{Cluster, ClusterRequestError, MembershipStep};
use crate::grants::Grants;
use crate::peer;
use crate::preflight::PreflightRequest;

pub fn boot(n: u128) -> BootId {
    BootId(Uuid::from_u128(n))
}

pub fn facts(boot: BootId) -> HostFacts {
    HostFacts {
        boot,
        capacity: Capacity { cpu_threads: 8, memory_mib: 8192 },
        feature_level: FEATURE_LEVEL,
        version: "0.1.0".to_owned(),
        clock_runs_while_stopped: true,
        watchdog_timeout_ms: None,
    }
}

pub fn spec(release: ReleaseClass) -> VmSpec {
    VmSpec {
        vcpus: 1,
        memory_mib: 64,
        kernel: "/boot/vmlinuz".to_owned(),
        cmdline: "console=ttyS0".to_owned(),
        release: Some(release),
        ..VmSpec::default()
    }
}

/// A sample of a host that booted at time zero.
pub fn sample(at_ms: u64) -> Sample {
    Sample {
        id: at_ms,
        at: hostd_api::time::of_ms(at_ms),
        boot: BootId::default(),
        uptime_ms: at_ms,
        host: Default::default(),
        nics: Default::default(),
        storage: Default::default(),
        vms: Default::default(),
    }
}

/// A site whose hosts are all up. The first boot id of the nth host is `boot(n)`.
pub struct Site {
    pub fold: Mutex<Fold>,
    fold_sender: watch::Sender<Arc<Fold>>,
    pub hosts: Vec<HostId>,
    report_counter: Mutex<u64>,
}

impl Site {
    pub fn with_hosts(count: usize) -> Site {
        let (fold_sender, _) = watch::channel(Arc::new(Fold::default()));
        let mut site =
            Site { fold: Mutex::new(Fold::default()), fold_sender, hosts: Vec::new(), report_counter: Mutex::new(0) };
        for n in 1..=count {
            let host = site.join(n);
            site.hosts.push(host);
            site.report_boot(host, boot(n as u128));
        }
        site
    }

    /// Adds the host `h{n}`, which has not reported yet. The first one initializes the site.
    pub(crate) fn join(&self, n: usize) -> HostId {
        let candidate = HostCandidate {
            name: format!("h{n}"),
            address: format!("10.0.0.{n}:7443"),
            public_key: Fingerprint::compute(&[n as u8]),
            facts: facts(boot(n as u128)),
        };
        let response = if n == 1 {
            let init = Command::SiteInit {
                // Unique per test, because VM ids are derived from it and cgroups are named after those.
                site: SiteId(Uuid::new_v4()),
                name: "lab".to_owned(),
                ca: Fingerprint::compute(b"ca"),
                first_host: candidate,
            };
            self.expect_accepted(Actor::Root(HostId(1)), init)
        } else {
            let secret_hash = [n as u8; 32];
            let token =
                Command::TokenCreate { purpose: TokenPurpose::Join, secret_hash, ttl_ms: 60_000, note: String::new() };
            self.expect_accepted(Actor::Root(self.hosts[0]), token);
            self.expect_accepted(Actor::JoiningHost, Command::HostJoin { secret_hash, candidate })
        };
        let Some(Created::Host(host)) = response.created else { panic!("a join creates a host") };
        host
    }

    pub fn current_fold(&self) -> Fold {
        self.fold.lock().unwrap().clone()
    }

    pub fn watch(&self) -> watch::Receiver<Arc<Fold>> {
        self.fold_sender.subscribe()
    }

    pub fn request(&self, request: &Request) -> Result<CommandResponse, Rejection> {
        let mut fold = self.fold.lock().unwrap();
        let response = match fold.decide(request, 1_000) {
            Decision::Batch { batch, encoded, response } => {
                fold.append(&batch, &encoded);
                Ok(response)
            }
            Decision::NoChange(response) => Ok(response),
            Decision::Rejected(rejection) => Err(rejection),
        };
        self.fold_sender.send_replace(Arc::new(fold.clone()));
        response
    }

    pub fn try_command(&self, actor: Actor, command: Command) -> Result<CommandResponse, Rejection> {
        let origin = match &actor {
            Actor::Root(host) | Actor::Host(host) | Actor::LeaderTask(host) => *host,
            Actor::Token(_) | Actor::TokenFrom(..) | Actor::User { .. } | Actor::JoiningHost => self.hosts[0],
        };
        self.request(&Request { actor, origin, idempotency: None, command })
    }

    pub fn expect_accepted(&self, actor: Actor, command: Command) -> CommandResponse {
        self.try_command(actor, command).expect("the command is accepted")
    }

    pub fn run_as_root(&self, command: Command) -> CommandResponse {
        self.expect_accepted(Actor::Root(self.hosts[0]), command)
    }

    pub fn run_as_leader(&self, command: Command) -> CommandResponse {
        self.expect_accepted(Actor::LeaderTask(self.hosts[0]), command)
    }

    pub fn report_id(&self, host: HostId, boot: BootId) -> ReportId {
        let mut counter = self.report_counter.lock().unwrap();
        *counter += 1;
        ReportId { host, boot, counter: *counter }
    }

    pub fn report_boot(&self, host: HostId, boot: BootId) {
        let report = self.report_id(host, boot);
        self.expect_accepted(Actor::Host(host), Command::ReportHost { report, facts: facts(boot) });
    }

    /// Gives the host a watchdog, so that lease expiry is evidence for fencing it.
    pub fn report_watchdog(&self, host: HostId) {
        let report = self.report_id(host, self.boot_of(host));
        let facts = HostFacts { watchdog_timeout_ms: Some(10_000), ..facts(report.boot) };
        self.expect_accepted(Actor::Host(host), Command::ReportHost { report, facts });
    }

    pub fn boot_of(&self, host: HostId) -> BootId {
        self.current_fold().state.hosts.get(&host).expect("a host of the site").facts.boot
    }

    pub fn define(&self, name: &str, spec: VmSpec) -> VmId {
        let define =
            Command::VmDefine { name: name.to_owned(), cluster: None, spec, run_strategy: RunStrategy::Manual };
        let Some(Created::Vm(vm)) = self.run_as_root(define).created else { panic!("VmDefine creates a VM") };
        vm
    }

    /// Starts a VM on `host` and returns the epoch of its permit.
    pub fn start(&self, vm: VmId, host: HostId) -> Epoch {
        Epoch::from(self.run_as_root(Command::VmStart { vm, host: Some(host) }).seq)
    }

    /// Reports the status of a guest that runs on `host`.
    pub fn report_status(&self, vm: VmId, host: HostId, status: GuestStatus) {
        let epoch = self.current_fold().state.vms.get(&vm).and_then(|vm| vm.permit).expect("the VM has a permit").epoch;
        let report = self.report_id(host, self.boot_of(host));
        self.expect_accepted(Actor::Host(host), Command::ReportVmStatus { report, vm, epoch, status });
    }

    pub fn report_exit(&self, vm: VmId, epoch: Epoch, host: HostId) {
        let report = self.report_id(host, self.boot_of(host));
        let reason = ExitReason::GuestPoweredOff;
        let exited = Command::ReportVmExited { report, vm, epoch, reason, detail: String::new() };
        self.expect_accepted(Actor::Host(host), exited);
    }
}

/// A mock [`Cluster`] for one host of a test site: one log, no Raft, and leadership and quorum that the test controls.
pub struct TestCluster {
    pub site: Arc<Site>,
    host: HostId,
    platform: Platform,
    /// The step that every membership check returns.
    pub membership_step: Mutex<Option<MembershipStep>>,
    pub membership_checks: AtomicU64,
    leadership: watch::Sender<Leadership>,
    pub has_majority: AtomicBool,
    /// The lease manager that receives heartbeats.
    pub lease_manager: OnceLock<Arc<Grants>>,
    /// The preflight failure that each host returns.
    pub preflight_failures: Mutex<BTreeMap<HostId, String>>,
    /// Hosts that have no ISO image.
    pub without_images: Mutex<BTreeSet<HostId>>,
    /// Pairs of a VM and a host that lacks a file of it.
    pub without_files: Mutex<BTreeSet<(VmId, HostId)>>,
    /// VMs whose checks fail after 1.5 s on every host.
    pub on_hung_storage: Mutex<BTreeSet<VmId>>,
    /// The duration of every other check, and of a commit.
    pub latency: Mutex<Duration>,
    pub checks: Mutex<Vec<(VmId, HostId)>>,
}

impl TestCluster {
    pub fn new(site: &Arc<Site>, host: HostId) -> Arc<TestCluster> {
        TestCluster::with_platform(Platform::real(), site, host)
    }

    pub fn with_platform(platform: Platform, site: &Arc<Site>, host: HostId) -> Arc<TestCluster> {
        let (leadership, _) = watch::channel(Leadership::Following { leader: None });
        let (site, has_majority, lease_manager) = (site.clone(), AtomicBool::new(true), OnceLock::new());
        let (membership_step, membership_checks) = (Mutex::default(), AtomicU64::new(0));
        let preflight_failures = Mutex::default();
        Arc::new(TestCluster {
            preflight_failures,
            without_images: Mutex::default(),
            without_files: Mutex::default(),
            on_hung_storage: Mutex::default(),
            latency: Mutex::default(),
            checks: Mutex::default(),
            site,
            host,
            platform,
            membership_step,
            membership_checks,
            leadership,
            has_majority,
            lease_manager,
        })
    }

    pub fn set_leadership(&self, leadership: Leadership) {
        self.leadership.send_replace(leadership);
    }

    pub fn become_leader(&self, session: u64) {
        self.set_leadership(Leadership::Leading { session, ready: true });
    }
}

fn delayed<'a, T: Send + 'a>(delay: Duration, result: T) -> BoxFuture<'a, T> {
    Box::pin(async move {
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        result
    })
}

impl Cluster for TestCluster {
    fn host(&self) -> HostId {
        self.host
    }

    fn platform(&self) -> &Platform {
        &self.platform
    }

    fn fold(&self) -> Arc<Fold> {
        Arc::new(self.site.current_fold())
    }

    fn watch_fold(&self) -> watch::Receiver<Arc<Fold>> {
        self.site.watch()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn propose(&self, request: Request) -> BoxFuture<'_, Result<CommandResponse, ProposeError>> {
        let result = match self.has_majority.load(Ordering::SeqCst) {
            true => self.site.request(&request).map_err(ProposeError::from),
            false => Err(ProposeError::NoLeader),
        };
        delayed(*self.latency.lock().unwrap(), result)
    }

    fn confirm_leadership(&self, session: u64) -> BoxFuture<'_, Result<Seq, ClusterRequestError>> {
        let is_leader = self.leadership.borrow().ready_session() == Some(session);
        let is_confirmed = is_leader && self.has_majority.load(Ordering::SeqCst);
        let seq = self.site.current_fold().head.seq;
        async move { is_confirmed.then_some(seq).ok_or_else(|| ClusterRequestError("no majority".to_owned())) }.boxed()
    }

    fn peer_call(
        &self,
        to: HostId,
        kind: PeerKind,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, ClusterRequestError>> {
        if kind == peer::kind::PREFLIGHT {
            let request: PreflightRequest = codec::decode(&body).expect("a valid preflight request");
            let lacks_image =
                request.spec.cdrom_media().next().is_some() && self.without_images.lock().unwrap().contains(&to);
            let failure = self.preflight_failures.lock().unwrap().get(&to).cloned();
            let failure = failure.or_else(|| lacks_image.then(|| "no such image".to_owned()));
            let lacks_file = self.without_files.lock().unwrap().contains(&(request.vm, to));
            self.checks.lock().unwrap().push((request.vm, to));
            let (delay, failure) = match self.on_hung_storage.lock().unwrap().contains(&request.vm) {
                true => (Duration::from_millis(1500), Some("the storage hangs".to_owned())),
                false => (*self.latency.lock().unwrap(), failure.or(lacks_file.then(|| "no such file".to_owned()))),
            };
            return delayed(delay, Ok(Bytes::from(codec::encode(&failure))));
        }
        let lease_manager = self.lease_manager.get().cloned();
        async move {
            let lease_manager = lease_manager.ok_or_else(|| ClusterRequestError("unreachable".to_owned()))?;
            let response = tokio::time::timeout(timeout, lease_manager.handle(self.host, body)).await;
            response.map_err(|_| ClusterRequestError("timeout".to_owned()))
        }
        .boxed()
    }

    fn events(&self) -> Option<Arc<EventStore>> {
        None
    }

    fn reconcile_membership(&self) -> BoxFuture<'_, Result<Option<MembershipStep>, ClusterRequestError>> {
        self.membership_checks.fetch_add(1, Ordering::SeqCst);
        let step = self.membership_step.lock().unwrap().clone();
        async { Ok(step) }.boxed()
    }

    fn transfer_leader(&self, _to: HostId) -> BoxFuture<'_, Result<(), ClusterRequestError>> {
        async { Ok(()) }.boxed()
    }
}
