//! Addresses of other hosts that are not in the log: those that this host received when it joined and connects to
//! first, stored in the identity directory, and those that hosts report after an address change.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use consensus::pki::PkiError;
use consensus::pki::identity::write_private;
use hostd_api::site::Peer;
use statemachine::HostId;
use tokio::time::Instant;

const FILE: &str = "peers.json";

pub fn keep(directory: &Path, peers: &[Peer]) -> Result<(), PkiError> {
    let path = directory.join(FILE);
    let text = serde_json::to_vec(peers).map_err(|error| PkiError::File {
        operation: "write",
        path: path.clone(),
        source: error.into(),
    })?;
    write_private(&path, &text)
}

/// Empty on the first host of a site.
pub fn read(directory: &Path) -> Vec<consensus::transport::Peer> {
    let path = directory.join(FILE);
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

/// A host repeats its address report until the log has that address, or its `hostd.toml` has the old one again.
pub(crate) const REPORT_LIFETIME: Duration = Duration::from_secs(10);

/// The last address report of each host.
#[derive(Default)]
pub(crate) struct ReportedAddresses(Mutex<BTreeMap<HostId, (SocketAddr, Instant)>>);

impl ReportedAddresses {
    pub(crate) fn record(&self, host: HostId, address: SocketAddr, now: Instant) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(host, (address, now));
    }

    pub(crate) fn get(&self, host: HostId, now: Instant) -> Option<SocketAddr> {
        let (address, at) = *self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&host)?;
        (now < at + REPORT_LIFETIME).then_some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_report_expires_unless_it_is_repeated() {
        let (reports, host, now) = (ReportedAddresses::default(), HostId(2), Instant::now());
        let address: SocketAddr = "192.0.2.12:7443".parse().unwrap();
        reports.record(host, address, now);
        assert_eq!(reports.get(host, now + REPORT_LIFETIME / 2), Some(address));
        assert_eq!(reports.get(host, now + REPORT_LIFETIME), None);
        reports.record(host, address, now + REPORT_LIFETIME / 2);
        assert_eq!(reports.get(host, now + REPORT_LIFETIME), Some(address));
    }
}
