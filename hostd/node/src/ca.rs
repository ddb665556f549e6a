//! The CA's private key, which only voters store.
//!
//! A new voter requests it from the leader, then from other members, over mutual TLS, and saves it to a file. A host
//! that stops being a voter deletes it once a voter has confirmed that it has a copy. A learner or a witness is never
//! given the key. A learner has the [`crate::sealing_keys`] instead.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use common::causes::error_chain;
use consensus::node::{Node, PeerHandler};
use consensus::pki::encryption::SealingKeys;
use consensus::pki::identity::{CA_FILE, CA_KEY_FILE, write_private};
use consensus::pki::{Identity, PkiError, SiteCa};
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::HostId;
use tokio::time::Instant;

use crate::background::{Pass, PassResult, Task};
use crate::peer::kind;

const RECONCILE_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Other hosts reject a removed host, which therefore relies on a confirmation of at most this age.
const CONFIRMATION_MAX_AGE: Duration = Duration::from_secs(30);
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(10);
/// The body of a request that only checks whether the host has the key. An empty body requests the key.
const HAS_KEY_QUERY: &[u8] = b"has-key";

/// Access to the key on this host, if it has it.
#[derive(Clone)]
pub struct CaKeyStore {
    directory: PathBuf,
    identity: Identity,
    node: Node,
}

/// When other voters last confirmed that they have the key.
#[derive(Default)]
struct KeyCopyConfirmations {
    requested_at: Option<Instant>,
    by_host: BTreeMap<HostId, Instant>,
}

impl KeyCopyConfirmations {
    /// Only `voters` count, because a host that has lost its vote since may have deleted its copy, relying on this one.
    fn has_recent_voter_copy(&self, voters: &[HostId], now: Instant) -> bool {
        self.by_host
            .iter()
            .any(|(host, confirmed_at)| voters.contains(host) && now <= *confirmed_at + CONFIRMATION_MAX_AGE)
    }
}

pub fn save_key(directory: &Path, key_pem: &str) -> Result<(), PkiError> {
    std::fs::create_dir_all(directory).map_err(|source| PkiError::File {
        operation: "create",
        path: directory.to_owned(),
        source,
    })?;
    write_private(&directory.join(CA_KEY_FILE), key_pem.as_bytes())
}

impl CaKeyStore {
    pub fn new(directory: PathBuf, identity: Identity, node: Node) -> CaKeyStore {
        let key_store = CaKeyStore { directory, identity, node };
        key_store.node.set_allows_single_voter(key_store.has_key());
        key_store
    }

    /// Loads the CA with its key. `None` if this host does not have the key.
    pub fn load(&self) -> Result<Option<SiteCa>, PkiError> {
        let Some(key) = self.key_pem()? else { return Ok(None) };
        SiteCa::from_pem(self.identity.site(), self.certificate_pem()?, key).map(Some)
    }

