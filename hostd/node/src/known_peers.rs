//! Addresses of other hosts that are not in the log: those that this host received when it joined and connects to
//! first, stored in the identity directory, and those that hosts report after an address change.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use consensus::pki::PkiError;
use consensus::pki::identity::write_private;
use hostd_api::site::Peer;
use statemachine::HostId;
use tokio::time::Instant;

const PEERS_FILE: &str = "peers.json";

pub fn save_peers(directory: &Path, peers: &[Peer]) -> Result<(), PkiError> {
    let path = directory.join(PEERS_FILE);
    let text = serde_json::to_vec(peers).map_err(|error| PkiError::File {
        operation: "write",
        path: path.clone(),
        source: error.into(),
    })?;
    write_private(&path, &text)
}

/// Empty on the first host of a site.
pub fn read(directory: &Path) -> Vec<consensus::transport::Peer> {
    let path = directory.join(PEERS_FILE);
    let peers: Vec<Peer> = match std::fs::read(&path).map(|text| serde_json::from_slice(&text)) {
        Ok(Ok(peers)) => peers,
        Ok(Err(error)) => {
            tracing::warn!(
                "{} is corrupt ({error}); wait for the leader to connect to this host, or join it again",
                path.display()
            );
            Vec::new()
        }
        Err(_) => Vec::new(),
    };
    peers.into_iter().map(|peer| consensus::transport::Peer { host: peer.host, address: peer.address }).collect()
}

/// A host repeats a report for as long as it applies.
pub(crate) const REPORT_LIFETIME: Duration = Duration::from_secs(10);

/// The last report that each host has sent directly, such as its new address.
pub(crate) struct PeerReports<T> {
    by_host: Mutex<BTreeMap<HostId, (T, Instant)>>,
}

impl<T: Clone> PeerReports<T> {
    pub(crate) fn new() -> PeerReports<T> {
        PeerReports { by_host: Mutex::default() }
    }

    pub(crate) fn record(&self, host: HostId, report: T, now: Instant) {
        self.by_host.lock().unwrap_or_else(PoisonError::into_inner).insert(host, (report, now));
    }

    pub(crate) fn get(&self, host: HostId, now: Instant) -> Option<T> {
        let (report, received_at) = self.by_host.lock().unwrap_or_else(PoisonError::into_inner).get(&host)?.clone();
        (now < received_at + REPORT_LIFETIME).then_some(report)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn an_address_report_expires_unless_it_is_repeated() {
        let (reports, host, now) = (PeerReports::new(), HostId(2), Instant::now());
        let address: SocketAddr = "192.0.2.12:7443".parse().unwrap();
        reports.record(host, address, now);
        assert_eq!(reports.get(host, now + REPORT_LIFETIME / 2), Some(address));
        assert_eq!(reports.get(host, now + REPORT_LIFETIME), None);
        reports.record(host, address, now + REPORT_LIFETIME / 2);
        assert_eq!(reports.get(host, now + REPORT_LIFETIME), Some(address));
    }
}
