//! Converts the VM and template definitions in an OVF_STORE, which `vmdef` reads. Their disks, layers and snapshots stay
//! on the domain, so this module maps them to IDs instead of copying them.

use std::collections::BTreeMap;

use statemachine::State;
use statemachine::names;
use statemachine::network::NicFilter;
use statemachine::state::{Disk, Nic, VmSpec};
use statemachine::storage::{DiskId, SnapshotId, VolumeId};
use uuid::Uuid;
use vmdef::{Converted, Options, OvirtSnapshot, OvirtStorage, Selection, SiteNetwork, SourceVm};

const NIC_ID_MAX_BYTES: usize = 15;

pub(super) struct Machine {
    pub(super) id: Uuid,
    pub(super) name: String,
    /// The template version. `None` for a VM.
    pub(super) version: Option<u32>,
    pub(super) spec: VmSpec,
    pub(super) snapshots: Vec<OvfSnapshot>,
    /// The top of each disk.
    pub(super) active: BTreeMap<DiskId, VolumeId>,
    /// Disks with "wipe after delete".
    pub(super) wiped: Vec<DiskId>,
    pub(super) notes: Vec<String>,
}

pub(super) struct OvfSnapshot {
    pub(super) id: SnapshotId,
    pub(super) text: String,
    pub(super) at_ms: u64,
    pub(super) spec: VmSpec,
    pub(super) volumes: BTreeMap<DiskId, VolumeId>,
}

/// The disk with a VM's UEFI variables.
pub(super) fn variables_of(vm: Uuid) -> DiskId {
    DiskId(super::derived(vm, b"variables"))
}

/// Parses the file name of a layer, `DISK/VOLUME`.
fn layer(file: &str) -> Option<(DiskId, VolumeId)> {
    let (disk, volume) = file.split_once('/')?;
    Some((disk.parse().ok()?, volume.parse().ok()?))
}

fn parse(text: &str) -> Result<SourceVm, String> {
    vmdef::read(text, "", &Selection::default()).map_err(|error| error.to_string())
}

/// `site` is the state of the importing site.
pub(super) fn read(id: Uuid, text: &str, site: &State) -> Result<Machine, String> {
    let mut source = parse(text)?;
    let OvirtStorage { template_version: version, layers, snapshots: ovirt_snapshots } =
        std::mem::take(&mut source.ovirt);
    let name = source.name.clone();
    let (current_spec, mut notes) = spec(id, source, site)?;
    let volumes_of = |snapshot: &OvirtSnapshot| -> BTreeMap<DiskId, VolumeId> {
        layers.iter().filter(|it| it.snapshot_id == snapshot.id).filter_map(|it| layer(&it.file)).collect()
    };
    let mut snapshots = Vec::new();
    for snapshot in ovirt_snapshots.iter().filter(|snapshot| !snapshot.is_active) {
        let text = snapshot.description.clone();
        let snapshot_spec = snapshot.definition.as_deref().and_then(|ovf| spec(id, parse(ovf).ok()?, site).ok());
        if snapshot_spec.is_none() {
            notes.push(format!("snapshot {text:?} has no readable definition, so it gets the current one"));
        }
        if !snapshot.memory.is_empty() {
            notes.push(format!("snapshot {text:?} is imported without its memory, which is in QEMU's format"));
        }
        let at_ms = jiff::civil::DateTime::strptime("%Y/%m/%d %H:%M:%S", &snapshot.created)
            .and_then(|created| jiff::tz::Offset::UTC.to_timestamp(created))
            .map_or(0, |at| at.as_millisecond().max(0) as u64);
        let id = snapshot.id.parse().map_err(|_| "a snapshot has no id")?;
        let spec = snapshot_spec.map_or_else(|| current_spec.clone(), |(spec, _)| spec);
        snapshots.push(OvfSnapshot { id, text, at_ms, spec, volumes: volumes_of(snapshot) });
    }
    let active = ovirt_snapshots.iter().filter(|snapshot| snapshot.is_active).flat_map(volumes_of).collect();
    let wiped = layers.iter().filter(|it| it.wipe_after_delete).filter_map(|it| Some(layer(&it.file)?.0)).collect();
    Ok(Machine { id, name, version, spec: current_spec, snapshots, active, wiped, notes })
}

/// Returns the definition, and notes about the settings that it lacks.
fn spec(id: Uuid, mut source: SourceVm, site: &State) -> Result<(VmSpec, Vec<String>), String> {
    source.disks.retain_mut(|disk| {
        let stored = layer(&disk.image.location.to_string());
        match stored {
            // The ID is the default serial number, so /dev/disk/by-id stays the same.
            Some((id, _)) => disk.id = id.to_string()[..Disk::SHORT_SERIAL_BYTES].to_owned(),
            None => {
                source.notices.push(format!("its disk {:?}, which is not a volume of a storage domain", disk.alias))
            }
        }
        stored.is_some()
    });
    for (number, nic) in (1..).zip(&mut source.nics) {
        let is_valid = names::device(&nic.alias).is_ok() && nic.alias.len() <= NIC_ID_MAX_BYTES;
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
    let Converted { mut spec, images, notices, .. } = source.convert(&options).map_err(|error| error.to_string())?;
    for (disk, chain) in spec.disks.iter_mut().zip(images) {
        let stored = chain.first().and_then(|image| layer(&image.location.to_string()));
        disk.path = stored.map(|(id, _)| id.path()).unwrap_or_default();
    }
    spec.uefi_variables = spec.machine.has_variables().then(|| variables_of(id).path());
    Ok((spec, notices.into_iter().map(|notice| format!("not imported: {notice}")).collect()))
}
