//! Reads the on-disk layout of a VDSM storage domain.
//!
//! ```text
//! files:  <domain>/dom_md/{metadata,ids}    <domain>/images/<disk>/<volume>, and <volume>.meta
//! LUNs:   VG tags MDT_<key>=<value>; one logical volume per volume, whose tag MD_<slot> is its slot in `metadata`
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use statemachine::State;
use statemachine::storage::extents::{self, Extents};
use statemachine::storage::{Allocation, BlockLayout, DomainId, MIB, StoredVolume, VolumeId};
use vmm_control::image::header;

use crate::direct::DirectFile;
use crate::error::reject;
use crate::medium::Medium;
use crate::store::{self, Store};
use crate::{Error, Result, lvm};

pub(super) const POOL_UUID_KEY: &str = "POOL_UUID";
/// A host renews its lease every 20 seconds.
const LEASE_WATCH_SECONDS: u32 = 60;
const LEASE_MAGIC: [u8; 4] = 0x1221_2010_u32.to_le_bytes();
const SECTOR_BYTES: u64 = 512;
const HEADER_READ_BYTES: u64 = 64 << 10;
const METADATA_FILE_BYTES_MAX: usize = 64 << 10;
const IMAGE_BYTES_MAX: u64 = 1 << 56;
const V5_METADATA_SLOT_BYTES: u64 = 8192;
const LEASE_TIMESTAMP_FIELD: std::ops::Range<usize> = 152..160;
const LOCKSPACE_BYTES_MAX: u64 = 8 * MIB;

pub(super) type Keys = BTreeMap<String, String>;

#[derive(Debug, Clone)]
pub(super) enum Location {
    File(PathBuf),
    Extents(Vec<Extents>),
}

#[derive(Debug, Clone)]
pub(super) struct Volume {
    pub(super) stored: StoredVolume,
    pub(super) keys: Keys,
    pub(super) location: Location,
}

pub struct Domain {
    pub(super) store: Store,
    pub(super) keys: Keys,
    pub(super) volumes: BTreeMap<VolumeId, Volume>,
    /// The sanlock host leases.
    ids_lockspace: Location,
    pub(super) volume_group: Option<lvm::VolumeGroup>,
}

/// Parses `KEY=VALUE` lines up to the line `EOF`.
fn parse_keys(bytes: &[u8]) -> Keys {
    let text = String::from_utf8_lossy(bytes.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned();
    let pairs = text.lines().take_while(|line| *line != "EOF").filter_map(|line| line.split_once('='));
    pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())).collect()
}

/// In a tag, `&32&` is a space.
fn unescape_tag(tag: &str) -> String {
    let decode = |code: &str| code.parse().ok().and_then(char::from_u32).map(String::from).unwrap_or_default();
    tag.split('&')
        .enumerate()
        .map(|(index, part)| if index % 2 == 0 { part.to_owned() } else { decode(part) })
        .collect()
}

pub(crate) fn domain_ids_in(directory: &Path) -> Result<Vec<DomainId>> {
    let names = store::list_directory(directory)?.into_iter();
    Ok(names
        .filter_map(|name| name.parse().ok().filter(|_| directory.join(&name).join("dom_md/metadata").exists()))
        .collect())
}

impl Volume {
    pub(super) fn value(&self, key: &str) -> &str {
        self.keys.get(key).map_or("", String::as_str)
    }

    /// The virtual size according to the metadata, which vdsm itself does not trust (`updateInvalidatedSize`).
    pub(super) fn declared_bytes(keys: &Keys) -> u64 {
        let number = |key: &str| keys.get(key)?.parse::<u64>().ok();
        number("CAP").or_else(|| number("SIZE")?.checked_mul(SECTOR_BYTES)).unwrap_or(0)
    }

    fn from_keys(domain: DomainId, keys: Keys, location: Location) -> Option<Volume> {
        let stored = StoredVolume {
            domain,
            disk: keys.get("IMAGE")?.parse().ok()?,
            parent: Some(keys.get("PUUID")?.parse().ok()?).filter(|parent| *parent != VolumeId::default()),
            allocation: match (&**keys.get("FORMAT")?, &**keys.get("TYPE")?) {
                ("COW", _) => Allocation::Thin,
                ("RAW", "SPARSE") => Allocation::Sparse,
                ("RAW", _) => Allocation::Preallocated,
                _ => return None,
            },
            bytes: Volume::declared_bytes(&keys),
            extents: if let Location::Extents(extents) = &location { extents.clone() } else { Vec::new() },
            wipe: false,
        };
        // A guest saw the whole logical volume, and may have put its partition table at the end.
        let visible_bytes =
            if stored.allocation == Allocation::Thin { 0 } else { extents::total_bytes(&stored.extents) };
        let is_leaf = keys.get("VOLTYPE").is_some_and(|kind| kind == "LEAF");
        Some(Volume {
            stored: StoredVolume {
                bytes: stored.bytes.max(if is_leaf || stored.bytes == 0 { visible_bytes } else { 0 }),
                ..stored
            },
            keys,
            location,
        })
    }
}

