//! Disks, which users manage, and the volumes that they consist of.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::extents::Extents;
use super::{DiskId, DomainId, MIB, TemplateId, VolumeId};
use crate::ids::VmId;
use crate::state::{DiskFormat, State, Vm, VmSpec};

const CHAIN_CYCLE_LIMIT: usize = 4 * CHAIN_MAX;

const PADDING_ALIGNMENT_BYTES: u64 = 4096;

/// A definition can have this prefix and a disk id in place of a path. Users may type the disk's name instead.
pub const DISK_PREFIX: &str = "disk:";
/// The chain length at which snapshots are rejected. The VMM opens a few more layers, which merges and moves need.
pub const CHAIN_MAX: usize = 30;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredDisk {
    pub name: String,
    pub content: DiskContent,
    /// The domain of the top volume.
    pub domain: DomainId,
    /// The volume that a guest writes to. Absent until it is created.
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
    /// The UEFI variables and TPM state of a guest.
    Variables,
}

/// The object with which a disk is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskOwner {
    Nobody,
    /// The VM that the disk is attached to.
    Vm,
    /// A template, whose disks are never written.
    Template(TemplateId),
}

/// A file, or a set of extents. Its id is its name on the domain, and in the headers of its overlays.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredVolume {
    pub domain: DomainId,
    /// The disk for which the volume was created. A thin clone is backed by a volume of another disk.
    pub disk: DiskId,
    pub parent: Option<VolumeId>,
    pub allocation: Allocation,
    /// The virtual size.
    pub bytes: u64,
    /// The allocated extents, on a block domain.
    pub extents: Vec<Extents>,
    pub wipe: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Allocation {
    /// qcow2, allocated as it is written.
    #[default]
    Thin,
    /// Raw and fully allocated.
    Preallocated,
    /// Raw, and sparse if the domain supports that.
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

    /// False for ISO images, UEFI variables and the disks of templates.
    pub fn is_resizable(&self) -> bool {
        self.content == DiskContent::Data && !matches!(self.owner, DiskOwner::Template(_))
    }
}

impl DiskId {
    /// The reference to this disk in a VM definition.
    pub fn path(self) -> String {
        format!("{DISK_PREFIX}{self}")
    }

    pub fn from_path(path: &str) -> Option<DiskId> {
        path.strip_prefix(DISK_PREFIX)?.parse().ok()
    }
}

/// The stored disks that a definition names.
pub fn disks_of(spec: &VmSpec) -> impl Iterator<Item = DiskId> + '_ {
    spec.volumes().filter_map(|volume| DiskId::from_path(volume.path))
}

/// The stored disks that the guest writes exclusively.
pub fn exclusive_disks_of(spec: &VmSpec) -> impl Iterator<Item = DiskId> + '_ {
    let private_volumes = spec.volumes().filter(|volume| !volume.read_only && !volume.shareable);
    private_volumes.filter_map(|volume| DiskId::from_path(volume.path))
}

/// `spec` without the exclusive disks that a user has excluded from its backups.
pub fn without_excluded_disks(spec: &VmSpec) -> VmSpec {
    let mut spec = spec.clone();
    spec.disks.retain(|disk| !disk.no_backup || disk.read_only || disk.shareable);
    spec.prune_boot_order();
    spec
}

/// Every path in a definition that may reference a stored disk, with the content type that it requires.
pub fn disk_paths_mut(spec: &mut VmSpec) -> impl Iterator<Item = (&mut String, DiskContent)> {
    let disks = spec.disks.iter_mut().map(|disk| (&mut disk.path, DiskContent::Data));
    let variables = spec.uefi_variables.iter_mut().map(|path| (path, DiskContent::Variables));
    disks.chain(variables).chain(spec.cdroms.iter_mut().map(|path| (path, DiskContent::Iso)))
}

impl State {
    /// By name or id.
    pub fn find_disk(&self, text: &str) -> Option<DiskId> {
        let by_id = text.parse().ok().filter(|id| self.disks.contains(id));
        by_id.or_else(|| self.disk_names.get(&crate::names::to_nfc(text)).copied())
    }

    /// `spec` with disk names in place of ids, as users would type it.
    pub fn with_disk_names(&self, spec: &VmSpec) -> VmSpec {
        let mut spec = spec.clone();
        for (path, _) in disk_paths_mut(&mut spec) {
            if let Some(disk) = DiskId::from_path(path).and_then(|id| self.disks.get(&id)) {
                *path = format!("{DISK_PREFIX}{}", disk.name);
            }
        }
        spec
    }

    /// The backing chain of a volume, top first. `None` if part of it is on a domain that is not imported.
    pub fn backing_chain(&self, top: VolumeId) -> Option<Vec<(VolumeId, &StoredVolume)>> {
        let (mut chain, mut next) = (Vec::new(), Some(top));
        while let Some(id) = next {
            // Imported metadata may contain a cycle.
            let volume = self.volumes.get(&id).filter(|_| chain.len() < CHAIN_CYCLE_LIMIT)?;
            chain.push((id, volume));
            next = volume.parent;
        }
        Some(chain)
    }

    pub fn chain_of_disk(&self, disk: DiskId) -> Option<Vec<(VolumeId, &StoredVolume)>> {
        self.backing_chain(self.disks.get(&disk)?.top?)
    }

    /// The raw top of an idle disk that ends within a 4 KiB block, and the size that it has if it was padded to a whole
    /// block: by a job of release 0.3 or earlier, or for a LUN with such sectors. A guest can write to that padding, so
    /// it is part of the disk.
    pub fn paddable_top(&self, disk: DiskId) -> Option<(VolumeId, u64)> {
        let stored_disk = self.disks.get(&disk).filter(|stored_disk| stored_disk.is_resizable())?;
        let top = stored_disk.top?;
        let volume = self.volumes.get(&top).filter(|volume| volume.allocation != Allocation::Thin)?;
        let padded_bytes = volume.bytes.next_multiple_of(PADDING_ALIGNMENT_BYTES);
        (padded_bytes != volume.bytes && self.job_of_disk(disk).is_none()).then_some((top, padded_bytes))
    }

    /// The domains that a host must reach to use these disks.
    pub fn domains_of_disks(&self, disks: impl Iterator<Item = DiskId>) -> BTreeSet<DomainId> {
        let mut domains = BTreeSet::new();
        for disk in disks {
            domains.extend(self.disks.get(&disk).map(|disk| disk.domain));
            domains.extend(self.chain_of_disk(disk).into_iter().flatten().map(|(_, volume)| volume.domain));
        }
        domains
    }

    /// The VM's definition, and the spec of its running or suspended guest.
    pub fn specs_of<'a>(&'a self, id: &VmId, vm: &'a Vm) -> impl Iterator<Item = &'a VmSpec> + use<'a> {
        std::iter::once(&vm.spec).chain(self.active_or_suspended_spec(id, vm)).map(|spec| &**spec)
    }

    /// The VMs that a disk is attached to.
    pub fn vms_using_disk(&self, disk: DiskId) -> impl Iterator<Item = (VmId, &Vm)> {
        let path = disk.path();
        let uses_disk = move |spec: &VmSpec| spec.volumes().any(|volume| volume.path == path);
        self.vms.iter().filter(move |(id, vm)| self.specs_of(id, vm).any(&uses_disk)).map(|(id, vm)| (*id, vm))
    }
}
