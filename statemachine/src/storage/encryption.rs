//! Encrypted volumes, and the key of each storage domain that unlocks them (ADR 92).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DiskId, DomainId, MIB, VolumeId};
use crate::state::{Sealed, State};

pub(crate) const ENCRYPTION_LEVEL: u32 = 13;
/// The part of an encrypted volume's file or extents that precedes its data.
const LUKS_HEADER_BYTES: u64 = MIB;
/// LUKS's magic number.
const ENCRYPTED_ID_SUFFIX: [u8; 6] = *b"LUKS\xba\xbe";

/// The passphrase of all encrypted volumes on one domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DomainKey {
    /// A hash of the key, in hexadecimal. The domain's metadata has it too.
    pub fingerprint: String,
    /// Absent after an import from another site, until an administrator supplies the key.
    #[schema(value_type = Option<String>)]
    pub secret: Option<Sealed>,
}

/// How much of the data that was written to a disk and its snapshots is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EncryptionStatus {
    Encrypted,
    /// Some layers are plain text, as during a move to a domain that encrypts.
    Partial,
    Unencrypted,
}

impl VolumeId {
    /// The ID records this, so that no outdated state or metadata can make a host open a LUKS volume as plain text.
    pub fn is_encrypted(self) -> bool {
        self.0.as_bytes().ends_with(&ENCRYPTED_ID_SUFFIX)
    }

    pub(crate) fn marked_as_encrypted(self) -> VolumeId {
        let mut bytes = self.0.into_bytes();
        bytes[16 - ENCRYPTED_ID_SUFFIX.len()..].copy_from_slice(&ENCRYPTED_ID_SUFFIX);
        VolumeId(uuid::Uuid::from_bytes(bytes))
    }

    /// The offset of the image in the volume's file or extents.
    pub fn header_bytes(self) -> u64 {
        if self.is_encrypted() { LUKS_HEADER_BYTES } else { 0 }
    }

    pub(crate) fn feature_level(self) -> u32 {
        if self.is_encrypted() { ENCRYPTION_LEVEL } else { super::FEATURE_LEVEL }
    }
}

impl State {
    /// Whether the volume or one of its backing volumes is encrypted.
    pub fn has_encrypted_layer(&self, top: VolumeId) -> bool {
        top.is_encrypted() || self.backing_chain(top).into_iter().flatten().any(|(id, _)| id.is_encrypted())
    }

    /// Whether a volume that is created now for `disk` on `domain` is encrypted, whatever its source. A domain's
    /// default does not change the disks that are already on it.
    pub(crate) fn must_encrypt(&self, disk: DiskId, domain: DomainId) -> bool {
        let top = self.disks.get(&disk).and_then(|stored_disk| stored_disk.top);
        let is_new_on_domain = top.and_then(|top| self.volumes.get(&top)).is_none_or(|top| top.domain != domain);
        self.encrypted_disks.contains(&disk)
            || top.is_some_and(|top| self.has_encrypted_layer(top))
            || is_new_on_domain && self.encrypting_domains.contains(&domain)
    }

    /// The status of each disk that has a volume. The template under a thin clone does not count, and nor does the
    /// backup under a live restore.
    pub fn encryption_statuses(&self) -> BTreeMap<DiskId, EncryptionStatus> {
        let tops = self.disks.values().filter_map(|disk| disk.top);
        let mut statuses = BTreeMap::new();
        // Saved memory belongs to one disk of its VM, and may be encrypted because of another.
        let unencrypted_memory = self.snapshots.values().filter_map(|it| it.memory).filter(|id| !id.is_encrypted());
        for head in
            tops.chain(self.snapshots.values().flat_map(|it| it.volumes.values().copied())).chain(unencrypted_memory)
        {
            let chain = self.backing_chain(head).unwrap_or_default();
            let Some(disk) = chain.first().map(|(_, volume)| volume.disk) else { continue };
            for (id, _) in chain.iter().filter(|(id, it)| it.disk == disk && !self.backup_volumes.contains(id)) {
                let layer_status =
                    if id.is_encrypted() { EncryptionStatus::Encrypted } else { EncryptionStatus::Unencrypted };
                let status = statuses.entry(disk).or_insert(layer_status);
                if *status != layer_status {
                    *status = EncryptionStatus::Partial;
                }
            }
        }
        statuses
    }
}
