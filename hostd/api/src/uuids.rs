//! Derived UUIDs for entities that have none, because other systems, such as oVirt's clients and reports, identify
//! everything by UUID.

use statemachine::SiteId;
use uuid::Uuid;

const SITE_HASH_BYTES: usize = 6;
const SEQ_OFFSET: usize = 8;

/// The kinds of entity whose id is a seq.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeqEntityKind {
    DataCenter = 1,
    Cluster = 2,
    Host = 3,
}

const SEQ_BITS: u32 = 62;

/// A UUID made of 48 bits of the site's hash, the kind, and the seq, which can be recovered.
pub fn from_seq(site: SiteId, kind: SeqEntityKind, seq: u64) -> Uuid {
    let hash = blake3::hash(site.0.as_bytes());
    let mut bytes = [0; 16];
    bytes[..SITE_HASH_BYTES].copy_from_slice(&hash.as_bytes()[..SITE_HASH_BYTES]);
    bytes[SITE_HASH_BYTES..SEQ_OFFSET].copy_from_slice(&(kind as u16).to_be_bytes());
    bytes[SEQ_OFFSET..].copy_from_slice(&(seq & ((1 << SEQ_BITS) - 1)).to_be_bytes());
    uuid::Builder::from_custom_bytes(bytes).into_uuid()
}

/// The inverse of [`from_seq`]. `None` if the UUID is of another site or kind.
pub fn to_seq(site: SiteId, kind: SeqEntityKind, uuid: Uuid) -> Option<u64> {
    let seq = uuid.as_u64_pair().1 & ((1 << SEQ_BITS) - 1);
    (from_seq(site, kind, seq) == uuid).then_some(seq)
}

/// A UUID derived from a unique name, such as `vm/<id>/disk/root`.
pub fn from_name(name: &str) -> Uuid {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&blake3::hash(name.as_bytes()).as_bytes()[..16]);
    uuid::Builder::from_custom_bytes(bytes).into_uuid()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seq_is_read_back_from_its_own_uuid_alone() {
        let (site, other) = (SiteId(Uuid::from_u128(7)), SiteId(Uuid::from_u128(8)));
        let uuid = from_seq(site, SeqEntityKind::Host, 41);
        assert_eq!((uuid.get_version_num(), to_seq(site, SeqEntityKind::Host, uuid)), (8, Some(41)));
        assert_eq!(
            (to_seq(site, SeqEntityKind::Cluster, uuid), to_seq(other, SeqEntityKind::Host, uuid)),
            (None, None)
        );
        assert_ne!(from_name("vm/1/disk/a"), from_name("vm/1/disk/b"));
    }
}