    /// The keys that decrypt the site's secrets, from the CA key or from this host's copy of them.
    pub(crate) fn sealing_keys(&self) -> Result<Option<SealingKeys>, PkiError> {
        match self.key_pem()? {
            Some(text) => Ok(Some(SealingKeys::from_ca_key_file(&text))),
            None => SealingKeys::load(&self.directory, &self.identity),
        }
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// Reads the CA certificate from disk, so that renewals are picked up.
    fn certificate_pem(&self) -> Result<String, PkiError> {
        let path = self.directory.join(CA_FILE);
        std::fs::read_to_string(&path).map_err(|source| PkiError::File { operation: "read", path, source })
    }

    fn key_pem(&self) -> Result<Option<String>, PkiError> {
        let path = self.key_path();
        match std::fs::read_to_string(&path) {
            Ok(pem) => Ok(Some(pem)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(PkiError::File { operation: "read", path, source }),
        }
    }

    fn key_path(&self) -> PathBuf {
        self.directory.join(CA_KEY_FILE)
    }

    pub fn has_key(&self) -> bool {
        self.key_path().exists()
    }

    /// Requests the key from the hosts that may have it, starting with the leader.
    pub async fn fetch(&self) -> Result<Option<SiteCa>, PkiError> {
        let status = self.node.status();
        let mut voters: Vec<HostId> = status.voters.into_iter().filter(|host| *host != status.host).collect();
        voters.sort_by_key(|host| status.leader != Some(*host));
        // After the single voter has passed its vote on, only a learner has the key.
        voters.extend(status.learners.into_iter().filter(|host| *host != status.host));
        for voter in voters {
            match self.node.peer_call(voter, kind::CA_KEY, Bytes::new(), REQUEST_TIMEOUT).await {
                Ok(key) => match self.verify_key(&key) {
                    Some(ca) => {
                        save_key(&self.directory, ca.key_pem())?;
                        tracing::info!(from = %voter, "received the CA key");
                        return Ok(Some(ca));
                    }
                    None => tracing::warn!(from = %voter, "the received key is not the site's CA key"),
                },
                Err(error) => tracing::debug!(%error, "cannot fetch the CA key"),
            }
        }
        Ok(None)
    }

    /// Accepts only the key of the CA whose fingerprint is in the log.
    fn verify_key(&self, key: &[u8]) -> Option<SiteCa> {
        let key = String::from_utf8(key.to_vec()).ok()?;
        let ca = SiteCa::from_pem(self.identity.site(), self.certificate_pem().ok()?, key).ok()?;
        let fold = self.node.fold();
        let site_fingerprint = fold.state.site.as_ref()?.ca;
        (ca.fingerprint() == site_fingerprint).then_some(ca)
    }

    /// Fetches or deletes the key file as this host gains or loses its vote.
    pub(crate) fn task(self) -> Task {
        // The previous leader may be about to shut down.
        let elections = self.node.leadership();
        let state = (self, KeyCopyConfirmations::default());
        Task::new("ca-key", RECONCILE_INTERVAL, state, |(key_store, confirmations)| {
            key_store.pass(confirmations).boxed()
        })
        .on_change(elections)
    }

    async fn pass(&self, confirmations: &mut KeyCopyConfirmations) -> PassResult {
        let reconcile_result = self.reconcile().await;
        self.node.set_allows_single_voter(self.has_key());
        self.delete_after_removal(confirmations).await?;
        reconcile_result.map(|()| Pass::Done)
    }

    async fn reconcile(&self) -> Result<(), String> {
        let status = self.node.status();
        match (status.voters.contains(&status.host), self.has_key()) {
            (true, false) if !self.node.fold().state.is_witness(status.host) => {
                let fetched = self.fetch().await.map_err(|error| error_chain(&error))?;
                fetched.map(drop).ok_or_else(|| "no other host has provided the CA key".to_owned())
            }
            // The membership must list this host as a learner; a host that has no membership yet keeps its key.
            (false, true) if status.learners.contains(&status.host) => {
                if !self.any_has_key(&status.voters).await {
                    return Ok(());
                }
                // The voter may run release 0.4, which does not serve the sealing keys.
                if let Some(keys) = self.sealing_keys().map_err(|error| error_chain(&error))? {
                    keys.save(&self.directory, &self.identity).map_err(|error| error_chain(&error))?;
                }
                tracing::info!("this host is no longer a voter; deleting the CA key");
                self.delete_key()
            }
            _ => Ok(()),
        }
    }

    /// Tracks when another voter last confirmed its copy, so that a removal never deletes the only one.
    async fn delete_after_removal(&self, confirmations: &mut KeyCopyConfirmations) -> Result<(), String> {
        if !self.has_key() {
            return Ok(());
        }
        let status = self.node.status();
        if !self.node.fold().state.removed_hosts.contains(&status.host) {
            if confirmations.requested_at.is_none_or(|at| at.elapsed() >= CONFIRMATION_INTERVAL) {
                confirmations.requested_at = Some(Instant::now());
                for voter in status.voters.iter().copied() {
                    if voter != status.host && self.any_has_key(&[voter]).await {
                        confirmations.by_host.insert(voter, Instant::now());
                    }
                }
            }
            return Ok(());
        }
        if !confirmations.has_recent_voter_copy(&self.node.status().voters, Instant::now()) {
            return Ok(());
        }
        tracing::info!("this host was removed from its site; deleting the CA key");
        self.delete_key()
    }

    fn delete_key(&self) -> Result<(), String> {
        let path = self.key_path();
        std::fs::remove_file(&path).map_err(|error| format!("cannot remove {}: {error}", path.display()))
    }

    async fn any_has_key(&self, voters: &[HostId]) -> bool {
        for voter in voters {
            if self
                .node
                .peer_call(*voter, kind::CA_KEY, Bytes::from_static(HAS_KEY_QUERY), REQUEST_TIMEOUT)
                .await
                .is_ok()
            {
                return true;
            }
        }
        false
    }
}

/// Serves the CA key to voters.
pub struct KeyHandler(pub CaKeyStore);

impl PeerHandler for KeyHandler {
    fn call(&self, from: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let key_store = self.0.clone();
        async move {
            let status = key_store.node.status();
            if body == HAS_KEY_QUERY {
                // Two hosts that both leave the voters must not rely on each other's copy.
                let keeps_key = status.voters.contains(&status.host) && key_store.has_key();
                return keeps_key
                    .then(Bytes::new)
                    .ok_or_else(|| RequestRejection::new("this host is not a voter with the CA key"));
            }
            if key_store.node.fold().state.hosts.get(&from).is_none_or(|host| host.is_witness()) {
                return Err(RequestRejection::new(format!(
                    "CA key request denied: host {from} is a witness or unknown"
                )));
            }
            if !status.voters.contains(&from) {
                tracing::warn!(%from, "denied a CA key request from a host that is not a voter");
                return Err(RequestRejection::new(format!("CA key request denied: host {from} is not a voter")));
            }
            let key = key_store.key_pem().map_err(RequestRejection::new)?;
            key.map(Bytes::from).ok_or_else(|| RequestRejection::new("this host does not have the CA key"))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_confirmation_of_a_current_voter_shows_a_copy_of_the_key() {
        let (holder, other, now) = (HostId(1), HostId(2), Instant::now());
        let confirmations = KeyCopyConfirmations { requested_at: Some(now), by_host: [(holder, now)].into() };
        assert!(confirmations.has_recent_voter_copy(&[holder, other], now + CONFIRMATION_INTERVAL));
        assert!(!confirmations.has_recent_voter_copy(&[other], now));
        assert!(!confirmations.has_recent_voter_copy(&[holder, other], now + 2 * CONFIRMATION_MAX_AGE));
    }
}
