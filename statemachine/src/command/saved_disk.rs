//! What a backup records about a disk, and how a command carries that.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::settings::{DiskSetting, DiskSettings};
use crate::storage::Allocation;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SavedDisk {
    #[serde(default)]
    pub name: Option<String>,
    pub bytes: u64,
    pub wipe: bool,
    /// Of the disk's base volume.
    pub allocation: Allocation,
    #[serde(default, skip_serializing_if = "DiskSettings::is_default")]
    pub settings: DiskSettings,
}

impl SavedDisk {
    pub(crate) fn feature_level(&self) -> u32 {
        DiskSetting::feature_level(&self.settings.to_stored())
    }

    /// Resets the settings if a site at feature level `level` cannot store them, so that the data can be restored during
    /// an upgrade. Returns whether it did.
    pub fn reset_settings_above(&mut self, level: u32) -> bool {
        let is_above = self.feature_level() > level;
        if is_above {
            self.settings = DiskSettings::default();
        }
        is_above
    }
}

/// The binary form. It is positional, so the settings are in a further variant of the last field (ADR 31).
#[derive(Serialize, Deserialize)]
#[serde(rename = "SavedDisk")]
struct SavedDiskWire {
    name: Option<String>,
    bytes: u64,
    wipe: bool,
    allocation: AllocationWire,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "Allocation", rename_all = "snake_case")]
enum AllocationWire {
    Thin,
    Preallocated,
    Sparse,
    /// The first setting is apart from the others, because a disk without any has one of the forms above.
    WithSettings(Allocation, DiskSetting, Vec<DiskSetting>),
}

impl Serialize for SavedDisk {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return SavedDisk::serialize(self, serializer);
        }
        let allocation = match (self.allocation, self.settings.to_stored().split_first()) {
            (allocation, Some((first, rest))) => AllocationWire::WithSettings(allocation, first.clone(), rest.to_vec()),
            (Allocation::Thin, None) => AllocationWire::Thin,
            (Allocation::Preallocated, None) => AllocationWire::Preallocated,
            (Allocation::Sparse, None) => AllocationWire::Sparse,
        };
        SavedDiskWire { name: self.name.clone(), bytes: self.bytes, wipe: self.wipe, allocation }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SavedDisk {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SavedDisk, D::Error> {
        if deserializer.is_human_readable() {
            return SavedDisk::deserialize(deserializer);
        }
        let SavedDiskWire { name, bytes, wipe, allocation } = SavedDiskWire::deserialize(deserializer)?;
        let defaults = DiskSettings::default();
        let (allocation, settings) = match allocation {
            AllocationWire::Thin => (Allocation::Thin, defaults),
            AllocationWire::Preallocated => (Allocation::Preallocated, defaults),
            AllocationWire::Sparse => (Allocation::Sparse, defaults),
            AllocationWire::WithSettings(allocation, first, rest) => (allocation, defaults.with(&[first]).with(&rest)),
        };
        Ok(SavedDisk { name, bytes, wipe, allocation, settings })
    }
}
