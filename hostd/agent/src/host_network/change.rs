//! One change of this host's network, from the request in the log to its outcome.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use hostnet::{CheckTargets, Checks, NetworkTrial, TrialProgress, Verdict};
use statemachine::command::HostNetworkCommand;
use statemachine::network::{ChangeStep, Infrastructure, NetworkRole, PendingChange};
use statemachine::{HostId, State};
use tokio::time::{Instant, sleep, timeout};

use super::{HostNetwork, peers};
use crate::network::blocking;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
const CANCELED_REASON: &str = statemachine::reasons::JOB_CANCELED;

/// What has to work after the change, besides the [`Checks`].
struct ExpectedConnectivity {
    /// The hosts that can connect to this one. Empty on a site without another host that is up.
    peers: Vec<HostId>,
    failing_networks: BTreeSet<String>,
}

impl HostNetwork {
    /// Returns why the change failed, if it did. `None` if the outcome is not known yet.
    pub(super) async fn apply_change(&self, pending: &PendingChange) -> Option<Option<String>> {
        let trial = NetworkTrial(format!("{}/{}", self.member.site(), pending.request_seq));
        let verdict = match trial_progress(&trial).await {
            TrialProgress::Ended(failure) => return Some(failure),
            TrialProgress::Switching | TrialProgress::AwaitingVerdict => {
                Err("hostd was restarted during the trial".to_owned())
            }
            TrialProgress::NotStarted => {
                // After a restart, the applied state can have a change that has long ended.
                let fold = self.member.read_linearizable().await.ok()?;
                let current = fold
                    .state
                    .network_change(self.member.local_host_id())
                    .filter(|it| it.request_seq == pending.request_seq)?;
                match self.start_trial(&trial, &fold.state, current).await {
                    Ok((checks, expected)) => self.check_trial(&trial, pending, checks, &expected).await,
                    Err(reason) => return Some(Some(reason)),
                }
            }
        };
        match &verdict {
            Ok(_) => tracing::info!("the network change has passed its checks"),
            Err(reason) => tracing::warn!("rolling the network change back: {reason}"),
        }
        let (task_trial, verdict) = (trial.clone(), verdict.map_or_else(Verdict::Reject, Verdict::Keep));
        if let Err(error) = blocking(move || task_trial.write_verdict(&verdict)).await {
            tracing::error!("cannot end the trial of the network change, which therefore times out: {error}");
        }
        loop {
            match trial_progress(&trial).await {
                TrialProgress::Ended(failure) => return Some(failure),
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn start_trial(
        &self,
        trial: &NetworkTrial,
        state: &State,
        pending: &PendingChange,
    ) -> Result<(Checks, ExpectedConnectivity), String> {
        if pending.step == ChangeStep::Cancelled {
            return Err(CANCELED_REASON.to_owned());
        }
        let (local_host, cluster_address) = (self.member.local_host_id(), self.cluster_address);
        // A change would overwrite a configuration that the site does not know.
        super::read_status().await?;
        peers::check_quorum(&self.member, state)?;
        self.member.node().check_restart().await.map_err(|reason| reason.to_string())?;
        let (peers, hosts) = peers::query_peer_addresses(&self.member, state).await?.into_iter().unzip();
        let roles =
            NetworkRole::ALL.into_iter().filter_map(|it| Some((it.to_string(), state.role_subnet(local_host, it)?)));
        let check_targets = CheckTargets {
            cluster_address,
            peers,
            servers: server_addresses(state).await,
            role_subnets: roles.collect(),
        };
        let expected = ExpectedConnectivity {
            peers: hosts,
            failing_networks: self.networks.failing_networks(cluster_address).await.into_keys().collect(),
        };
        let (change, vlans) = (pending.change.clone(), super::guest_vlans(state));
        let options = state.network_options(local_host).pending;
        let prepare = move || {
            let prepared = hostnet::prepare(&change, &options, cluster_address, &vlans)?;
            Ok((prepared, Checks::new(change, check_targets)?))
        };
        let (prepared, checks) = blocking(prepare).await.map_err(|error: hostnet::Error| error.to_string())?;
        // The site would have no leader until an election.
        self.member.transfer_leadership().await;
        tracing::info!(order = %pending.request_seq, "starting the trial of a network change");
        let trial = trial.clone();
        blocking(move || trial.start(prepared)).await.map_err(|error| error.to_string())?;
        Ok((checks, expected))
    }

    /// Returns the hosts and gateways that respond, if the change is to be kept.
    async fn check_trial(
        &self,
        trial: &NetworkTrial,
        pending: &PendingChange,
        mut checks: Checks,
        expected: &ExpectedConnectivity,
    ) -> Result<BTreeSet<IpAddr>, String> {
        while trial_progress(trial).await == TrialProgress::Switching {
            sleep(POLL_INTERVAL).await;
        }
        let (local_host, PendingChange { request_seq, change, .. }) = (self.member.local_host_id(), pending);
        let deadline = Instant::now() + Duration::from_secs(change.timeout_s.into());
        let mut responders = Err(String::new());
        loop {
            let fold = self.member.current_fold();
            let step =
                fold.state.network_change(local_host).filter(|it| it.request_seq == *request_seq).map(|it| it.step);
            match step {
                None | Some(ChangeStep::Cancelled) => return Err(CANCELED_REASON.to_owned()),
                _ if trial_progress(trial).await != TrialProgress::AwaitingVerdict => {
                    return Err("the trial has ended".to_owned());
                }
                _ if responders.is_err() => {
                    (checks, responders) = blocking(move || {
                        let result = checks.run().map_err(|error| error.to_string());
                        (checks, result)
                    })
                    .await;
                    if responders.is_ok() {
                        responders = self.check_site(expected, change.skip_checks).await.and(responders);
                    }
                    // A cancellation may have arrived with the connection to the site.
                    if responders.is_ok() {
                        continue;
                    }
                }
                Some(ChangeStep::Confirmed) => return responders,
                Some(_) if !expected.peers.is_empty() => return responders,
                Some(ChangeStep::Trial) => {
                    if let Err(reason) = self
                        .report(HostNetworkCommand::ReportChecked { host: local_host, request_seq: *request_seq })
                        .await
                    {
                        tracing::debug!("{reason}");
                    }
                }
                Some(ChangeStep::AwaitsConfirmation) => {}
            }
            if Instant::now() > deadline {
                return responders.and(Err(format!("it was not confirmed within {} s", change.timeout_s)));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn check_site(&self, expected: &ExpectedConnectivity, skips_networks: bool) -> Result<(), String> {
        if !timeout(QUORUM_TIMEOUT, self.member.read_linearizable()).await.is_ok_and(|read| read.is_ok()) {
            return Err("the host no longer reaches the leader of the site".to_owned());
        }
        peers::check_inbound_connectivity(&self.member, &expected.peers).await?;
        let mut failing_networks = self.networks.failing_networks(self.cluster_address).await.into_iter();
        match failing_networks.find(|(name, _)| !skips_networks && !expected.failing_networks.contains(name)) {
            Some((name, reason)) => Err(format!("network {name} no longer works on the host: {reason}")),
            None => Ok(()),
        }
    }
}

/// An error must not end the change, because the unit may still be running.
async fn trial_progress(trial: &NetworkTrial) -> TrialProgress {
    const MAX_ATTEMPTS: u32 = 20;
    let mut attempt = 1;
    loop {
        let trial = trial.clone();
        match blocking(move || trial.progress()).await {
            Ok(progress) => return progress,
            Err(error) if attempt == MAX_ATTEMPTS => {
                return TrialProgress::Ended(Some(format!("its outcome is unknown: {error}")));
            }
            Err(_) => sleep(POLL_INTERVAL).await,
        }
        attempt += 1;
    }
}

/// The addresses of the storage servers, backup servers and fence devices.
async fn server_addresses(state: &State) -> BTreeSet<IpAddr> {
    let Infrastructure { addresses, names, .. } = Infrastructure::from_servers(state);
    let resolve = async |name: String| timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((name, 0))).await.ok()?.ok();
    let resolved = futures::future::join_all(names.into_iter().map(resolve)).await.into_iter().flatten().flatten();
    addresses.into_iter().map(IpAddr::V4).chain(resolved.map(|address| address.ip())).collect()
}
