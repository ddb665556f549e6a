//! Liveness probes ([`Probe`]). A guest that has passed its probes and then fails them is reset, through the log.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use hyper::StatusCode;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use statemachine::command::Command;
use statemachine::fold::Fold;
use statemachine::ids::{Epoch, HostId, VmId};
use statemachine::reasons;
use statemachine::state::{GuestStatus, Probe};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::background::{self, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::guest_agent::agents::Agents;
use crate::guest_agent::task::Health as AgentHealth;
use crate::network::Networks;
use crate::text;

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Consecutive failures that cause a reset.
const FAILURE_THRESHOLD: u32 = 3;
/// Time for a guest to boot after a reset. It doubles with each reset that does not help.
const BOOT_GRACE_PERIOD: Duration = Duration::from_secs(120);

/// The probe state of one guest. It does no I/O, and the caller supplies the time.
#[derive(Debug, Default)]
struct Health {
    /// The guest has passed all of its probes once. Failures count only after that.
    was_healthy: bool,
    failures: u32,
    resets: u32,
    grace_until: Duration,
}

impl Health {
    /// Records a probe result and returns whether to reset the guest.
    fn record(&mut self, passed: bool, now: Duration) -> bool {
        if passed {
            *self = Health { was_healthy: true, ..Health::default() };
        }
        if passed || !self.was_healthy || now < self.grace_until {
            return false;
        }
        self.failures += 1;
        if self.failures < FAILURE_THRESHOLD {
            return false;
        }
        self.failures = 0;
        self.grace_until = now + BOOT_GRACE_PERIOD * 2_u32.saturating_pow(self.resets.min(8));
        self.resets += 1;
        true
    }
}

pub(super) fn task(cluster: Arc<dyn Cluster>, agents: Agents, networks: Networks) -> Task {
    let prober = Prober { cluster, agents, networks, started: Instant::now(), healths: BTreeMap::new() };
    Task::new("liveness-probes", PROBE_INTERVAL, prober, |prober| prober.pass().boxed()).fixed_rate().real_time()
}

struct Prober {
    cluster: Arc<dyn Cluster>,
    agents: Agents,
    networks: Networks,
    started: Instant,
    healths: BTreeMap<(VmId, Epoch), Health>,
}

impl Prober {
    async fn pass(&mut self) -> PassResult {
        let fold = self.cluster.fold();
        let guests = probed(&fold, self.cluster.host());
        // Keep the state while the permit lasts, because a rebooting guest is not probed but has been healthy.
        let permit = |vm: &VmId| fold.state.vms.get(vm).and_then(|vm| vm.permit);
        self.healths.retain(|(vm, epoch), _| permit(vm).is_some_and(|permit| permit.epoch == *epoch));
        let (agents, networks) = (&self.agents, &self.networks);
        let results = guests.iter().map(|(vm, epoch, probes)| async move {
            (*vm, *epoch, first_failure(agents, networks, *vm, probes).await)
        });
        let mut outcome = Ok(Pass::Done);
        for (vm, epoch, failure) in join_all(results).await {
            let health = self.healths.entry((vm, epoch)).or_default();
            if let (true, Some(why)) = (health.record(failure.is_none(), self.started.elapsed()), failure) {
                tracing::warn!(%vm, "liveness probe failed; resetting the guest: {why}");
                let command = Command::VmUnwell { vm, epoch, detail: text::detail(&why) };
                let reported = background::report(self.cluster.as_ref(), "a failed liveness probe", command).await;
                outcome = outcome.and(reported);
            }
        }
        outcome
    }
}

#[doc(hidden)]
#[deprecated(note = "`reconcile::start` starts the probes")]
pub async fn keep(cluster: Arc<dyn Cluster>, agents: Agents) {
    task(cluster, agents, Networks::default()).run().await;
}

/// The guests that are up on this host, with their probes.
fn probed(fold: &Fold, own: HostId) -> Vec<(VmId, Epoch, &[Probe])> {
    let state = &fold.state;
    let with_probes = state.vm_scheduling.iter().filter(|(_, scheduling)| !scheduling.probes.is_empty());
    let here = with_probes.filter_map(|(id, scheduling)| {
        let vm = state.vms.get(id)?;
        let permit = vm.permit.filter(|permit| permit.host == own)?;
        let is_up = vm.observed.is_some_and(|observed| observed.status == GuestStatus::Up);
        (is_up && state.moving(*id).is_none()).then(|| (*id, permit.epoch, &*scheduling.probes))
    });
    here.collect()
}

/// The first failed probe and its error.
async fn first_failure(agents: &Agents, networks: &Networks, vm: VmId, probes: &[Probe]) -> Option<String> {
    let check = async |probe: &Probe| {
        let result = tokio::time::timeout(PROBE_TIMEOUT, run_probe(agents, networks, vm, probe)).await;
        let why = match result {
            Ok(Ok(())) => return None,
            Ok(Err(why)) => why,
            Err(_) => format!("no response within {} s", PROBE_TIMEOUT.as_secs()),
        };
        Some(format!("{probe}: {why}"))
    };
    join_all(probes.iter().map(check)).await.into_iter().flatten().next()
}

async fn run_probe(agents: &Agents, networks: &Networks, vm: VmId, probe: &Probe) -> Result<(), String> {
    let connect = async |address: &SocketAddr| networks.connect(vm, *address).await.map_err(|error| error.to_string());
    match probe {
        // The guest agent is pinged continuously, so use its current health.
        Probe::Agent => match agents.of(vm).map(|agent| agent.view.borrow().health) {
            Some(AgentHealth::Up) => Ok(()),
            Some(AgentHealth::Silent) => Err(reasons::PROBE_NOT_RESPONDING.to_owned()),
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
    let failed = |error: hyper::Error| error.to_string();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    let request = hyper::Request::get(path).header(HOST, address.to_string()).body(String::new());
    let request = request.map_err(|error| error.to_string())?;
    // The connection ends when the sender is dropped.
    tokio::spawn(connection);
    sender.send_request(request).await.map(|response| response.status()).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The indexes at which a guest is reset, given its probe results ten seconds apart.
    fn resets(pattern: &str) -> Vec<usize> {
        let mut health = Health::default();
        let results = pattern.chars().enumerate();
        let now = |index: usize| PROBE_INTERVAL * index as u32;
        results.filter(|(index, symbol)| health.record(*symbol == '+', now(*index))).map(|(index, _)| index).collect()
    }

    #[test]
    fn a_guest_is_reset_only_after_it_stops_responding() {
        assert!(resets("----------").is_empty(), "it never came up, or has no such service");
        assert!(resets("-+--+--+--").is_empty(), "fewer than three consecutive failures");
        assert_eq!(resets("-+---"), [4]);
    }

    #[test]
    fn the_boot_grace_period_doubles() {
        let silent = format!("+{}", "-".repeat(120));
        // Two, four and eight minutes, plus three probes each.
        assert_eq!(resets(&silent), [3, 17, 43, 93]);
        assert_eq!(resets("+---++---"), [3, 8], "a successful probe resets the backoff");
    }

    #[tokio::test]
    async fn probes_report_the_result_of_each_kind() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = axum::Router::new().route("/well", axum::routing::get(|| async { "yes" }));
        tokio::spawn(async move { axum::serve(listener, router).await });
        let check =
            async |probe| first_failure(&Agents::default(), &Networks::default(), VmId::default(), &[probe]).await;
        let http = |path: &str| Probe::Http { address, path: path.to_owned() };
        assert_eq!(check(http("/well")).await, None);
        assert_eq!(check(http("/ill")).await, Some(format!("http://{address}/ill: returned status 404")));
        assert_eq!(check(Probe::Tcp { address }).await, None);
        assert_eq!(check(Probe::Agent).await.as_deref(), Some("agent: not connected"));
    }
}
