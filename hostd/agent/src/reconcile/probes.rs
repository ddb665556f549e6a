//! Liveness probes ([`Probe`]). A guest that has passed its probes and then fails them is reset, through the log.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use hyper::StatusCode;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use statemachine::command::Command;
use statemachine::fold::Fold;
use statemachine::ids::{Epoch, VmId};
use statemachine::state::{Desired, GuestStatus, Probe};
use statemachine::{evacuation, reasons};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::Instant;

use super::probe_health::{LivenessTracker, ProbeRound};
use super::run_dir::RunDir;
use crate::background::{self, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::guest_agent::agents::GuestAgentRegistry;
use crate::guest_agent::task::Health as AgentHealth;
use crate::network::Networks;
use crate::text;

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// `going_down` has the guests that shut down with this host.
pub(super) fn task(
    cluster: Arc<dyn Cluster>,
    agents: GuestAgentRegistry,
    networks: Networks,
    vms_dir: PathBuf,
    vms_to_shut_down: watch::Receiver<Arc<BTreeSet<VmId>>>,
) -> Task {
    let prober = Prober {
        cluster,
        agents,
        networks,
        vms_dir,
        vms_to_shut_down,
        started: Instant::now(),
        trackers: BTreeMap::new(),
    };
    Task::new("liveness-probes", PROBE_INTERVAL, prober, |prober| prober.probe_all().boxed())
        .fixed_rate()
        .without_time_scale()
}

struct Prober {
    cluster: Arc<dyn Cluster>,
    agents: GuestAgentRegistry,
    networks: Networks,
    vms_dir: PathBuf,
    vms_to_shut_down: watch::Receiver<Arc<BTreeSet<VmId>>>,
    started: Instant,
    /// With the probes that the health refers to: a guest need not ever have passed a new probe.
    trackers: BTreeMap<(VmId, Epoch), (Vec<Probe>, LivenessTracker)>,
}

impl Prober {
    async fn probe_all(&mut self) -> PassResult {
        let fold = self.cluster.fold();
        let guests = self.guests_with_probes(&fold);
        self.trackers.retain(|guest, (probes, _)| guests.get(guest).is_some_and(|current| **current == probes[..]));
        let prober = &*self;
        let rounds = guests.iter().map(|((vm, _), probes)| prober.probe(*vm, probes));
        let rounds = join_all(rounds).await;
        let mut outcome = Ok(Pass::Done);
        for (((vm, epoch), probes), round) in guests.into_iter().zip(rounds) {
            let Some((round, failure)) = round else {
                self.trackers.entry((vm, epoch)).and_modify(|(_, health)| health.skip());
                continue;
            };
            let run_dir = RunDir::for_vm(&self.vms_dir, vm);
            let restore = || (probes.to_vec(), LivenessTracker::new(run_dir.has_passed_probes(probes)));
            let (_, health) = self.trackers.entry((vm, epoch)).or_insert_with(restore);
            if round.passed
                && !health.was_healthy()
                && let Err(error) = run_dir.record_passed_probes(probes)
            {
                tracing::warn!(%vm, "the next hostd will not know that the guest has passed its probes: {error}");
            }
            if let (true, Some(cause)) = (health.record_and_check_reset(round, self.started.elapsed()), failure) {
                tracing::warn!(%vm, "liveness probe failed; resetting the guest: {cause}");
                let command = Command::VmProbeFailed { vm, epoch, detail: text::detail(&cause) };
                let reported = background::report(self.cluster.as_ref(), "a failed liveness probe", command).await;
                outcome = outcome.and(reported);
            }
        }
        outcome
    }

    fn guests_with_probes<'a>(&self, fold: &'a Fold) -> BTreeMap<(VmId, Epoch), &'a [Probe]> {
        let state = &fold.state;
        let with_probes = state.vm_scheduling.iter().filter(|(_, scheduling)| !scheduling.probes.is_empty());
        let local_guests = with_probes.filter_map(|(vm, scheduling)| {
            let permit = state.vms.get(vm)?.permit.filter(|permit| permit.host == self.cluster.host())?;
            Some(((*vm, permit.epoch), &*scheduling.probes))
        });
        local_guests.collect()
    }

    /// Returns the round and its first failure, or `None` if the guest is not expected to respond.
    async fn probe(&self, vm: VmId, probes: &[Probe]) -> Option<(ProbeRound, Option<String>)> {
        let agent = self.agents.get(vm)?;
        // The log lacks a pause that began after the quorum was lost.
        let must_respond = || agent.machine.borrow().is_running && self.should_be_running(vm);
        if !must_respond() {
            return None;
        }
        let failure = first_failure(&self.agents, &self.networks, vm, probes).await;
        // Read the state afterwards, because a probe takes seconds to time out.
        let machine = *agent.machine.borrow();
        let expects_outage = machine.has_agent_closed || agent.view.borrow().frozen;
        let round = ProbeRound { passed: failure.is_none(), machine_resets: machine.reset_count, expects_outage };
        must_respond().then_some((round, failure))
    }

    /// Whether the guest is up, and neither migrating nor being stopped. A guest that stops for an evacuation, with its
    /// host or after a shutdown timeout has the desired state `Running`.
    fn should_be_running(&self, vm: VmId) -> bool {
        let fold = self.cluster.fold();
        let state = &fold.state;
        let Some(stored_vm) = state.vms.get(&vm) else { return false };
        let now_ms = self.cluster.platform().clock.wall_ms();
        let is_stopping = stored_vm.desired != Desired::Running
            || state.failed_shutdowns.get(&vm).is_some_and(|failed_shutdown| failed_shutdown.may_complete(now_ms))
            || evacuation::needs_evacuation_restart(state, vm, stored_vm)
            || self.vms_to_shut_down.borrow().contains(&vm);
        let is_up = stored_vm.observed.is_some_and(|observed| observed.status == GuestStatus::Up);
        is_up && !is_stopping && state.active_migration(vm).is_none()
    }
}

