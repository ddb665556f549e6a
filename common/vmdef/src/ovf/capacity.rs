//! The disk sizes that an envelope declares. Without a manifest, only they reveal a truncated raw image.

use std::collections::BTreeMap;

use super::disks::{Catalog, parse_size_unit};
use super::{choose_system, normalize};
use crate::Selection;
use crate::error::Result;
use crate::model::Location;
use crate::tree::{self, Node};

const SECTOR_BYTES: u64 = 512;

const GIB: u64 = 1 << 30;

/// The `ovf:capacity` of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskCapacity {
    pub bytes: u64,
    /// oVirt writes whole GiB. Its older versions round down, and newer ones round up.
    pub is_rounded: bool,
}

impl DiskCapacity {
    /// Whether an intact disk can have this size.
    pub fn matches_size(self, bytes: u64) -> bool {
        self.bytes.abs_diff(bytes) < if self.is_rounded { GIB } else { SECTOR_BYTES }
    }
}

/// The capacity of each disk that declares one, by the name of its file. Empty unless `text` is a valid OVF envelope.
pub fn disk_capacities(text: &str, selection: &Selection) -> BTreeMap<String, DiskCapacity> {
    tree::xml(text.trim_start()).and_then(|envelope| read(envelope, selection)).unwrap_or_default()
}

fn read(mut envelope: Node, selection: &Selection) -> Result<BTreeMap<String, DiskCapacity>> {
    normalize::normalize_names(&mut envelope);
    let envelope = envelope.enforce_limits("XML")?;
    let catalog = Catalog::new(&envelope, choose_system(&envelope, selection)?.0)?;
    let mut capacities = BTreeMap::new();
    for disk in catalog.disks.iter().copied().filter(|disk| disk.peek("@fileRef").is_some()) {
        let location = catalog.image(disk).map(|image| image.location);
        if let (Ok(Location::File { name, .. }), Ok(bytes)) = (location, catalog.capacity_bytes(disk)) {
            let is_in_gib = disk.peek("@capacityAllocationUnits").and_then(parse_size_unit) == Some(GIB);
            let is_rounded = is_in_gib && disk.peek("@volume-format").is_some();
            capacities.insert(name, DiskCapacity { bytes, is_rounded });
        }
    }
    Ok(capacities)
}
