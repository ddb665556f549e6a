//! Numeric IDs and UUIDs of warehouse entities. They are derived from the entity names, so every `dwhd` computes the
//! same.

use hostd_api::uuids::{self, SeqEntityKind};
use statemachine::SiteId;
use uuid::Uuid;

use crate::rows::EntityRow;

/// An entity's numeric ID: 63 bits of the hash of its name.
fn entity_id(name: &str) -> i64 {
    let hash = blake3::hash(name.as_bytes());
    let mut hash_prefix = [0; 8];
    hash_prefix.copy_from_slice(&hash.as_bytes()[..8]);
    (u64::from_le_bytes(hash_prefix) >> 1) as i64
}

pub fn host_id(id: u64) -> i64 {
    entity_id(&format!("host/{id}"))
}

pub fn vm_id(id: Uuid) -> i64 {
    entity_id(&format!("vm/{id}"))
}

pub fn host_row(site: SiteId, id: u64) -> EntityRow {
    entity_row(format!("host/{id}"), uuids::from_seq(site, SeqEntityKind::Host, id), None)
}

pub fn cluster_row(site: SiteId, id: u64) -> EntityRow {
    entity_row(format!("cluster/{id}"), uuids::from_seq(site, SeqEntityKind::Cluster, id), None)
}

pub fn data_center_row(site: SiteId, id: u64) -> EntityRow {
    entity_row(format!("data_center/{id}"), uuids::from_seq(site, SeqEntityKind::DataCenter, id), None)
}

pub fn vm_row(id: Uuid) -> EntityRow {
    entity_row(format!("vm/{id}"), id, None)
}

/// A disk, NIC or directory of a VM or host, such as `vm/<id>/disk/<disk>`.
pub fn child_row(owner: &str, kind: &str, id: &str) -> EntityRow {
    let name = format!("{owner}/{kind}/{id}");
    let uuid = uuids::from_name(&name);
    entity_row(name, uuid, Some(entity_id(owner)))
}

pub(crate) fn entity_row(name: String, uuid: Uuid, owner: Option<i64>) -> EntityRow {
    EntityRow { entity: entity_id(&name), name, uuid: uuid.to_string(), owner }
}
