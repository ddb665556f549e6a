//! This host's own network: it carries out the changes that the log requests, and reports the configuration on its disk
//! (docs/design/host-networking.md). The crate `hostnet` does the work; [`change`] runs one change, and [`peers`] has
//! the requests between hosts. [`neighbors`] serves what the switches advertise.

mod change;
mod neighbors;
mod peers;

pub use neighbors::{LldpService, neighbors_of};
pub use peers::{HostNetworkHandler, check_on_host};

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use statemachine::State;
use statemachine::command::{Actor, HostNetworkCommand};
use statemachine::network::{ChangeOutcome, HostNetworkOptions, HostNetworkStatus};

use crate::background::{Pass, PassResult, Task};
use crate::config::Config;
use crate::member::Member;
use crate::network::{Networks, blocking};
use crate::text;

/// How often the files are compared with the configuration.
const STATUS_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub struct HostNetwork {
    member: Arc<Member>,
    networks: Networks,
    cluster_address: IpAddr,
}

/// The address that hostd needs on one of its interfaces. It differs from that in the log behind NAT.
fn local_address(config: &Config) -> IpAddr {
    Some(config.listen().ip()).filter(|ip| !ip.is_unspecified()).unwrap_or(config.address.ip())
}

fn guest_vlans(state: &State) -> Vec<u16> {
    state.physical_networks.values().filter_map(|network| network.vlan).collect()
}

impl HostNetwork {
    pub fn new(config: &Config, member: Arc<Member>, networks: Networks) -> HostNetwork {
        HostNetwork { member, networks, cluster_address: local_address(config) }
    }

    pub fn task(self) -> Task {
        let (local_host, folds) = (self.member.local_host_id(), self.member.node().watch_fold());
        Task::new("host-network", STATUS_INTERVAL, self, |network| network.reconcile().boxed())
            .on_change_of(folds, move |fold| fold.state.host_networks.get(&local_host).cloned())
            .backoff(RETRY_DELAY, 2 * RETRY_DELAY)
    }

    async fn reconcile(&self) -> PassResult {
        let local_host = self.member.local_host_id();
        let (reported, reported_options) = {
            let state = &self.member.current_fold().state;
            let reported = state.host_networks.get(&local_host).cloned().unwrap_or_default();
            (reported, state.network_options(local_host).current)
        };
        let outcome = match &reported.pending {
            Some(pending) => self.apply_change(pending).await.map(|failure| ChangeOutcome {
                request_seq: pending.request_seq,
                failure: failure.map(|reason| text::detail(&reason)),
            }),
            None => None,
        };
        let read_result = read_status().await;
        // The outcome of a change is reported even if the configuration cannot be read.
        let (status, options) = match read_result.clone() {
            Ok(Some((status, options))) => (truncate_edited_paths(status), options),
            _ => (reported.status.clone(), reported_options.clone()),
        };
        let is_due = outcome.is_some() || status != reported.status || options != reported_options;
        if is_due {
            let report = match options.is_empty() {
                true => HostNetworkCommand::Report { host: local_host, status, outcome },
                false => HostNetworkCommand::ReportWithOptions { host: local_host, status, options, outcome },
            };
            self.report(report).await?;
        }
        read_result
            .map(|_| if is_due || reported.pending.is_some() { Pass::RunAgainAfter(RETRY_DELAY) } else { Pass::Done })
    }

    async fn report(&self, command: HostNetworkCommand) -> Result<(), String> {
        let result = self.member.propose(Actor::Host(self.member.local_host_id()), None, command.into()).await;
        result.map(drop).map_err(|problem| format!("cannot record the host's network: {}", problem.detail))
    }
}

async fn read_status() -> Result<Option<(HostNetworkStatus, HostNetworkOptions)>, String> {
    let read_result = blocking(hostnet::status).await;
    read_result.map_err(|error| format!("cannot read the host's network configuration: {error}"))
}

fn truncate_edited_paths(status: HostNetworkStatus) -> HostNetworkStatus {
    let edited = status.edited_files.iter().take(HostNetworkStatus::MAX_EDITED_FILES);
    HostNetworkStatus {
        edited_files: edited.map(|path| text::one_line(path, HostNetworkStatus::MAX_PATH_BYTES)).collect(),
        ..status
    }
}