/// The first failed probe and its error.
async fn first_failure(agents: &GuestAgentRegistry, networks: &Networks, vm: VmId, probes: &[Probe]) -> Option<String> {
    let check = async |probe: &Probe| {
        let result = tokio::time::timeout(PROBE_TIMEOUT, run_probe(agents, networks, vm, probe)).await;
        let cause = match result {
            Ok(Ok(())) => return None,
            Ok(Err(cause)) => cause,
            Err(_) => format!("no response within {} s", PROBE_TIMEOUT.as_secs()),
        };
        Some(format!("{probe}: {cause}"))
    };
    join_all(probes.iter().map(check)).await.into_iter().flatten().next()
}

async fn run_probe(agents: &GuestAgentRegistry, networks: &Networks, vm: VmId, probe: &Probe) -> Result<(), String> {
    let connect = async |address: &SocketAddr| networks.connect(vm, *address).await.map_err(|error| error.to_string());
    match probe {
        // The guest agent is pinged continuously, so use its current health.
        Probe::Agent => match agents.get(vm).map(|agent| agent.view.borrow().health) {
            Some(AgentHealth::Up) => Ok(()),
            Some(AgentHealth::Unresponsive) => Err(reasons::PROBE_NOT_RESPONDING.to_owned()),
            Some(AgentHealth::Absent) | None => Err("not connected".to_owned()),
        },
        Probe::Tcp { address } => connect(address).await.map(drop),
        Probe::Http { address, path } => match http_status(connect(address).await?, *address, path).await?.as_u16() {
            ..400 => Ok(()),
            status => Err(format!("returned status {status}")),
        },
    }
}

/// Reads only the status of the response.
async fn http_status(stream: TcpStream, address: SocketAddr, path: &str) -> Result<StatusCode, String> {
    let error_text = |error: hyper::Error| error.to_string();
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(error_text)?;
    let request = hyper::Request::get(path).header(HOST, address.to_string()).body(String::new());
    let request = request.map_err(|error| error.to_string())?;
    // The connection ends when the sender is dropped.
    tokio::spawn(connection);
    sender.send_request(request).await.map(|response| response.status()).map_err(error_text)
}

#[cfg(test)]
mod tests {
    use statemachine::state::{ReleaseClass, VmScheduling};
    use tokio::net::TcpListener;

    use super::*;
    use crate::guest_agent::agents::{AgentRegistration, MachineStatus};
    use crate::guest_agent::task::GuestAgentTask;
    use crate::test_site::{Site, TestCluster, spec};

    /// A host with one guest, whose only probe is a TCP port of the test.
    struct Scenario {
        site: Arc<Site>,
        vm: VmId,
        address: SocketAddr,
        machine: watch::Sender<MachineStatus>,
        going_down: watch::Sender<Arc<BTreeSet<VmId>>>,
        prober: Prober,
        _entry: AgentRegistration,
        _dir: tempfile::TempDir,
    }

