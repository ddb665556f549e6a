//! Converts oVirt's volumes and VM definitions to a Quorate description. Anything left out is never modified, and is
//! listed in the notes.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

use serde_json::Value;
use statemachine::State;
use statemachine::VmId;
use statemachine::storage::{
    Allocation, Consistency, DiskContent, DiskId, DiskOwner, DomainMetadata, DomainRecord, Snapshot, SnapshotKind,
    StoredDisk, Template, TemplateId, VolumeId, format_size,
};

use super::layout::{Domain, Location, Volume};
use super::ovf::{self, OvfVm};

const LEGACY_SYSTEM_DISK_TYPE: &str = "1";
const LEGACY_DATA_DISK_TYPE: &str = "2";
const OVF_STORE_BYTES_MAX: u64 = 256 << 20;
const SECTOR_BYTES: u64 = 512;
const ALIAS_IS_HEX_ENCODED: u64 = 1;
const SNAPSHOT_NOTE_MAX_CHARS: usize = 64;

pub(super) fn convert_metadata(domain: &Domain, site: &State) -> (DomainMetadata, Vec<String>) {
    let mut notes = Vec::new();
    let ovf_vms = read_ovf_vms(domain, site, &mut notes);
    let (mut volumes, mut disks) = (BTreeMap::new(), BTreeMap::new());
    let mut tops: BTreeMap<DiskId, Vec<(VolumeId, &Volume)>> = BTreeMap::new();
    for (id, volume) in domain.volumes.iter().filter(|(_, it)| it.value("VOLTYPE") != "INTERNAL" && !is_ovf_store(it)) {
        tops.entry(volume.stored.disk).or_default().push((*id, volume));
    }
    for (id, tops) in tops {
        match convert_disk(domain, id, &tops) {
            Ok((disk, chain)) => {
                notes.extend(chain.iter().find_map(|(_, volume)| size_mismatch_note(&disk.name, volume)));
                disks.insert(id, disk);
                volumes.extend(chain.into_iter().map(|(id, volume)| (id, volume.stored.clone())));
            }
            Err(why) => notes.push(format!("disk {id} is not imported: {why}")),
        }
    }
    let mut definition_records = Vec::new();
    for mut ovf_vm in ovf_vms {
        drop_outdated_snapshots(&mut ovf_vm, &disks, domain);
        notes.extend(ovf_vm.notes.iter().map(|note| format!("{:?}: {note}", ovf_vm.name)));
        assign_disk_owners(domain, &ovf_vm, &mut disks);
        definition_records.extend(definition_records_of(ovf_vm));
    }
    for volume in volumes.values_mut() {
        volume.wipe = disks.get(&volume.disk).is_some_and(|disk| disk.wipe);
    }
    let volumes = volumes.into_iter().map(|(id, volume)| DomainRecord::Volume(id, volume));
    let items = volumes
        .chain(disks.into_iter().map(|(id, disk)| DomainRecord::Disk(id, disk)))
        .chain(definition_records)
        .collect();
    let name = domain.keys.get("DESCRIPTION").cloned().unwrap_or_default();
    let description = DomainMetadata { name, layout: domain.store.layout.clone(), items };
    let disks_to_merge = description.disks_to_merge().into_iter();
    notes.extend(disks_to_merge.map(|disk| format!("disk {disk:?} has snapshots that are in no OVF; they are merged")));
    (description, notes)
}

fn size_mismatch_note(disk: &str, volume: &Volume) -> Option<String> {
    let (declared, actual) = (Volume::declared_bytes(&volume.keys), volume.stored.bytes);
    // A raw logical volume is rounded up to whole extents.
    let is_rounded = volume.stored.allocation != Allocation::Thin && !volume.stored.extents.is_empty();
    (declared != actual && !is_rounded).then(|| {
        let (declared, actual) = (format_size(declared), format_size(actual));
        format!(
            "disk {disk:?}: a volume has {declared} in its metadata and {actual} in its image; the image's size is used"
        )
    })
}

/// The engine updates the OVF_STORE only hourly. Deleting a snapshot merges the next layer into the snapshot's volume,
/// so a snapshot is intact only if its own volume and the next one both still exist.
fn drop_outdated_snapshots(ovf_vm: &mut OvfVm, disks: &BTreeMap<DiskId, StoredDisk>, domain: &Domain) {
    ovf_vm.snapshots.sort_by_key(|snapshot| snapshot.created_ms);
    let mut successor_volumes = ovf_vm.active_volumes.clone();
    for index in (0..ovf_vm.snapshots.len()).rev() {
        let snapshot = &ovf_vm.snapshots[index];
        let is_outdated = snapshot.volumes.iter().filter(|(disk, _)| disks.contains_key(disk)).any(|(disk, volume)| {
            [volume].into_iter().chain(successor_volumes.get(disk)).any(|volume| !domain.volumes.contains_key(volume))
        });
        successor_volumes.extend(&snapshot.volumes);
        if is_outdated {
            let name = ovf_vm.snapshots.remove(index).description;
            ovf_vm
                .notes
                .push(format!("snapshot {name:?} is not imported: its volumes were merged after the OVF was written"));
        }
    }
}

