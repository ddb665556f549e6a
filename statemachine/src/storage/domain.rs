//! Storage domains: where volumes lie, and which hosts reach them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::extents::{self, Extents};
use super::{DomainId, GIB};
use crate::ids::{DataCenterId, HostId, Seq};
use crate::state::{Liveness, Sealed, State};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Domain {
    pub name: String,
    pub data_center: DataCenterId,
    pub place: DomainPlace,
    /// The CHAP password of its iSCSI target.
    #[schema(value_type = Option<String>)]
    pub secret: Option<Sealed>,
    pub phase: DomainPhase,
    /// Of a block domain.
    pub layout: BlockLayout,
    /// A host that does not reach it takes no guests.
    pub required: bool,
    /// Less free space than this is warned of.
    pub warning_percent: u8,
    /// With less, only guests that run get more. Default: 5 GiB, or a twentieth of a domain below 100 GiB.
    pub critical_bytes: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum DomainPlace {
    /// A directory of one host.
    Local { host: HostId, path: String },
    /// A directory on a file system that all hosts have mounted.
    Shared { path: String },
    /// `server:/path`, which hosts mount. Without a version the newest that both ends know.
    Nfs { export: String, version: Option<String> },
    /// Block devices that all hosts see under the same names, once they are logged in: paths, WWIDs, or the LUN
    /// numbers of an iSCSI target.
    Block { luns: Vec<String>, iscsi: Option<Iscsi> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Iscsi {
    /// `address:port`. From feature level 12 on, several of them separated by commas.
    pub portal: String,
    pub target: String,
    /// For CHAP.
    pub user: Option<String>,
}

/// What administrators have made of a domain. [`DomainStatus`] adds what hosts see.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DomainPhase {
    /// It is being made or imported.
    Uninitialized,
    Active,
    /// Nothing uses it.
    Maintenance,
    /// Its last record is being written.
    Detaching,
    /// Another site may import it.
    Detached,
}

/// oVirt's `StorageDomainStatus`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum DomainStatus {
    Uninitialized,
    Active,
    /// No host reaches it.
    Inactive,
    Maintenance,
    Detaching,
    Detached,
}

/// A volume group, as far as we use it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockLayout {
    /// In the order of the place's names.
    pub luns: Vec<Lun>,
    /// No volume gets these. The first holds the domain's records.
    pub reserved: Vec<Extents>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Lun {
    /// LVM's id of the physical volume. A device of the right name with another id is not touched.
    pub id: String,
    /// The byte at which its first extent begins.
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

/// What hosts have told of a domain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainFacts {
    /// Of a file system.
    pub space: Option<Space>,
    /// The token that its records carry. It rises with each keeper, also from one site to the next, which no seq does.
    pub generation: u64,
    /// Who was given it, and when.
    pub keeper: Option<(HostId, Seq)>,
    /// Writes that came under a token that was over.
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
        let is_allowed = |sign: char| sign.is_ascii_alphanumeric() || "._-:".contains(sign);
        let is_wwid =
            name.starts_with(['1', '2', '3']) && (9..128).contains(&name.len()) && name.chars().all(is_allowed);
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
        let DomainPlace::Block { luns, iscsi } = self else { return super::FEATURE_LEVEL };
        let has_wwid = luns.iter().any(|lun| matches!(LunName::parse(lun), LunName::Wwid(_)));
        let has_several_portals = iscsi.as_ref().is_some_and(|iscsi| iscsi.portals().count() > 1);
        if has_wwid || has_several_portals { MULTIPATH_LEVEL } else { super::FEATURE_LEVEL }
    }

    pub fn is_block(&self) -> bool {
        matches!(self, DomainPlace::Block { .. })
    }

    /// The one that reaches it, where others do not.
    pub fn only_host(&self) -> Option<HostId> {
        match self {
            DomainPlace::Local { host, .. } => Some(*host),
            _ => None,
        }
    }
}

impl Domain {
    /// Hosts stay connected to it.
    pub fn is_attached(&self) -> bool {
        matches!(self.phase, DomainPhase::Active | DomainPhase::Maintenance | DomainPhase::Detaching)
    }

    pub fn critical(&self, space: Space) -> u64 {
        self.critical_bytes.unwrap_or((5 * GIB).min(space.total_bytes / 20))
    }

    pub fn level(&self, space: Space) -> SpaceLevel {
        match space.free_bytes {
            free if free <= self.critical(space) => SpaceLevel::Critical,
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
            domain if domain.place.is_block() => Some(extents::space(self, id, &domain.layout)),
            _ => self.facts_of_domain(id).space,
        }
    }

    /// Who writes its records, and does the work on it that no guest's host has to: the SPM, or the host of a local domain.
    pub fn keeper(&self, id: DomainId) -> Option<HostId> {
        let domain = self.domains.get(&id)?;
        domain.place.only_host().or_else(|| Some(self.data_centers.get(&domain.data_center)?.spm?.host))
    }

    pub fn domain_status(&self, id: DomainId, domain: &Domain) -> DomainStatus {
        let mut alive = self.hosts.iter().filter(|(_, host)| host.liveness != Liveness::Unreachable);
        match domain.phase {
            DomainPhase::Active if alive.any(|(host, _)| self.out_of_reach(id, *host).is_none()) => {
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
    pub fn out_of_reach(&self, id: DomainId, host: HostId) -> Option<String> {
        let Some(Domain { name, place, .. }) = self.domains.get(&id) else {
            return Some(format!("storage domain {id} is not imported"));
        };
        if self.is_witness(host) {
            return Some("it is a witness, which uses no storage".to_owned());
        }
        if place.only_host().is_some_and(|only| only != host) {
            return Some(format!("storage domain {name} is local to another host"));
        }
        self.domain_troubles.get(&(host, id)).map(|why| format!("it does not reach storage domain {name}: {why}"))
    }

    /// Why a host is `NonOperational`: it lacks a required domain that others have.
    pub fn lacks_storage(&self, host: HostId) -> Option<String> {
        let troubles = self.domain_troubles.iter_from((host, DomainId::default()));
        troubles.take_while(|((of, _), _)| *of == host).find_map(|((_, id), _)| {
            let domain = self.domains.get(id).filter(|domain| domain.required)?;
            self.out_of_reach(*id, host).filter(|_| self.domain_status(*id, domain) == DomainStatus::Active)
        })
    }
}