    impl Scenario {
        /// The guest has passed its probe and then stopped responding.
        async fn failing() -> Scenario {
            let site = Arc::new(Site::with_hosts(1));
            let vm = site.define("web", spec(ReleaseClass::Operator));
            let epoch = site.start(vm, site.hosts[0]);
            site.report_status(vm, site.hosts[0], GuestStatus::Up);
            let dir = tempfile::tempdir().unwrap();
            RunDir::for_vm(dir.path(), vm).create().unwrap();
            let machine = watch::Sender::new(MachineStatus { is_running: true, ..MachineStatus::default() });
            let connect = || std::future::ready(Err::<TcpStream, _>("the guest has no agent"));
            let (_, channels) = GuestAgentTask::new(connect, watch::channel(false).1, None);
            let agents = GuestAgentRegistry::default();
            let entry = agents.register(vm, epoch, channels.handle, channels.view, machine.subscribe());
            let going_down = watch::Sender::new(Arc::default());
            let prober = Prober {
                cluster: TestCluster::new(&site, site.hosts[0]),
                agents,
                networks: Networks::default(),
                vms_dir: dir.path().to_owned(),
                vms_to_shut_down: going_down.subscribe(),
                started: Instant::now(),
                trackers: BTreeMap::new(),
            };
            let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = service.local_addr().unwrap();
            let mut scenario = Scenario { site, vm, address, machine, going_down, prober, _entry: entry, _dir: dir };
            scenario.set_probe(Probe::Tcp { address });
            assert!(!scenario.is_reset_within(10).await);
            drop(service);
            scenario
        }

        fn set_probe(&self, probe: Probe) {
            let scheduling = VmScheduling { probes: vec![probe], ..VmScheduling::default() };
            self.site.fold.lock().unwrap().state.vm_scheduling.insert(self.vm, scheduling);
        }

        async fn is_reset_within(&mut self, seconds: u64) -> bool {
            for _ in 0..seconds / PROBE_INTERVAL.as_secs() {
                self.prober.started -= PROBE_INTERVAL;
                self.prober.probe_all().await.unwrap();
            }
            self.site.current_fold().state.vms.get(&self.vm).unwrap().reset_at.is_some()
        }
    }

    #[tokio::test]
    async fn a_rebooting_guest_is_reset_only_after_the_grace_period() {
        let mut scenario = Scenario::failing().await;
        scenario.machine.send_modify(|machine| machine.has_agent_closed = true);
        assert!(!scenario.is_reset_within(90).await, "it shuts down");
        scenario.machine.send_replace(MachineStatus { is_running: true, reset_count: 1, has_agent_closed: false });
        assert!(!scenario.is_reset_within(120).await, "it boots");
        assert!(scenario.is_reset_within(40).await);
    }

    #[tokio::test]
    async fn a_guest_that_is_paused_or_stops_with_its_host_is_not_reset() {
        let mut scenario = Scenario::failing().await;
        scenario.machine.send_modify(|machine| machine.is_running = false);
        assert!(!scenario.is_reset_within(200).await);
        scenario.machine.send_modify(|machine| machine.is_running = true);
        scenario.going_down.send_replace(Arc::new([scenario.vm].into()));
        assert!(!scenario.is_reset_within(200).await);
        scenario.going_down.send_replace(Arc::default());
        assert!(scenario.is_reset_within(30).await);
    }

    #[tokio::test]
    async fn a_new_hostd_resets_a_guest_that_hangs_during_its_reboot() {
        let mut scenario = Scenario::failing().await;
        scenario.prober.trackers.clear();
        assert!(!scenario.is_reset_within(120).await);
        assert!(scenario.is_reset_within(40).await);
    }

    #[tokio::test]
    async fn a_new_probe_that_never_passed_resets_no_guest() {
        let mut scenario = Scenario::failing().await;
        scenario.set_probe(Probe::Http { address: scenario.address, path: "/".to_owned() });
        assert!(!scenario.is_reset_within(200).await);
    }

    #[tokio::test]
    async fn probes_report_the_result_of_each_kind() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = axum::Router::new().route("/well", axum::routing::get(|| async { "yes" }));
        tokio::spawn(async move { axum::serve(listener, router).await });
        let check = async |probe| {
            first_failure(&GuestAgentRegistry::default(), &Networks::default(), VmId::default(), &[probe]).await
        };
        let http = |path: &str| Probe::Http { address, path: path.to_owned() };
        assert_eq!(check(http("/well")).await, None);
        assert_eq!(check(http("/ill")).await, Some(format!("http://{address}/ill: returned status 404")));
        assert_eq!(check(Probe::Tcp { address }).await, None);
        assert_eq!(check(Probe::Agent).await.as_deref(), Some("agent: not connected"));
    }
}