fn description_json(volume: &Volume) -> Value {
    serde_json::from_str(volume.value("DESCRIPTION")).unwrap_or_default()
}

fn is_ovf_store(volume: &Volume) -> bool {
    volume.value("DISKTYPE") == "OVFS" || description_json(volume)["Disk Description"] == "OVF_STORE"
}

/// Reads the VMs and templates from the newest intact OVF_STORE.
fn read_ovf_vms(domain: &Domain, site: &State, notes: &mut Vec<String>) -> Vec<OvfVm> {
    // "Tue Mar 5 14:02:11 CET 2024". All stores use the same time zone.
    let last_updated = |description_json: &Value| {
        let [_, month, day, time, _, year] =
            description_json["Last Updated"].as_str()?.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        jiff::civil::DateTime::strptime("%Y %b %d %H:%M:%S", format!("{year} {month} {day} {time}")).ok()
    };
    let mut stores: Vec<_> =
        domain.volumes.values().filter(|it| is_ovf_store(it)).map(|it| (description_json(it), &it.location)).collect();
    stores.sort_by_key(|(description_json, _)| {
        std::cmp::Reverse((description_json["Updated"] == true, last_updated(description_json)))
    });
    let Some(files) = stores.iter().find_map(|(description_json, location)| {
        unpack_ovf_store(domain, location, description_json["Size"].as_u64()?)
    }) else {
        notes.push("no OVF_STORE is readable, so the disks are imported without their VMs".to_owned());
        return Vec::new();
    };
    let read = |(id, text): (uuid::Uuid, String)| {
        ovf::read(id, &text, site).map_err(|why| notes.push(format!("VM {id} is not imported: {why}"))).ok()
    };
    files.into_iter().filter_map(read).collect()
}

fn unpack_ovf_store(domain: &Domain, location: &Location, bytes: u64) -> Option<Vec<(uuid::Uuid, String)>> {
    let tar = domain.read_bytes(location, 0, bytes.min(OVF_STORE_BYTES_MAX)).ok()?;
    let (mut files, mut has_entries) = (Vec::new(), false);
    for entry in tar::Archive::new(&tar[..]).entries().ok()? {
        let (entry, mut text) = (entry.ok().filter(|it| it.header().entry_type().is_file())?, String::new());
        let id = entry.path().ok()?.to_str()?.strip_suffix(".ovf").and_then(|id| id.parse().ok());
        entry.take(OVF_STORE_BYTES_MAX).read_to_string(&mut text).ok()?;
        files.extend(id.map(|id| (id, text)));
        has_entries = true;
    }
    has_entries.then_some(files)
}

type Chain<'a> = Vec<(VolumeId, &'a Volume)>;

