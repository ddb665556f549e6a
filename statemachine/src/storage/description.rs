//! The metadata on a domain, from which another site can import its disks, VMs, snapshots and templates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    BlockLayout, DiskContent, DiskId, DomainId, JobKind, Snapshot, SnapshotId, StoredDisk, StoredVolume, Template,
    TemplateId, VolumeId, disks_of,
};
use crate::ids::VmId;
use crate::settings::DiskSetting;
use crate::state::{INVENTORY_LEVEL, State, VmMetadata, VmSpec};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DomainMetadata {
    pub name: String,
    pub layout: BlockLayout,
    /// Each item follows the items that it references.
    pub items: Vec<DomainRecord>,
}

/// Domains store these by variant index: new variants go last, and none changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Described")]
pub enum DomainRecord {
    Volume(VolumeId, StoredVolume),
    Disk(DiskId, StoredDisk),
    Template(TemplateId, Template),
    Vm {
        id: VmId,
        name: String,
        spec: Arc<VmSpec>,
    },
    Snapshot(VmId, SnapshotId, Snapshot),
    VmMetadata(VmId, VmMetadata),
    BackupVolume(VolumeId, super::BackupSource),
    /// `fingerprint` is that of the domain's key, if it has one.
    Encryption {
        by_default: bool,
        fingerprint: Option<String>,
    },
    DiskSettings(DiskId, Vec<DiskSetting>),
}

impl DomainRecord {
    /// The feature level that a host needs to decode this item. A domain may have been written by a site at a higher level.
    pub(crate) fn feature_level(&self) -> u32 {
        match self {
            DomainRecord::Volume(id, _) => id.feature_level(),
            DomainRecord::Disk(..) => super::FEATURE_LEVEL,
            DomainRecord::DiskSettings(_, settings) => {
                DiskSetting::feature_level(settings).max(crate::settings::FEATURE_LEVEL)
            }
            DomainRecord::Encryption { .. } => super::ENCRYPTION_LEVEL,
            DomainRecord::VmMetadata(..) => INVENTORY_LEVEL,
            DomainRecord::BackupVolume(..) => crate::backup::FEATURE_LEVEL,
            DomainRecord::Snapshot(_, _, snapshot) if snapshot.is_checkpoint() => {
                snapshot.spec.feature_level().max(crate::backup::FEATURE_LEVEL)
            }
            DomainRecord::Template(_, Template { spec, .. })
            | DomainRecord::Vm { spec, .. }
            | DomainRecord::Snapshot(_, _, Snapshot { spec, .. }) => spec.feature_level().max(super::FEATURE_LEVEL),
        }
    }
}

impl DomainMetadata {
    /// The disks with a layer under their top that no snapshot names, which a site would merge.
    pub fn disks_to_merge(&self) -> Vec<&str> {
        let (mut owners, mut names) = (BTreeMap::new(), BTreeMap::new());
        let (mut referenced, mut backing_volumes) = (BTreeSet::new(), BTreeSet::new());
        for item in &self.items {
            match item {
                DomainRecord::Volume(id, volume) => {
                    owners.insert(*id, volume.disk);
                    backing_volumes.extend(volume.parent);
                }
                DomainRecord::Disk(id, disk) => {
                    names.insert(*id, &*disk.name);
                    referenced.extend(disk.top);
                }
                DomainRecord::Snapshot(_, _, snapshot) => referenced.extend(snapshot.all_volumes()),
                DomainRecord::BackupVolume(id, _) => referenced.extend([*id]),
                DomainRecord::Template(..)
                | DomainRecord::Vm { .. }
                | DomainRecord::VmMetadata(..)
                | DomainRecord::DiskSettings(..)
                | DomainRecord::Encryption { .. } => {}
            }
        }
        let disks: BTreeSet<_> =
            backing_volumes.difference(&referenced).filter_map(|volume| owners.get(volume)).collect();
        disks.into_iter().filter_map(|disk| names.get(disk).copied()).collect()
    }

    /// A VM with disks on several domains is described on each.
    pub fn from_state(state: &State, id: DomainId) -> Option<DomainMetadata> {
        let domain = state.domains.get(&id)?;
        let volumes = || state.volumes.iter().filter(|(_, volume)| volume.domain == id);
        let mut domain_disks: BTreeSet<DiskId> = volumes().map(|(_, volume)| volume.disk).collect();
        for upload in state.jobs.values().filter(|job| job.kind == JobKind::Upload) {
            domain_disks.retain(|disk| !upload.locks.contains(disk));
        }
        // An import must not bring back the temporary VM of a drill.
        domain_disks.retain(|disk| !state.is_drill_disk(*disk));
        let complete_disk =
            |id: &DiskId| state.disks.get(id).filter(|disk| domain_disks.contains(id) && disk.top.is_some());
        let has_disk_on_domain = |spec: &VmSpec| {
            disks_of(spec).any(|id| complete_disk(&id).is_some_and(|it| it.content != DiskContent::Iso))
        };

        let (by_default, key) = (state.encrypting_domains.contains(&id), state.domain_keys.get(&id));
        let encryption = DomainRecord::Encryption { by_default, fingerprint: key.map(|key| key.fingerprint.clone()) };
        let mut items: Vec<_> = (by_default || key.is_some()).then_some(encryption).into_iter().collect();
        items.extend(volumes().map(|(id, volume)| DomainRecord::Volume(*id, volume.clone())));
        items.extend(
            volumes()
                .filter_map(|(id, _)| Some(DomainRecord::BackupVolume(*id, state.backup_volumes.get(id)?.clone()))),
        );
        items.extend(domain_disks.iter().filter_map(|id| Some(DomainRecord::Disk(*id, complete_disk(id)?.clone()))));
        items.extend(
            domain_disks
                .iter()
                .filter(|id| complete_disk(id).is_some())
                .filter_map(|id| Some(DomainRecord::DiskSettings(*id, state.disk_settings.get(id)?.clone()))),
        );
        let templates = state.templates.iter().filter(|(_, template)| has_disk_on_domain(&template.spec));
        items.extend(templates.map(|(id, template)| DomainRecord::Template(*id, template.clone())));
        for (id, vm) in state.vms.iter() {
            let snapshots = state.snapshots_of(*id);
            if has_disk_on_domain(&vm.spec) || snapshots.iter().any(|(_, snapshot)| has_disk_on_domain(&snapshot.spec))
            {
                items.push(DomainRecord::Vm { id: *id, name: vm.name.clone(), spec: vm.spec.clone() });
                items.extend(state.vm_metadata.get(id).map(|metadata| DomainRecord::VmMetadata(*id, metadata.clone())));
                items.extend(
                    snapshots.into_iter().map(|(snapshot, it)| DomainRecord::Snapshot(*id, snapshot, it.clone())),
                );
            }
        }
        Some(DomainMetadata { name: domain.name.clone(), layout: domain.layout.clone(), items })
    }
}
