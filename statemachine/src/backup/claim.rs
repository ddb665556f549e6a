//! The files in a repository with which sites agree on the one that may run a VM (ADR 51). A file's name is its whole
//! content and no file ever changes, so the repository needs neither locks nor conditional writes.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::ids::{SiteId, VmId};

/// The site of the highest claim may run the VM. Claims compare in the order of their fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[schema(as = StandbyClaim)]
pub struct Claim {
    pub number: u64,
    /// Present if the previous holder has written this claim, in a planned failover. Such a claim wins over one of the
    /// same number that this holder makes after it has lost the end of its log.
    pub handover: Option<Handover>,
    pub site: SiteId,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct Handover {
    /// The backup that was made after the guest had stopped.
    pub backup: String,
    pub was_running: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClaimFile {
    Claim(VmId, Claim),
    /// `site` requests a planned failover from the holder of the claim `number`.
    Request {
        vm: VmId,
        number: u64,
        site: SiteId,
    },
    /// The holder of the claim `number` has deleted the VM or disabled its replication, and would ignore a failover.
    End {
        vm: VmId,
        number: u64,
        site: SiteId,
    },
}

/// What a repository has for one VM.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedClaims {
    pub highest: Option<Claim>,
    /// The sites that request a planned failover from its holder.
    pub requests: Vec<SiteId>,
    pub has_ended: bool,
}

impl fmt::Display for ClaimFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClaimFile::Request { vm, number, site } => write!(f, "request.{vm}.{number}.{site}"),
            ClaimFile::End { vm, number, site } => write!(f, "end.{vm}.{number}.{site}"),
            ClaimFile::Claim(vm, Claim { number, site, handover }) => {
                write!(f, "claim.{vm}.{number}.{site}")?;
                handover.iter().try_for_each(|it| write!(f, ".{}.{}", it.backup, it.was_running))
            }
        }
    }
}

impl ClaimFile {
    pub fn parse(name: &str) -> Option<ClaimFile> {
        let fields: Vec<_> = name.split('.').collect();
        let ([kind, vm, number, site], handover_fields) = fields.split_first_chunk()?;
        let (vm, number, site) = (VmId(vm.parse().ok()?), number.parse().ok()?, SiteId(site.parse().ok()?));
        let handover = match (*kind, handover_fields) {
            ("request", []) => return Some(ClaimFile::Request { vm, number, site }),
            ("end", []) => return Some(ClaimFile::End { vm, number, site }),
            ("claim", []) => None,
            ("claim", [backup, was_running]) => {
                Some(Handover { backup: (*backup).to_owned(), was_running: was_running.parse().ok()? })
            }
            _ => return None,
        };
        Some(ClaimFile::Claim(vm, Claim { number, site, handover }))
    }
}

impl ObservedClaims {
    pub fn from_files(files: &std::collections::BTreeSet<ClaimFile>) -> BTreeMap<VmId, ObservedClaims> {
        let mut by_vm = BTreeMap::<VmId, ObservedClaims>::new();
        // The set has the claims in ascending order, before all other files.
        for file in files {
            match file {
                ClaimFile::Claim(vm, claim) => by_vm.entry(*vm).or_default().highest = Some(claim.clone()),
                ClaimFile::End { vm, number, site } => {
                    let observed = by_vm.entry(*vm).or_default();
                    observed.has_ended |=
                        observed.highest.as_ref().is_some_and(|it| (it.number, it.site) == (*number, *site));
                }
                ClaimFile::Request { vm, number, site } => {
                    let observed = by_vm.entry(*vm).or_default();
                    if observed.highest.as_ref().is_some_and(|claim| claim.number == *number && claim.site != *site) {
                        observed.requests.push(*site);
                    }
                }
            }
        }
        by_vm
    }
}