fn convert_disk<'a>(
    domain: &'a Domain,
    id: DiskId,
    tops: &[(VolumeId, &'a Volume)],
) -> Result<(StoredDisk, Chain<'a>), String> {
    let [(top, leaf)] = *tops else {
        return Err("it has a snapshot in preview; commit or undo that in oVirt".to_owned());
    };
    let content = match leaf.value("DISKTYPE") {
        "DATA" | LEGACY_SYSTEM_DISK_TYPE | LEGACY_DATA_DISK_TYPE => DiskContent::Data,
        "ISOF" if leaf.stored.allocation != Allocation::Thin => DiskContent::Iso,
        other => return Err(format!("its content type {other:?} is a memory image or internal to the engine")),
    };
    let (mut chain, mut next): (Chain<'a>, _) = (Vec::new(), Some(top));
    while let Some(volume_id) = next {
        let volume = domain.volumes.get(&volume_id).filter(|_| chain.len() <= vmm_control::disk::MAX_BACKING_IMAGES);
        let volume = volume.ok_or("a layer is missing, or it has more than 33")?;
        if volume.value("LEGALITY") != "LEGAL" || volume.stored.disk != id && volume.value("VOLTYPE") != "SHARED" {
            return Err(format!("volume {volume_id} is illegal, or belongs to another disk"));
        }
        if domain.backing_name(volume)?.is_some() != volume.stored.parent.is_some() {
            return Err(format!("the header and the metadata of volume {volume_id} disagree about its parent"));
        }
        chain.push((volume_id, volume));
        next = volume.stored.parent;
    }
    let name =
        chain.iter().filter(|(_, it)| it.stored.disk == id).find_map(|(_, it)| disk_alias(&description_json(it)));
    // A shared volume backs other disks, so it must be read-only even if its template is not found.
    let owner =
        if leaf.value("VOLTYPE") == "SHARED" { DiskOwner::Template(TemplateId::default()) } else { DiskOwner::Nobody };
    let name = name.unwrap_or_else(|| "disk".to_owned());
    Ok((
        StoredDisk { name, content, domain: domain.store.id, top: Some(top), shareable: false, wipe: false, owner },
        chain,
    ))
}

/// Decodes the disk alias. The lowest bit of `Enc` marks it as hex-encoded UTF-16.
fn disk_alias(description_json: &Value) -> Option<String> {
    let text = description_json["DiskAlias"].as_str()?;
    let flags =
        description_json["Enc"].as_u64().or_else(|| description_json["Enc"].as_str()?.parse().ok()).unwrap_or(0);
    let utf16_unit =
        |digits: &[u8]| Some(u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?.swap_bytes());
    let decoded = || String::from_utf16(&text.as_bytes().chunks(4).map(utf16_unit).collect::<Option<Vec<_>>>()?).ok();
    Some(decoded().filter(|_| flags & ALIAS_IS_HEX_ENCODED != 0).unwrap_or_else(|| text.to_owned()))
}

impl Domain {
    /// The backing file name in an image's header. It is only compared, never opened.
    pub(super) fn backing_name(&self, volume: &Volume) -> Result<Option<String>, String> {
        let name = match volume.stored.allocation {
            Allocation::Thin => self.header(volume).map(|header| header.backing_name),
            // Read only to find a volume that is missing.
            Allocation::Sparse | Allocation::Preallocated => {
                self.read_bytes(&volume.location, 0, SECTOR_BYTES).map(|_| None)
            }
        };
        name.map_err(|why| why.to_string())
    }
}

fn assign_disk_owners(domain: &Domain, ovf_vm: &OvfVm, disks: &mut BTreeMap<DiskId, StoredDisk>) {
    let owner = ovf_vm.template_version.map_or(DiskOwner::Vm, |_| DiskOwner::Template(TemplateId(ovf_vm.id)));
    for device in &ovf_vm.spec.disks {
        if let Some(disk) = DiskId::from_path(&device.path).and_then(|id| disks.get_mut(&id)) {
            disk.shareable |= device.shareable;
            if !device.shareable && matches!(disk.owner, DiskOwner::Template(_)) == ovf_vm.template_version.is_some() {
                disk.owner = owner;
            }
        }
    }
    for id in &ovf_vm.wipe_after_delete {
        disks.entry(*id).and_modify(|disk| disk.wipe = true);
    }
    if ovf_vm.spec.uefi_variables.is_some() {
        let (name, content) = (format!("{}-efivars", ovf_vm.name), DiskContent::Variables);
        let disk =
            StoredDisk { name, content, domain: domain.store.id, top: None, shareable: false, wipe: false, owner };
        disks.insert(ovf::uefi_variables_disk_id(ovf_vm.id), disk);
    }
}

fn definition_records_of(ovf_vm: OvfVm) -> Vec<DomainRecord> {
    let OvfVm { id, name, template_version, spec, snapshots, .. } = ovf_vm;
    if let Some(template_version) = template_version {
        return vec![DomainRecord::Template(
            TemplateId(id),
            Template { name, version: template_version, note: String::new(), spec: Arc::new(spec) },
        )];
    }
    let snapshots = snapshots.into_iter().filter(|source| !source.volumes.is_empty()).map(|source| {
        let snapshot = Snapshot {
            note: source.description.chars().filter(|ch| !ch.is_control()).take(SNAPSHOT_NOTE_MAX_CHARS).collect(),
            // Scripts rely on the names that earlier releases gave to imported snapshots.
            name: source.description.replace(statemachine::names::SNAPSHOT_PUNCTUATION, "-"),
            kind: SnapshotKind::Manual,
            at_ms: source.created_ms,
            consistency: Consistency::Crash,
            spec: Arc::new(source.spec),
            volumes: source.volumes,
            memory: None,
        };
        DomainRecord::Snapshot(VmId(id), source.id, snapshot)
    });
    std::iter::once(DomainRecord::Vm { id: VmId(id), name, spec: Arc::new(spec) }).chain(snapshots).collect()
}
