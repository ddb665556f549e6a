//! `/v1/storage/{domain}/encryption` and `/v1/disks/{disk}/encryption`.

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::storage::{DomainId, EncryptionStatus};
use utoipa::ToSchema;

use crate::SecretText;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DomainEncryptionSet {
    /// Encrypt the disks that are created on the domain or moved to it. The disks that it has are unchanged.
    pub by_default: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DomainEncryption {
    pub by_default: bool,
    /// The first 32 digits of the key's SHA-256. Null until the domain needs a key.
    #[schema(required = true)]
    pub fingerprint: Option<String>,
    /// The key has to be supplied, after an import from another site or a recovery that has lost it.
    pub is_key_missing: bool,
    /// Only one host has the key, so no encrypted disk can be created on the domain until a copy is confirmed.
    #[serde(default)]
    pub needs_key_copy: bool,
    /// The names of the domain's disks, by their status.
    pub encrypted: Vec<String>,
    pub partial: Vec<String>,
    pub unencrypted: Vec<String>,
}

/// The LUKS passphrase of all encrypted volumes on a domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DomainPassphrase {
    /// 64 hexadecimal digits.
    #[schema(value_type = String)]
    pub key: SecretText,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskEncryption {
    /// Null until the disk has a volume.
    #[schema(required = true)]
    pub status: Option<EncryptionStatus>,
}

impl DomainEncryption {
    pub fn of(state: &State, domain: DomainId) -> DomainEncryption {
        let key = state.domain_keys.get(&domain);
        let mut view = DomainEncryption {
            by_default: state.encrypting_domains.contains(&domain),
            fingerprint: key.map(|key| key.fingerprint.clone()),
            is_key_missing: key.is_some_and(|key| key.secret.is_none()),
            needs_key_copy: !state.has_key_copy(domain),
            ..DomainEncryption::default()
        };
        let statuses = state.encryption_statuses();
        for (name, id) in state.disk_names.iter() {
            match statuses.get(id).filter(|_| state.disks.get(id).is_some_and(|disk| disk.domain == domain)) {
                Some(EncryptionStatus::Encrypted) => view.encrypted.push(name.clone()),
                Some(EncryptionStatus::Partial) => view.partial.push(name.clone()),
                Some(EncryptionStatus::Unencrypted) => view.unencrypted.push(name.clone()),
                None => {}
            }
        }
        view
    }
}
