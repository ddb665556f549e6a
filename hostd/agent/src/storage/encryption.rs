//! Supplies the keys of storage domains to the code that opens encrypted volumes.

use std::sync::Weak;

use hostd_api::rows::Message;
use statemachine::command::StorageReport;
use statemachine::storage::DomainId;
use statemachine::{State, reasons};
use storage::luks::DomainKeys;
use storage::{Error, Result};

use super::Storage;
use crate::power::domain_keys;

pub(super) struct KeysFromLeader(pub(super) Weak<Storage>);

impl DomainKeys for KeysFromLeader {
    fn passphrase(&self, domain: DomainId, may_create: bool) -> Result<String> {
        passphrase(&*self.0.upgrade().ok_or(Error::Interrupted)?, domain, may_create)
    }
}

/// The key is not cached: a host needs it only to open a volume, which it does on an order of the leader.
pub(super) fn passphrase(storage: &Storage, domain: DomainId, may_create: bool) -> Result<String> {
    let log = &storage.log;
    if may_create && !log.fold().state.domain_keys.contains(&domain) {
        let member = storage.member.get().ok_or(Error::Interrupted)?.clone();
        let key = log.block_on(async move { domain_keys::generate(&member, domain).await })?;
        log.report_blocking(StorageReport::KeyCreated { domain, key: key.map_err(|_| Error::Interrupted)? })?;
    }
    let cluster = log.cluster.clone();
    log.block_on(async move { domain_keys::fetch(&*cluster, domain).await })?.map_err(Error::Rejected)
}

pub(super) fn alarm(storage: &Storage, state: &State, domain: DomainId, name: &str) -> Option<Message> {
    let storage_param = ("storage", name.to_owned());
    if storage.member.get().is_some_and(|member| domain_keys::is_missing(member, domain)) {
        return Some(Message::new("storage-key-missing", [storage_param], reasons::domain_key_missing(&name)));
    }
    let why = state.is_key_at_risk(domain).then(|| state.single_key_copy_reason(name))?;
    Some(Message::new("storage-key-single-copy", [storage_param, ("why", why.clone())], why))
}
