//! Identifiers. Each is its own type: a host id is never an epoch by accident.
//!
//! Ids that the log hands out are the [`Seq`] of the batch that created the thing: strictly
//! increasing, gapless, never reused. None of them leaves the decider before that
//! batch is applied.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

pub use guest::VmId;

use crate::digest::KeyPrefix;
use crate::state::Fingerprint;

macro_rules! seq_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, ToSchema)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl KeyPrefix for $name {
            const WIDTH: u32 = u64::WIDTH;

            fn key_prefix(&self) -> u128 {
                self.0.key_prefix()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = std::num::ParseIntError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.parse().map(Self)
            }
        }
    };
}

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, ToSchema)]
        #[serde(transparent)]
        pub struct $name(pub Uuid);

        impl KeyPrefix for $name {
            const WIDTH: u32 = Uuid::WIDTH;

            fn key_prefix(&self) -> u128 {
                self.0.key_prefix()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = uuid::Error;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                Uuid::parse_str(text).map(Self)
            }
        }
    };
}

seq_id! {
    /// Position of a batch in the log as users see it: previous plus one, from 1.
    Seq
}
seq_id! {
    /// Fencing token of a run permit: the seq of the batch that granted it.
    Epoch
}
seq_id! {
    /// A host: the seq of its join. Never reused, so a removed host can never come back as another.
    HostId
}
seq_id! {
    /// A data center: the seq of its creation.
    DataCenterId
}
seq_id! {
    /// A cluster of hosts inside a data center (oVirt's sense): the seq of its creation.
    ClusterId
}
seq_id! {
    /// A project: the seq of its creation, or of its cluster's if it is built in.
    ProjectId
}
seq_id! {
    /// A join or API token: the seq of its creation. The secret itself never enters the log.
    TokenId
}
seq_id! {
    /// An affinity group: the seq of its creation.
    AffinityGroupId
}
seq_id! {
    /// One migration or suspend of a guest: the seq of the batch that started it.
    MigrationId
}
seq_id! {
    /// A storage job: the seq of the batch that ordered it.
    JobId
}
uuid_id! {
    /// A storage domain. This id and those of its contents are kept when another site imports it.
    DomainId
}
uuid_id! {
    /// A disk on a storage domain.
    DiskId
}
uuid_id! {
    /// One layer of a disk.
    VolumeId
}
uuid_id! {
    /// A snapshot of a VM.
    SnapshotId
}
uuid_id! {
    /// One version of a template.
    TemplateId
}
uuid_id! {
    /// One Quorate installation: one Raft cluster, one log, one certificate authority.
    SiteId
}
uuid_id! {
    /// One boot of a host: `/proc/sys/kernel/random/boot_id`.
    BootId
}

impl Seq {
    /// The head of an empty log.
    pub const ZERO: Seq = Seq(0);

    /// The seq of the batch that follows this one.
    pub fn next(self) -> Seq {
        Seq(self.0 + 1)
    }
}

impl From<Seq> for Epoch {
    fn from(seq: Seq) -> Epoch {
        Epoch(seq.0)
    }
}

impl From<Seq> for MigrationId {
    fn from(seq: Seq) -> MigrationId {
        MigrationId(seq.0)
    }
}

impl From<MigrationId> for Seq {
    fn from(migration: MigrationId) -> Seq {
        Seq(migration.0)
    }
}

impl From<Epoch> for Seq {
    fn from(epoch: Epoch) -> Seq {
        Seq(epoch.0)
    }
}

/// The id of the VM that is defined by batch `seq` of `site`: RFC 9562 version 8 over a hash,
/// so that `decide` stays a function and no host invents an id. After a recovery, or with storage domains,
/// `site` is an id derived from the site's.
pub fn vm_id(site: SiteId, seq: Seq) -> VmId {
    VmId(derive_uuid(b"quorate vm id\0", site, seq, &[]))
}

/// The id of the history that a recovery begins. Its CA is random, so two recoveries from the same log differ too.
pub(crate) fn timeline_id(site: SiteId, recovered_at: Seq, ca: Fingerprint) -> SiteId {
    SiteId(derive_uuid(b"quorate history id\0", site, recovered_at, &ca.0))
}

/// Stands in for the site in ids that are stored on domains. A state directory that is restored from a backup uses seqs
/// again without a recovery, but at other times.
pub(crate) fn timestamped_namespace(timeline: SiteId, at_ms: u64) -> SiteId {
    SiteId(derive_uuid(b"quorate id time\0", timeline, Seq::ZERO, &at_ms.to_be_bytes()))
}

/// The id of a storage object, of which one batch can create several.
pub(crate) fn storage_id(site: SiteId, seq: Seq, generation: u32, number: u32) -> Uuid {
    derive_uuid(b"quorate storage id\0", site, seq, &[generation.to_be_bytes(), number.to_be_bytes()].concat())
}

/// Replaces the ID of an imported VM as the source of its default UUID and MAC addresses, if those are in use. It does not
/// depend on the batch, so that the dry run of an import reports the final values.
pub(crate) fn substitute_vm_id(site: SiteId, vm: VmId) -> VmId {
    VmId(derive_uuid(b"quorate substitute vm id\0", site, Seq::ZERO, vm.0.as_bytes()))
}

/// The ID of an imported disk whose own ID is in use. It follows from the top volume, so that all domains with a layer
/// of the disk, and a repeated import, yield the same one.
pub(crate) fn substitute_disk_id(disk: DiskId, top: VolumeId) -> DiskId {
    let source = [disk.0.into_bytes(), top.0.into_bytes()].concat();
    DiskId(derive_uuid(b"quorate substitute disk id\0", SiteId::default(), Seq::ZERO, &source))
}

pub(crate) fn direct_lun_id(wwid: &str) -> DiskId {
    DiskId(derive_uuid(b"quorate direct LUN id\0", SiteId::default(), Seq::ZERO, wwid.as_bytes()))
}

fn derive_uuid(purpose: &[u8], site: SiteId, seq: Seq, extra: &[u8]) -> Uuid {
    let hash = blake3::hash(&[purpose, site.0.as_bytes(), &seq.0.to_be_bytes(), extra].concat());
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash.as_bytes()[..16]);
    uuid::Builder::from_custom_bytes(bytes).into_uuid()
}
