//! The site, its data centers, clusters and tokens, and the idempotency cache.

use std::fmt;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::openapi::schema::AnyOfBuilder;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::codec;
use crate::command::Actor;
use crate::digest::KeyPrefix;
use crate::ids::{AffinityGroupId, ClusterId, DataCenterId, HostId, Seq, SiteId};
use crate::rejection::TokenFault;

/// blake3 of a public key or a certificate; safe to log and to show.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Fingerprint(pub [u8; 32]);

/// In JSON either the bytes or, as the event stream has it, hexadecimal digits.
#[derive(Deserialize)]
#[serde(untagged)]
enum FingerprintJson {
    Bytes([u8; 32]),
    Digits(String),
}

impl<'de> Deserialize<'de> for Fingerprint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Fingerprint, D::Error> {
        if !deserializer.is_human_readable() {
            return <[u8; 32]>::deserialize(deserializer).map(Fingerprint);
        }
        match FingerprintJson::deserialize(deserializer)? {
            FingerprintJson::Bytes(bytes) => Ok(Fingerprint(bytes)),
            FingerprintJson::Digits(digits) => {
                digits.parse().map_err(|()| D::Error::custom("a fingerprint has 64 hexadecimal digits"))
            }
        }
    }
}

impl FromStr for Fingerprint {
    type Err = ();

    fn from_str(digits: &str) -> Result<Fingerprint, ()> {
        let mut bytes = [0; 32];
        let pairs = digits.as_bytes().as_chunks::<2>().0;
        if digits.len() != 2 * bytes.len() {
            return Err(());
        }
        for (byte, pair) in bytes.iter_mut().zip(pairs) {
            let digit = |index: usize| char::from(pair[index]).to_digit(16).ok_or(());
            *byte = (digit(0)? << 4 | digit(1)?) as u8;
        }
        Ok(Fingerprint(bytes))
    }
}

impl Fingerprint {
    pub fn compute(bytes: &[u8]) -> Fingerprint {
        Fingerprint(*blake3::hash(bytes).as_bytes())
    }
}

/// Hosts exchange the bytes; user-facing output is hexadecimal.
impl PartialSchema for Fingerprint {
    fn schema() -> RefOr<Schema> {
        AnyOfBuilder::new().item(String::schema()).item(Vec::<u8>::schema()).into()
    }
}

impl ToSchema for Fingerprint {}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&blake3::Hash::from_bytes(self.0).to_hex())
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({self})")
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Site {
    pub id: SiteId,
    pub name: String,
    /// The fingerprint of the CA's public key. The key itself is a file on voters.
    pub ca: Fingerprint,
    pub feature_level: u32,
    /// Hosts discard the batches up to this seq at their next snapshot.
    pub trimmed_upto: Seq,
    /// The number of voters, 3 or 5, if the site has that many hosts.
    pub voters: u8,
    /// Rises when the site is recovered after the loss of its majority.
    pub generation: u32,
    /// The seq of the last recovery. Hosts that joined before it are removed.
    pub recovered_at: Seq,
}