impl Domain {
    pub(super) fn read(medium: &Medium) -> Result<Domain> {
        let mut domain = match medium {
            Medium::Directory(directory) => Domain::from_directory(medium, directory)?,
            Medium::Devices(devices) => Domain::from_volume_group(medium, lvm::read(devices)?)?,
        };
        let sizes: Vec<_> = domain.volumes.values().map(|volume| domain.image_bytes(volume)).collect();
        for (volume, bytes) in domain.volumes.values_mut().zip(sizes) {
            volume.stored.bytes = bytes.unwrap_or(volume.stored.bytes);
        }
        match (domain.keys.get("CLASS").map(String::as_str), domain.keys.get("VERSION").map(String::as_str)) {
            (Some("Data"), Some("3" | "4" | "5")) => Ok(domain),
            _ => reject(
                "this oVirt domain is not a data domain of version 3 to 5; add ISO images and exported disks with \
                 `quorate disk upload`",
            ),
        }
    }

    /// The virtual size of the image itself. `None` for a raw logical volume, and for an unreadable image, whose disk is
    /// left out later.
    pub(super) fn image_bytes(&self, volume: &Volume) -> Option<u64> {
        match (volume.stored.allocation, &volume.location) {
            (Allocation::Thin, _) => self.header(volume).ok().map(|header| header.size),
            (_, Location::File(path)) => Some(path.symlink_metadata().ok()?.len().next_multiple_of(SECTOR_BYTES)),
            (_, Location::Extents(_)) => None,
        }
    }

    /// Parses the header of a qcow2 volume.
    pub(super) fn header(&self, volume: &Volume) -> Result<header::Header> {
        let start = self.read_bytes(&volume.location, 0, HEADER_READ_BYTES)?;
        header::parse(Path::new("a layer"), &start, IMAGE_BYTES_MAX).map_err(|why| Error::Rejected(why.to_string()))
    }

    fn from_directory(medium: &Medium, directory: &Path) -> Result<Domain> {
        let id = match domain_ids_in(directory)?[..] {
            [id] => id,
            [] => {
                return reject(
                    "no Quorate or oVirt storage domain was found; create one with `quorate storage create`",
                );
            }
            _ => {
                return reject("this directory contains several oVirt domains; move each to a separate directory");
            }
        };
        let root = directory.join(id.to_string());
        let keys_of = |path: PathBuf| {
            Ok::<_, Error>(parse_keys(
                &DirectFile::open(&store::require_regular_file(path)?, false)?.read(0, METADATA_FILE_BYTES_MAX)?,
            ))
        };
        let mut volumes = BTreeMap::new();
        for disk in
            store::list_directory(&root.join("images"))?.iter().filter(|name| name.parse::<uuid::Uuid>().is_ok())
        {
            let image_dir = root.join("images").join(disk);
            for name in store::list_directory(&image_dir)?.iter().filter_map(|name| name.strip_suffix(".meta")) {
                let volume = Volume::from_keys(
                    id,
                    keys_of(image_dir.join(format!("{name}.meta")))?,
                    Location::File(image_dir.join(name)),
                );
                // A template's volume also appears in the directory of each disk that is based on it.
                volumes.extend(name.parse::<VolumeId>().ok().zip(volume));
            }
        }
        let store = Store { id, medium: medium.clone(), layout: BlockLayout::default() };
        Ok(Domain {
            store,
            keys: keys_of(root.join("dom_md/metadata"))?,
            volumes,
            ids_lockspace: Location::File(root.join("dom_md/ids")),
            volume_group: None,
        })
    }

