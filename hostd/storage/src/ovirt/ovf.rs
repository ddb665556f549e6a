//! Converts the VM and template definitions in an OVF_STORE, which `vmdef` reads. Their disks, layers and snapshots stay
//! on the domain, so this module maps them to IDs instead of copying them.

use std::collections::BTreeMap;

use statemachine::State;
use statemachine::names;
use statemachine::network::NicFilter;
use statemachine::state::{Disk, Nic, VmSpec};
use statemachine::storage::{DiskId, SnapshotId, VolumeId};
use uuid::Uuid;
use vmdef::{ConvertedVm, Options, OvirtSnapshot, OvirtStorage, Selection, SiteNetwork, SourceVm};

const NIC_ID_MAX_BYTES: usize = 15;

pub(super) struct OvfVm {
    pub(super) id: Uuid,
    pub(super) name: String,
    /// The template version. `None` for a VM.
    pub(super) template_version: Option<u32>,
    pub(super) spec: VmSpec,
    pub(super) snapshots: Vec<OvfSnapshot>,
    /// The top of each disk.
    pub(super) active_volumes: BTreeMap<DiskId, VolumeId>,
    /// Disks with "wipe after delete".
    pub(super) wipe_after_delete: Vec<DiskId>,
    pub(super) notes: Vec<String>,
}

pub(super) struct OvfSnapshot {
    pub(super) id: SnapshotId,
    pub(super) description: String,
    pub(super) created_ms: u64,
    pub(super) spec: VmSpec,
    pub(super) volumes: BTreeMap<DiskId, VolumeId>,
}

/// The disk with a VM's UEFI variables.
pub(super) fn uefi_variables_disk_id(vm: Uuid) -> DiskId {
    DiskId(super::derive_uuid(vm, b"variables"))
}

/// Parses the file name of a layer, `DISK/VOLUME`.
fn parse_volume_ref(file: &str) -> Option<(DiskId, VolumeId)> {
    let (disk, volume) = file.split_once('/')?;
    Some((disk.parse().ok()?, volume.parse().ok()?))
}

fn parse(text: &str) -> Result<SourceVm, String> {
    vmdef::read(text, "", &Selection::default()).map_err(|error| error.to_string())
}

/// `site` is the state of the importing site.
pub(super) fn read(id: Uuid, description: &str, site: &State) -> Result<OvfVm, String> {
    let mut source = parse(description)?;
    let OvirtStorage { template_version, layers, snapshots: ovirt_snapshots } = std::mem::take(&mut source.ovirt);
    let name = source.name.clone();
    let (current_spec, mut notes) = convert_spec(id, source, site)?;
    let volumes_of = |snapshot: &OvirtSnapshot| -> BTreeMap<DiskId, VolumeId> {
        layers.iter().filter(|it| it.snapshot_id == snapshot.id).filter_map(|it| parse_volume_ref(&it.file)).collect()
    };
    let mut snapshots = Vec::new();
    for snapshot in ovirt_snapshots.iter().filter(|snapshot| !snapshot.is_active) {
        let description = snapshot.description.clone();
        let snapshot_spec =
            snapshot.definition.as_deref().and_then(|ovf| convert_spec(id, parse(ovf).ok()?, site).ok());
        if snapshot_spec.is_none() {
            notes.push(format!("snapshot {description:?} has no readable definition, so it gets the current one"));
        }
        if !snapshot.memory.is_empty() {
            notes.push(format!("snapshot {description:?} is imported without its memory, which is in QEMU's format"));
        }
        let created_ms = jiff::civil::DateTime::strptime("%Y/%m/%d %H:%M:%S", &snapshot.created)
            .and_then(|created| jiff::tz::Offset::UTC.to_timestamp(created))
            .map_or(0, |at| at.as_millisecond().max(0) as u64);
        let id = snapshot.id.parse().map_err(|_| "a snapshot has no id")?;
        let spec = snapshot_spec.map_or_else(|| current_spec.clone(), |(spec, _)| spec);
        snapshots.push(OvfSnapshot { id, description, created_ms, spec, volumes: volumes_of(snapshot) });
    }
    let active_volumes = ovirt_snapshots.iter().filter(|snapshot| snapshot.is_active).flat_map(volumes_of).collect();
    let wipe_after_delete =
        layers.iter().filter(|it| it.wipe_after_delete).filter_map(|it| Some(parse_volume_ref(&it.file)?.0)).collect();
    Ok(OvfVm { id, name, template_version, spec: current_spec, snapshots, active_volumes, wipe_after_delete, notes })
}

/// Returns the definition, and notes about the settings that it lacks.
fn convert_spec(id: Uuid, mut source: SourceVm, site: &State) -> Result<(VmSpec, Vec<String>), String> {
    source.disks.retain_mut(|disk| {
        let volume_ref = parse_volume_ref(&disk.image.location.to_string());
        match volume_ref {
            // The ID is the default serial number, so /dev/disk/by-id stays the same.
            Some((id, _)) => disk.id = id.to_string()[..Disk::SHORT_SERIAL_BYTES].to_owned(),
            None => {
                source.notices.push(format!("its disk {:?}, which is not a volume of a storage domain", disk.alias))
            }
        }
        volume_ref.is_some()
    });
    for (number, nic) in (1..).zip(&mut source.nics) {
        let is_valid = names::check_device(&nic.alias).is_ok() && nic.alias.len() <= NIC_ID_MAX_BYTES;
        nic.id = if is_valid { nic.alias.clone() } else { format!("card{number}") };
    }
    // The VM keeps its ID, which is the default UUID.
    source.smbios.uuid.take_if(|uuid| *uuid == id);
    let networks = site.physical_networks.iter().filter(|(_, it)| !it.is_layer2_overlay());
    let networks = networks.map(|(name, it)| SiteNetwork {
        name: name.clone(),
        uplink: it.uplink.clone(),
        vlan: it.vlan,
        filters_macs: it.profiles.get(Nic::DEFAULT_PROFILE).is_some_and(|it| it.filter == NicFilter::Mac),
    });
    let options = Options { name: source.name.clone(), networks: networks.collect(), ..Options::default() };
    let ConvertedVm { mut spec, images, notices, .. } = source.convert(&options).map_err(|error| error.to_string())?;
    for (disk, chain) in spec.disks.iter_mut().zip(images) {
        let volume_ref = chain.first().and_then(|image| parse_volume_ref(&image.location.to_string()));
        disk.path = volume_ref.map(|(id, _)| id.path()).unwrap_or_default();
    }
    spec.uefi_variables = spec.machine.has_uefi_variables().then(|| uefi_variables_disk_id(id).path());
    Ok((spec, notices.into_iter().map(|notice| format!("not imported: {notice}")).collect()))
}
