//! Storage domains: where volumes are stored, and which hosts can reach them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::ceph::{CEPH_LEVEL, CephAccess};
use super::extents::{self, Extents};
use super::{DomainId, GIB};
use crate::ids::{DataCenterId, HostId, Seq};
use crate::reasons;
use crate::state::{Liveness, Sealed, State};

const MAX_DEFAULT_CRITICAL_BYTES: u64 = 5 * GIB;
const DEFAULT_CRITICAL_DIVISOR: u64 = 20;
const WWID_LENGTHS: std::ops::Range<usize> = 9..128;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Domain {
    pub name: String,
    pub data_center: DataCenterId,
    #[serde(rename = "place")]
    pub location: DomainPlace,
    /// The CHAP password of its iSCSI target, or the key of its Ceph client.
    #[schema(value_type = Option<String>)]
    pub secret: Option<Sealed>,
    pub phase: DomainPhase,
    /// The LUN layout of a block domain.
    pub layout: BlockLayout,
    /// A host that cannot reach a required domain accepts no guests.
    pub required: bool,
    /// A warning is raised below this percentage of free space.
    pub warning_percent: u8,
    /// Below this much free space, only running guests get more. Default: 5 GiB, or 5 % of a domain below 100 GiB.
    pub critical_bytes: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum DomainPlace {
    /// A directory of one host.
    Local { host: HostId, path: String },
    /// A directory on a file system that all hosts have mounted.
    Shared { path: String },
    /// `server:/path`, which hosts mount. The default version is the newest that both sides support.
    Nfs { export: String, version: Option<String> },
    /// Block devices that all hosts see under the same names, once they are logged in: paths, WWIDs, or the LUN
    /// numbers of an iSCSI target.
    Block { luns: Vec<String>, iscsi: Option<Iscsi> },
    /// A directory of a Ceph file system, which hosts mount.
    Cephfs { ceph: CephAccess, file_system: String, path: String },
    /// An RBD image, which hosts map as the only LUN of a block domain.
    Rbd { ceph: CephAccess, pool: String, image: String },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Iscsi {
    /// `address:port`. From feature level 12 on, several of them separated by commas.
    pub portal: String,
    pub target: String,
    /// The CHAP user name.
    pub user: Option<String>,
}

/// The administrative state of a domain. [`DomainStatus`] adds its reachability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DomainPhase {
    /// The domain is being created or imported.
    Uninitialized,
    Active,
    /// The domain is attached but not in use.
    Maintenance,
    /// The final metadata is being written.
    Detaching,
    /// Another site may import the domain.
    Detached,
}

/// oVirt's `StorageDomainStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum DomainStatus {
    Uninitialized,
    Active,
    /// No host can reach the domain.
    Inactive,
    Maintenance,
    Detaching,
    Detached,
}

/// The part of an LVM volume group's layout that Quorate uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockLayout {
    /// In the same order as the LUN names in the domain's location.
    pub luns: Vec<Lun>,
    /// Extents that are never allocated to volumes. The first range holds the domain metadata.
    pub reserved: Vec<Extents>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Lun {
    /// LVM's id of the physical volume. A device of the right name with another id is not touched.
    pub id: String,
    /// The byte offset of the first extent.
    pub start: u64,
    pub extents: u32,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Space {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SpaceLevel {
    Enough,
    Low,
    Critical,
}

/// The facts that hosts have reported about a domain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainFacts {
    /// The space of a file domain.
    pub space: Option<Space>,
    /// The fencing token in the domain metadata. It increases with each metadata owner, even across sites, which a seq
    /// would not.
    pub generation: u64,
    /// The metadata owner that got this generation, and when.
    #[serde(rename = "keeper")]
    pub metadata_owner: Option<(HostId, Seq)>,
    /// The number of writes that were rejected for a stale token.
    pub stale_writes: u64,
}

/// The feature level of several portals, LUNs named by WWID, and LUNs that grow.
pub(crate) const MULTIPATH_LEVEL: u32 = 12;

impl Iscsi {
    pub fn portals(&self) -> impl Iterator<Item = &str> {
        self.portal.split(',')
    }
}

/// One entry of [`DomainPlace::Block`]'s `luns`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LunName<'a> {
    /// Behind the domain's iSCSI target.
    Number(u16),
    /// As `multipath -ll` and `scsi_id` print it: the designator's type, then the designator.
    Wwid(&'a str),
    Path(&'a str),
}

impl LunName<'_> {
    /// A name that is neither a number nor a WWID counts as a path, which has its own validation.
    pub fn parse(name: &str) -> LunName<'_> {
        let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-:".contains(character);
        let is_wwid =
            name.starts_with(['1', '2', '3']) && WWID_LENGTHS.contains(&name.len()) && name.chars().all(is_allowed);
        match name.parse() {
            Ok(number) => LunName::Number(number),
            Err(_) if is_wwid => LunName::Wwid(name),
            Err(_) => LunName::Path(name),
        }
    }
}