    fn from_volume_group(medium: &Medium, group: lvm::VolumeGroup) -> Result<Domain> {
        let not_a_domain =
            || Error::Rejected(format!("volume group {:?} is not a Quorate or oVirt storage domain", group.name));
        let id = group.name.parse().map_err(|_| not_a_domain())?;
        let special_volume = |name: &str| {
            group.volumes.get(name).map(|it| Location::Extents(it.extents.clone())).ok_or_else(not_a_domain)
        };
        let lines: Vec<_> = group.tags.iter().filter_map(|tag| tag.strip_prefix("MDT_")).map(unescape_tag).collect();
        let store = Store {
            id,
            medium: medium.clone(),
            layout: BlockLayout { luns: group.luns.clone(), reserved: Vec::new() },
        };
        let mut domain = Domain {
            store,
            keys: parse_keys(lines.join("\n").as_bytes()),
            volumes: BTreeMap::new(),
            ids_lockspace: special_volume("ids")?,
            volume_group: None,
        };
        let (metadata, is_version_5) =
            (special_volume("metadata")?, domain.keys.get("VERSION").is_some_and(|version| version == "5"));
        for (name, logical_volume) in &group.volumes {
            let slot =
                logical_volume.tags.iter().find_map(|tag| tag.strip_prefix("MD_")?.parse::<u32>().ok()).map(u64::from);
            let is_incomplete = logical_volume
                .tags
                .iter()
                .any(|tag| tag == "OVIRT_VOL_INITIALIZING" || tag.starts_with("IU__remove_me"));
            let (Ok(volume), Some(slot), false) = (name.parse::<VolumeId>(), slot, is_incomplete) else { continue };
            let lines = domain.read_bytes(
                &metadata,
                if is_version_5 { MIB + slot * V5_METADATA_SLOT_BYTES } else { slot * SECTOR_BYTES },
                SECTOR_BYTES,
            )?;
            domain.volumes.extend(
                Volume::from_keys(id, parse_keys(&lines), Location::Extents(logical_volume.extents.clone()))
                    .map(|it| (volume, it)),
            );
        }
        Ok(Domain { volume_group: Some(group), ..domain })
    }

    pub(super) fn read_bytes(&self, location: &Location, offset: u64, len: u64) -> Result<Vec<u8>> {
        let extents = match location {
            Location::File(path) => {
                return DirectFile::open(&store::require_regular_file(path.clone())?, false)?
                    .read(offset, len as usize);
            }
            Location::Extents(extents) => extents,
        };
        let mut bytes = Vec::new();
        for piece in self
            .store
            .device_segments(extents, offset + len)?
            .iter()
            .filter(|piece| piece.volume_offset + piece.bytes > offset)
        {
            let skip = offset.saturating_sub(piece.volume_offset);
            bytes.extend(
                DirectFile::open(piece.device, false)?
                    .read(piece.device_offset + skip, (piece.bytes - skip) as usize)?,
            );
        }
        Ok(bytes)
    }

    /// oVirt uses one ID for the copies of a template's volume on several domains. Gives each copy after the first a
    /// new ID. Returns whether that requires changing an image header.
    pub(super) fn reassign_duplicate_ids(&mut self, state: &State) -> bool {
        let id = self.store.id;
        let unique_id = |volume: VolumeId| match state.volumes.get(&volume) {
            Some(existing) if existing.domain != id => VolumeId(super::derive_uuid(volume.0, id.0.as_bytes())),
            _ => volume,
        };
        let renames_parent =
            self.volumes.values().filter_map(|volume| volume.stored.parent).any(|id| unique_id(id) != id);
        self.volumes =
            std::mem::take(&mut self.volumes).into_iter().map(|(id, volume)| (unique_id(id), volume)).collect();
        self.volumes.values_mut().for_each(|volume| volume.stored.parent = volume.stored.parent.map(unique_id));
        renames_parent
    }

    /// Fails if an oVirt host still renews its sanlock lease. Takes a minute if a lease exists but is not renewed.
    pub fn check_no_live_lease(&self) -> Result {
        let read_lease_timestamps = || -> Result<Vec<Vec<u8>>> {
            let ids = self.read_bytes(&self.ids_lockspace, 0, LOCKSPACE_BYTES_MAX)?;
            let leases = ids.as_chunks::<512>().0.iter().filter(|sector| sector.starts_with(&LEASE_MAGIC));
            Ok(leases
                .map(|sector| sector[LEASE_TIMESTAMP_FIELD].to_vec())
                .filter(|timestamp| *timestamp != [0; 8])
                .collect())
        };
        let initial_timestamps = read_lease_timestamps()?;
        for _ in (0..LEASE_WATCH_SECONDS).filter(|_| !initial_timestamps.is_empty()) {
            std::thread::sleep(Duration::from_secs(1));
            if read_lease_timestamps()? != initial_timestamps {
                return reject(
                    "an oVirt host still renews its lease on this domain and may be running its VMs; put the domain \
                     into maintenance in oVirt and detach it",
                );
            }
        }
        Ok(())
    }
}
