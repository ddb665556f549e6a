//! Disks, which users name, and the volumes that they are made of.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::extents::Extents;
use super::{DiskId, DomainId, MIB, TemplateId, VolumeId};
use crate::ids::VmId;
use crate::state::{DiskFormat, State, Vm, VmSpec};

/// Where a definition has a path, this and a disk's id may stand. People may type its name instead.
pub const DISK_PREFIX: &str = "disk:";
/// Volumes in a chain from which on no snapshot is taken. Merges and moves need the few more that a vmm opens.
pub const CHAIN_MAX: usize = 30;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredDisk {
    pub name: String,
    pub content: DiskContent,
    /// That of its top.
    pub domain: DomainId,
    /// What a guest writes to. `None` until it is made.
    pub top: Option<VolumeId>,
    /// Several guests may write it.
    pub shareable: bool,
    /// Its volumes are overwritten with zeros when they are deleted.
    pub wipe: bool,
    pub owner: DiskOwner,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskContent {
    #[default]
    Data,
    /// For CD-ROM drives.
    Iso,
    /// What UEFI and the TPM keep of a guest.
    Variables,
}

/// With what a disk is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskOwner {
    Nobody,
    /// The one that it is attached to.
    Vm,
    /// Nothing writes it.
    Template(TemplateId),
}

/// One file, or some extents. Its id is its name on the domain, and in the headers of the images above it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredVolume {
    pub domain: DomainId,
    /// For which it was made. Thin clones lie on a volume of another disk.
    pub disk: DiskId,
    pub parent: Option<VolumeId>,
    pub allocation: Allocation,
    /// As a guest sees it.
    pub bytes: u64,
    /// On a block domain.
    pub extents: Vec<Extents>,
    pub wipe: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Allocation {
    /// qcow2, which takes space as it is written.
    #[default]
    Thin,
    /// Raw, with all its space.
    Preallocated,
    /// Raw, with holes where the domain can have them.
    Sparse,
}

impl Allocation {
    pub fn format(self) -> DiskFormat {
        match self {
            Allocation::Thin => DiskFormat::Qcow2,
            Allocation::Preallocated | Allocation::Sparse => DiskFormat::Raw,
        }
    }
}

impl StoredDisk {
    pub const MAX: usize = 100_000;
    pub const MAX_BYTES: u64 = 64 << 40;
    pub const VARIABLES_BYTES: u64 = 2 * MIB;
}

impl DiskId {
    /// As a definition names it.
    pub fn path(self) -> String {
        format!("{DISK_PREFIX}{self}")
    }

    pub fn of_path(path: &str) -> Option<DiskId> {
        path.strip_prefix(DISK_PREFIX)?.parse().ok()
    }
}

/// The stored disks that a definition names.
pub fn disks_of(spec: &VmSpec) -> impl Iterator<Item = DiskId> + '_ {
    spec.volumes().filter_map(|volume| DiskId::of_path(volume.path))
}

/// Those that its guest writes, and no other does.
pub fn own_disks_of(spec: &VmSpec) -> impl Iterator<Item = DiskId> + '_ {
    let own = spec.volumes().filter(|volume| !volume.read_only && !volume.shareable);
    own.filter_map(|volume| DiskId::of_path(volume.path))
}

/// Every place of a definition where a stored disk may stand, and what it has to hold there.
pub fn places_of(spec: &mut VmSpec) -> impl Iterator<Item = (&mut String, DiskContent)> {
    let disks = spec.disks.iter_mut().map(|disk| (&mut disk.path, DiskContent::Data));
    let variables = spec.uefi_variables.iter_mut().map(|path| (path, DiskContent::Variables));
    disks.chain(variables).chain(spec.cdroms.iter_mut().map(|path| (path, DiskContent::Iso)))
}

impl State {
    /// By name or id.
    pub fn find_disk(&self, text: &str) -> Option<DiskId> {
        let by_id = text.parse().ok().filter(|id| self.disks.contains(id));
        by_id.or_else(|| self.disk_names.get(&crate::names::normal(text)).copied())
    }

    /// A definition as people would type it.
    pub fn with_disk_names(&self, spec: &VmSpec) -> VmSpec {
        let mut spec = spec.clone();
        for (path, _) in places_of(&mut spec) {
            if let Some(disk) = DiskId::of_path(path).and_then(|id| self.disks.get(&id)) {
                *path = format!("{DISK_PREFIX}{}", disk.name);
            }
        }
        spec
    }

    /// A volume and those under it, nearest first. `None`: one of them is on a domain that is not imported.
    pub fn chain(&self, top: VolumeId) -> Option<Vec<(VolumeId, &StoredVolume)>> {
        let (mut chain, mut next) = (Vec::new(), Some(top));
        while let Some(id) = next {
            // An imported description may lead in a circle.
            let volume = self.volumes.get(&id).filter(|_| chain.len() < 4 * CHAIN_MAX)?;
            chain.push((id, volume));
            next = volume.parent;
        }
        Some(chain)
    }

    pub fn chain_of_disk(&self, disk: DiskId) -> Option<Vec<(VolumeId, &StoredVolume)>> {
        self.chain(self.disks.get(&disk)?.top?)
    }

    /// The domains that whoever uses these disks has to reach.
    pub fn domains_under(&self, disks: impl Iterator<Item = DiskId>) -> BTreeSet<DomainId> {
        let mut domains = BTreeSet::new();
        for disk in disks {
            domains.extend(self.disks.get(&disk).map(|disk| disk.domain));
            domains.extend(self.chain_of_disk(disk).into_iter().flatten().map(|(_, volume)| volume.domain));
        }
        domains
    }

    /// What a VM is defined with, and what its guest has.
    pub fn specs_of<'a>(&'a self, id: &VmId, vm: &'a Vm) -> impl Iterator<Item = &'a VmSpec> + use<'a> {
        std::iter::once(&vm.spec).chain(self.held_spec(id, vm)).map(|spec| &**spec)
    }

    /// The VMs that a disk is attached to.
    pub fn vms_with(&self, disk: DiskId) -> impl Iterator<Item = (VmId, &Vm)> {
        let path = disk.path();
        let names = move |spec: &VmSpec| spec.volumes().any(|volume| volume.path == path);
        self.vms.iter().filter(move |(id, vm)| self.specs_of(id, vm).any(&names)).map(|(id, vm)| (*id, vm))
    }
}