impl DomainPlace {
    /// The feature level that a host needs to connect to this place.
    pub(crate) fn feature_level(&self) -> u32 {
        if self.ceph().is_some() {
            return CEPH_LEVEL;
        }
        let DomainPlace::Block { luns, iscsi } = self else { return super::FEATURE_LEVEL };
        let has_wwid = luns.iter().any(|lun| matches!(LunName::parse(lun), LunName::Wwid(_)));
        let has_several_portals = iscsi.as_ref().is_some_and(|iscsi| iscsi.portals().count() > 1);
        if has_wwid || has_several_portals { MULTIPATH_LEVEL } else { super::FEATURE_LEVEL }
    }

    pub fn is_block(&self) -> bool {
        matches!(self, DomainPlace::Block { .. } | DomainPlace::Rbd { .. })
    }

    pub fn ceph(&self) -> Option<&CephAccess> {
        match self {
            DomainPlace::Cephfs { ceph, .. } | DomainPlace::Rbd { ceph, .. } => Some(ceph),
            _ => None,
        }
    }

    /// Whether hosts can cut each other off from the domain, with SCSI reservations or Ceph's blocklist.
    pub fn supports_storage_fencing(&self) -> bool {
        self.is_block() || self.ceph().is_some()
    }

    /// The host of a local domain.
    pub fn local_host(&self) -> Option<HostId> {
        match self {
            DomainPlace::Local { host, .. } => Some(*host),
            _ => None,
        }
    }
}

impl Domain {
    /// Whether hosts stay connected to the domain.
    pub fn is_attached(&self) -> bool {
        matches!(self.phase, DomainPhase::Active | DomainPhase::Maintenance | DomainPhase::Detaching)
    }

    pub fn critical_threshold_bytes(&self, space: Space) -> u64 {
        self.critical_bytes.unwrap_or(MAX_DEFAULT_CRITICAL_BYTES.min(space.total_bytes / DEFAULT_CRITICAL_DIVISOR))
    }

    pub fn space_level(&self, space: Space) -> SpaceLevel {
        match space.free_bytes {
            free if free <= self.critical_threshold_bytes(space) => SpaceLevel::Critical,
            free if free < space.total_bytes / 100 * u64::from(self.warning_percent) => SpaceLevel::Low,
            _ => SpaceLevel::Enough,
        }
    }
}

impl State {
    pub fn domain_by_name(&self, name: &str) -> Option<DomainId> {
        self.domains.iter().find(|(_, domain)| domain.name == name).map(|(id, _)| *id)
    }

    pub fn facts_of_domain(&self, id: DomainId) -> DomainFacts {
        self.domain_facts.get(&id).copied().unwrap_or_default()
    }

    pub fn domain_space(&self, id: DomainId) -> Option<Space> {
        match self.domains.get(&id)? {
            domain if domain.location.is_block() => Some(extents::block_domain_space(self, id, &domain.layout)),
            _ => self.facts_of_domain(id).space,
        }
    }

    /// The metadata owner, which also runs the jobs that do not involve a running guest: the SPM, or the host of a
    /// local domain.
    pub fn metadata_owner(&self, id: DomainId) -> Option<HostId> {
        let domain = self.domains.get(&id)?;
        domain.location.local_host().or_else(|| Some(self.data_centers.get(&domain.data_center)?.spm?.host))
    }

    pub fn domain_status(&self, id: DomainId, domain: &Domain) -> DomainStatus {
        let mut alive = self.hosts.iter().filter(|(_, host)| host.liveness != Liveness::Unreachable);
        match domain.phase {
            DomainPhase::Active if alive.any(|(host, _)| self.domain_access_error(id, *host).is_none()) => {
                DomainStatus::Active
            }
            DomainPhase::Active => DomainStatus::Inactive,
            DomainPhase::Uninitialized => DomainStatus::Uninitialized,
            DomainPhase::Maintenance => DomainStatus::Maintenance,
            DomainPhase::Detaching => DomainStatus::Detaching,
            DomainPhase::Detached => DomainStatus::Detached,
        }
    }

    /// Why this host cannot use the domain.
    pub fn domain_access_error(&self, id: DomainId, host: HostId) -> Option<String> {
        let Some(Domain { name, location, data_center, .. }) = self.domains.get(&id) else {
            return Some(reasons::domain_not_imported(&id));
        };
        if self.is_witness(host) {
            return Some(reasons::WITNESS_WITHOUT_STORAGE.to_owned());
        }
        if location.local_host().is_some_and(|local_host| local_host != host) {
            return Some(reasons::domain_on_other_host(&name));
        }
        if self.is_outside_data_center(host, *data_center) {
            return Some(reasons::domain_in_other_data_center(&name));
        }
        let error = self.domain_errors.get(&(host, id)).map(|why| reasons::domain_unreachable(&name, &why));
        error.or_else(|| self.registration_error(id, name, host))
    }

    /// Why a host is `NonOperational`: it lacks a required domain that others have.
    pub fn required_storage_problem(&self, host: HostId) -> Option<String> {
        let errors = self.domain_errors.iter_from((host, DomainId::default()));
        errors.take_while(|((entry_host, _), _)| *entry_host == host).find_map(|((_, id), _)| {
            let domain = self.domains.get(id).filter(|domain| domain.required)?;
            self.domain_access_error(*id, host).filter(|_| self.domain_status(*id, domain) == DomainStatus::Active)
        })
    }
}