impl Site {
    pub const DEFAULT_VOTERS: u8 = 3;
    pub const VOTERS_MAX: u8 = 5;
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DataCenter {
    pub name: String,
    /// The storage pool manager's permit; its token is the seq of the grant.
    pub spm: Option<SpmPermit>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpmPermit {
    pub host: HostId,
    #[serde(rename = "token")]
    pub fencing_token: Seq,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    pub name: String,
    pub data_center: DataCenterId,
    pub scheduling: SchedulingPolicy,
}

/// oVirt's policies by their oVirt names, with the properties that this release acts on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SchedulingPolicy {
    pub policy: PolicyName,
    /// The limit for guest memory, in percent of a host's memory for guests; 100 = no overcommit.
    pub memory_overcommit_percent: u32,
    /// Guests' vCPUs in percent of a host's CPU threads; 1000 = ten vCPUs a thread.
    pub cpu_overcommit_percent: u32,
    /// The SPM counts as this many guests (oVirt `SpmVmGrace`).
    pub spm_vm_grace: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PolicyName {
    None,
    #[default]
    EvenlyDistributed,
    PowerSaving,
    VmEvenlyDistributed,
    ClusterMaintenance,
}

impl SchedulingPolicy {
    /// Beyond this, guests would run mostly from their hosts' swap.
    pub const MAX_MEMORY_PERCENT: u32 = 200;
    pub const MAX_CPU_PERCENT: u32 = 10_000;
}

impl Default for SchedulingPolicy {
    fn default() -> Self {
        SchedulingPolicy {
            policy: PolicyName::default(),
            memory_overcommit_percent: 100,
            cpu_overcommit_percent: 1000,
            spm_vm_grace: 5,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub purpose: TokenPurpose,
    /// blake3 of the secret, which was shown only once, to the token's creator.
    pub secret_hash: [u8; 32],
    pub created_ms: u64,
    pub expires_ms: u64,
    pub note: String,
    pub status: TokenStatus,
}

impl Token {
    /// Above this number, unusable tokens are evicted, from feature level 4 on.
    pub const MAX_RETAINED: usize = 2000;

    /// Why the token is no longer usable, if it is not.
    pub fn unusable_reason(&self, now_ms: u64) -> Option<TokenFault> {
        match self.status {
            TokenStatus::Revoked => Some(TokenFault::Revoked),
            TokenStatus::UsedBy(_) => Some(TokenFault::Used),
            TokenStatus::Valid => (self.expires_ms <= now_ms).then_some(TokenFault::Expired),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TokenPurpose {
    /// One host may join with it, once.
    Join,
    /// An API token with all administrator permissions.
    Admin,
    /// A read-only API token.
    Viewer,
    /// An API token that can start, stop and migrate VMs, and use their serial and graphical consoles. Level 10.
    Operator,
    /// An API token with the roles of a user. Level 10.
    User,
}

impl TokenPurpose {
    pub(crate) fn feature_level(self) -> u32 {
        match self {
            TokenPurpose::Join | TokenPurpose::Admin | TokenPurpose::Viewer => 1,
            TokenPurpose::Operator | TokenPurpose::User => super::User::FEATURE_LEVEL,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenStatus {
    Valid,
    UsedBy(HostId),
    Revoked,
}

/// An idempotency key within its scope, the actor who chose it: blake3 of both, so that a comparison follows no pointer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyCacheKey([u8; 32]);

impl KeyPrefix for IdempotencyCacheKey {
    fn key_prefix(&self) -> u128 {
        self.0.as_slice().key_prefix()
    }
}

/// The order of the bytes. The first eight almost always decide it, without a call of `memcmp`.
impl Ord for IdempotencyCacheKey {
    fn cmp(&self, other: &IdempotencyCacheKey) -> std::cmp::Ordering {
        let prefix = |key: &IdempotencyCacheKey| key.0.first_chunk().copied().map(u64::from_be_bytes);
        prefix(self).cmp(&prefix(other)).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for IdempotencyCacheKey {
    fn partial_cmp(&self, other: &IdempotencyCacheKey) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl IdempotencyCacheKey {
    pub fn new(actor: &Actor, key: &str) -> IdempotencyCacheKey {
        IdempotencyCacheKey(*blake3::hash(&codec::encode(&(actor.without_address(), key))).as_bytes())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Remembered")]
pub struct IdempotencyRecord {
    pub body_hash: [u8; 32],
    pub seq: Seq,
    pub created: Option<Created>,
    pub at_ms: u64,
}

/// What a batch created, for the caller who needs its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Created {
    Host(HostId),
    Vm(crate::ids::VmId),
    Token(crate::ids::TokenId),
    Cluster(ClusterId),
    AffinityGroup(AffinityGroupId),
    Domain(crate::ids::DomainId),
    Disk(crate::ids::DiskId),
    Template(crate::ids::TemplateId),
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Snapshots list the keys in this order.
    #[test]
    fn remembered_keys_have_the_order_of_their_bytes() {
        let with_byte = |(at, value)| std::array::from_fn(|index| if index == at { value } else { 0 });
        let keys: Vec<[u8; 32]> = (0..32).flat_map(|at| [(at, 1), (at, 255)]).map(with_byte).collect();
        for (one, other) in keys.iter().flat_map(|one| keys.iter().map(move |other| (one, other))) {
            assert_eq!(IdempotencyCacheKey(*one).cmp(&IdempotencyCacheKey(*other)), one.cmp(other));
        }
    }
}
