//! `/v1/storage`: storage domains.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::storage::{
    DomainId, DomainMetadata, DomainPhase, DomainPlace, DomainRecord, DomainStatus, Space, SpaceLevel,
};
use utoipa::ToSchema;

use super::host_name;
use crate::SecretText;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DomainAdd {
    pub name: String,
    pub place: DomainPlace,
    /// The CHAP password, or the key of the Ceph client.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub password: Option<SecretText>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DomainImport {
    pub domain: DomainAdd,
    /// Import a domain that was not detached. The previous site or engine, and its guests, must be permanently gone.
    #[serde(default)]
    pub force: bool,
}

/// The contents of an imported domain. With `dry_run`, nothing is imported.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DomainFound {
    pub id: DomainId,
    /// The domain's previous name.
    pub name: String,
    pub of_ovirt: bool,
    /// The previous owner has not detached the domain.
    pub attached_elsewhere: bool,
    pub vms: Vec<String>,
    pub templates: Vec<String>,
    pub disks: usize,
    pub snapshots: usize,
    /// Notes on items that are not imported.
    pub notes: Vec<String>,
}

impl DomainFound {
    pub fn of(id: DomainId, description: &DomainMetadata) -> DomainFound {
        let mut found = DomainFound { id, name: description.name.clone(), ..DomainFound::default() };
        for item in &description.items {
            match item {
                DomainRecord::Vm { name, .. } => found.vms.push(name.clone()),
                DomainRecord::Template(_, template) => {
                    found.templates.push(format!("{}@{}", template.name, template.version))
                }
                DomainRecord::Disk(..) => found.disks += 1,
                DomainRecord::Snapshot(..) => found.snapshots += 1,
                DomainRecord::Volume(..)
                | DomainRecord::VmMetadata(..)
                | DomainRecord::DiskSettings(..)
                | DomainRecord::BackupVolume(..)
                | DomainRecord::Encryption { .. } => {}
            }
        }
        found.vms.sort();
        found
    }
}

/// Omitted fields are unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DomainPatch {
    pub name: Option<String>,
    /// `active`, `maintenance` or `detached`.
    pub phase: Option<DomainPhase>,
    pub required: Option<bool>,
    pub warning_percent: Option<u8>,
    pub critical_bytes: Option<u64>,
    #[schema(value_type = Option<String>)]
    pub password: Option<SecretText>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DomainRemove {
    /// Delete the domain even if it is not detached.
    pub force: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DomainExtend {
    pub luns: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DomainGrow {}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DomainPortals {
    /// Replaces all portals. Each is `address:port`.
    pub portals: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IscsiDiscovery {
    #[schema(value_type = String, example = "192.0.2.7:3260")]
    pub portal: std::net::SocketAddr,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IscsiTargets {
    pub targets: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DomainView {
    pub id: DomainId,
    pub name: String,
    /// `local`, `shared`, `nfs`, `block`, `iscsi`, `cephfs` or `rbd`.
    pub kind: String,
    /// A short description of the location.
    pub location: String,
    pub place: DomainPlace,
    pub status: DomainStatus,
    #[schema(required = true)]
    pub space: Option<Space>,
    #[schema(required = true)]
    pub space_level: Option<SpaceLevel>,
    pub required: bool,
    pub warning_percent: u8,
    #[schema(required = true)]
    pub critical_bytes: Option<u64>,
    /// Disks with at least one layer on it.
    pub disks: usize,
    /// The metadata owner: the SPM, or the host of a local domain.
    #[schema(required = true)]
    pub keeper: Option<String>,
    /// The fencing token of the domain metadata.
    pub generation: u64,
    /// Number of writes that were rejected because their fencing token was stale.
    pub stale_writes: u64,
    /// Access errors, by host name.
    pub troubles: BTreeMap<String, String>,
}

/// The number of disks with a layer on each domain.
fn disk_counts(state: &State) -> BTreeMap<DomainId, usize> {
    let (split_disks, mut counts) = (state.split_disks(), BTreeMap::new());
    for (id, disk) in state.disks.iter() {
        let other_domains = split_disks.get(id).into_iter().flatten().filter(|domain| **domain != disk.domain);
        for domain in other_domains.chain([&disk.domain]) {
            *counts.entry(*domain).or_insert(0) += 1;
        }
    }
    counts
}

impl DomainView {
    pub fn of(state: &State, id: DomainId) -> Option<DomainView> {
        DomainView::with_disk_counts(state, id, &disk_counts(state))
    }

    fn with_disk_counts(state: &State, id: DomainId, counts: &BTreeMap<DomainId, usize>) -> Option<DomainView> {
        let (domain, facts, space) = (state.domains.get(&id)?, state.facts_of_domain(id), state.domain_space(id));
        let (kind, location) = match &domain.location {
            DomainPlace::Local { host, path } => ("local", format!("{}:{path}", host_name(state, *host))),
            DomainPlace::Shared { path } => ("shared", path.clone()),
            DomainPlace::Nfs { export, .. } => ("nfs", export.clone()),
            DomainPlace::Cephfs { file_system, path, .. } => ("cephfs", format!("{file_system}:{path}")),
            DomainPlace::Rbd { pool, image, .. } => ("rbd", format!("{pool}/{image}")),
            DomainPlace::Block { luns, iscsi: None } => ("block", luns.join(" ")),
            DomainPlace::Block { luns, iscsi: Some(iscsi) } => {
                ("iscsi", format!("{} LUN {}", iscsi.target, luns.join(" ")))
            }
        };
        let host_errors = state.domain_errors.iter().filter(|((_, domain_id), _)| *domain_id == id);
        Some(DomainView {
            id,
            name: domain.name.clone(),
            kind: kind.to_owned(),
            location,
            place: domain.location.clone(),
            status: state.domain_status(id, domain),
            space,
            space_level: space.map(|space| domain.space_level(space)),
            required: domain.required,
            warning_percent: domain.warning_percent,
            critical_bytes: space.map(|space| domain.critical_threshold_bytes(space)),
            disks: counts.get(&id).copied().unwrap_or(0),
            keeper: state.metadata_owner(id).map(|host| host_name(state, host)),
            generation: facts.generation,
            stale_writes: facts.stale_writes,
            troubles: host_errors.map(|((host, _), why)| (host_name(state, *host), why.clone())).collect(),
        })
    }

    /// All domains, sorted by name.
    pub fn all(state: &State) -> Vec<DomainView> {
        let counts = disk_counts(state);
        let mut views: Vec<_> =
            state.domains.iter().filter_map(|(id, _)| DomainView::with_disk_counts(state, *id, &counts)).collect();
        views.sort_by(|left, right| left.name.cmp(&right.name));
        views
    }
}
