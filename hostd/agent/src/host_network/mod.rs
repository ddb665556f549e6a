//! This host's own network: it carries out the changes that the log requests, and reports the configuration on its disk
//! (docs/design/host-networking.md). The crate `hostnet` does the work; [`change`] runs one change, and [`peers`] has
//! the requests between hosts.

mod change;
mod peers;

pub use peers::{HostNetworkHandler, check_on_host};

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use statemachine::State;
use statemachine::command::{Actor, HostNetworkCommand};
use statemachine::network::{ChangeOutcome, HostNetworkStatus};
use tokio::time::{Instant, sleep, timeout_at};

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

    /// Never returns.
    pub async fn run(self) {
        let (own, mut fold, mut last_error) = (self.member.own(), self.member.node().watch_fold(), String::new());
        loop {
            let known = fold.borrow_and_update().state.host_networks.get(&own).cloned();
            let outcome = match known.as_ref().and_then(|known| known.pending.clone()) {
                Some(pending) => self.change(&pending).await.map(|failure| ChangeOutcome {
                    order: pending.order,
                    failure: failure.map(|why| text::detail(&why)),
                }),
                None => None,
            };
            let reported = known.clone().unwrap_or_default();
            let status = blocking(hostnet::status).await.unwrap_or_else(|error| {
                if std::mem::replace(&mut last_error, error.to_string()) != last_error {
                    tracing::error!("cannot read the network configuration of this host: {error}");
                }
                None
            });
            let status = status.map_or_else(|| reported.status.clone(), shortened);
            let is_due = outcome.is_some() || status != reported.status;
            if is_due {
                self.report(HostNetworkCommand::Report { host: own, status, outcome }).await;
            }
            let next =
                Instant::now() + if is_due || reported.pending.is_some() { RETRY_DELAY } else { STATUS_INTERVAL };
            let has_changed = fold.wait_for(|fold| fold.state.host_networks.get(&own) != known.as_ref());
            if timeout_at(next, has_changed).await.is_ok_and(|changed| changed.is_err()) {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn report(&self, command: HostNetworkCommand) {
        if let Err(problem) = self.member.propose(Actor::Host(self.member.own()), None, command.into()).await {
            tracing::debug!("cannot report the network of this host: {}", problem.detail);
        }
    }
}

fn shortened(status: HostNetworkStatus) -> HostNetworkStatus {
    let edited = status.edited.iter().take(HostNetworkStatus::MAX_EDITED);
    HostNetworkStatus {
        edited: edited.map(|path| text::one_line(path, HostNetworkStatus::MAX_PATH_BYTES)).collect(),
        ..status
    }
}
