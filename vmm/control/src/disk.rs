//! Disk configuration: image format, backing chain, I/O error policy and rate limits.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub use guest::{BlockSize, Discard, DiskBus, DiskFormat, OnError, RateLimit};

use crate::config::{ConfigError, MAX_NAME_BYTES, check_path, check_text, invalid};

/// Maximum length of a backing chain. Each image keeps its tables in memory, so a chain costs memory as well as time.
pub const MAX_BACKING_IMAGES: usize = 32;
/// A read-only backing image of a qcow2 disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackingImage {
    pub path: PathBuf,
    pub format: DiskFormat,
}

/// A disk of the guest. Disks are listed in root port order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskConfig {
    /// Name in logs, metrics and errors.
    pub id: String,
    pub path: PathBuf,
    #[serde(default)]
    pub read_only: bool,
    /// Serial number visible to the guest.
    #[serde(default)]
    pub serial: String,
    /// Whether another host can open the same storage. Those disks are closed when the lease ends.
    #[serde(default)]
    pub shared: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub format: DiskFormat,
    /// Backing chain of a qcow2 disk, nearest first. A backing file named in an image header is opened only if it is
    /// listed here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backing: Vec<BackingImage>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_error: OnError,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// PCI slot of the disk ([`slots`](crate::slots)). Defaults to the first free slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u8>,
    /// Several guests may write to the disk. Enforced when its files are opened ([`open`](crate::open)).
    #[serde(default, skip_serializing_if = "is_default")]
    pub shareable: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub discard: Discard,
    #[serde(default, skip_serializing_if = "is_default")]
    pub block_size: BlockSize,
    #[serde(default, skip_serializing_if = "is_default")]
    pub bus: DiskBus,
    /// SCSI only: report QEMU's vendor and product, and the whole serial number as the device ID. The guest then derives
    /// the same `/dev/disk/by-id` names as under libvirt.
    #[serde(default, skip_serializing_if = "is_default")]
    pub qemu_identity: bool,
    /// SCSI only: hostd executes the identity and reservation commands ([`scsi`](crate::scsi)), and reservation
    /// conflicts are reported to the guest.
    #[serde(default, skip_serializing_if = "is_default")]
    pub passthrough: bool,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl DiskConfig {
    /// Validates one disk. `field` builds a field's path for error messages.
    pub(crate) fn check(&self, field: impl Fn(&str) -> String) -> Result<(), ConfigError> {
        check_text(&field("id"), &self.id, MAX_NAME_BYTES)?;
        check_text(&field("serial"), &self.serial, guest::Disk::MAX_SERIAL_BYTES)?;
        check_path(&field("path"), &self.path)?;
        self.check_backing(&field)?;
        if self.passthrough && self.bus != DiskBus::Scsi {
            return Err(invalid(field("passthrough"), "requires the bus scsi"));
        }
        match &self.rate_limit {
            Some(limit) => check_limit(limit, |name| field(&format!("rate_limit.{name}"))),
            None => Ok(()),
        }
    }

    fn check_backing(&self, field: &impl Fn(&str) -> String) -> Result<(), ConfigError> {
        if self.backing.len() > MAX_BACKING_IMAGES {
            return Err(invalid(field("backing"), format!("more than {MAX_BACKING_IMAGES} images")));
        }
        let mut formats = vec![self.format];
        let mut seen_paths = BTreeSet::from([self.path.as_path()]);
        for (index, image) in self.backing.iter().enumerate() {
            let name = field(&format!("backing[{index}].path"));
            check_path(&name, &image.path)?;
            if !seen_paths.insert(Path::new(&image.path)) {
                return Err(invalid(name, "the image is already in the backing chain"));
            }
            formats.push(image.format);
        }
        // Only the last image may be raw, because a raw image has no backing file.
        if formats.split_last().is_some_and(|(_, overlays)| overlays.contains(&DiskFormat::Raw)) {
            return Err(invalid(field("backing"), "a raw image cannot have a backing image"));
        }
        Ok(())
    }
}

fn check_limit(limit: &RateLimit, field: impl Fn(&str) -> String) -> Result<(), ConfigError> {
    check_rate(&field, ("iops", limit.iops, 1, RateLimit::MAX_IOPS), ("burst_iops", limit.burst_iops))?;
    check_rate(
        &field,
        ("bytes_per_second", limit.bytes_per_second, RateLimit::MIN_BYTES_PER_SECOND, RateLimit::MAX_BYTES_PER_SECOND),
        ("burst_bytes", limit.burst_bytes),
    )
}

fn check_rate(
    field: &impl Fn(&str) -> String,
    (name, rate, min, max): (&str, Option<u64>, u64, u64),
    (burst_name, burst): (&str, Option<u64>),
) -> Result<(), ConfigError> {
    let Some(rate) = rate else {
        return match burst {
            Some(_) => Err(invalid(field(burst_name), format!("requires {name}"))),
            None => Ok(()),
        };
    };
    if !(min..=max).contains(&rate) {
        return Err(invalid(field(name), format!("must be {min} to {max}")));
    }
    let smallest_burst = (rate / RateLimit::MIN_BURST_DIVISOR).max(1);
    if burst.is_some_and(|burst| !(smallest_burst..=max).contains(&burst)) {
        return Err(invalid(field(burst_name), format!("must be {smallest_burst} to {max} for this {name}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn check(disk: Value) -> Result<DiskConfig, String> {
        let disk: DiskConfig = serde_json::from_value(disk).map_err(|e| e.to_string())?;
        disk.check(str::to_owned).map_err(|e| e.to_string())?;
        Ok(disk)
    }

    #[test]
    fn disk_without_format_is_raw_and_serializes_unchanged() {
        let disk = check(json!({"id": "root", "path": "/x"})).unwrap();
        assert_eq!((disk.format, disk.on_error), (DiskFormat::Raw, OnError::Stop));
        let written = serde_json::to_value(&disk).unwrap();
        assert_eq!(written, json!({"id": "root", "path": "/x", "read_only": false, "serial": "", "shared": false}));
    }

    #[test]
    fn disk_config_round_trips() {
        let disk = json!({
            "id": "root", "path": "/x", "format": "qcow2", "on_error": "enospc",
            "backing": [{"path": "/y", "format": "qcow2"}, {"path": "/z", "format": "raw"}],
            "rate_limit": {"iops": 500, "bytes_per_second": 1 << 20, "burst_bytes": 1 << 22},
        });
        let disk = check(disk).unwrap();
        assert_eq!(check(serde_json::to_value(&disk).unwrap()).unwrap(), disk);
    }

    #[test]
    fn limits_are_enforced() {
        let backing = |images: &[(&str, &str)]| {
            images.iter().map(|(path, format)| json!({"path": path, "format": format})).collect::<Vec<_>>()
        };
        let many: Vec<_> = (0..33).map(|i| json!({"path": format!("/b{i}"), "format": "qcow2"})).collect();
        for (field, value) in [
            ("format", json!("vmdk")),
            ("on_error", json!("panic")),
            ("passthrough", json!(true)),
            ("backing", json!(backing(&[("relative", "raw")]))),
            ("backing", json!(backing(&[("/x", "qcow2")]))),
            ("backing", json!(backing(&[("/y", "qcow2"), ("/y", "qcow2")]))),
            ("backing", json!(backing(&[("/y", "raw"), ("/z", "raw")]))),
            ("backing", json!([{"path": "/y"}])),
            ("backing", json!(many)),
            ("rate_limit", json!({"iops": 0})),
            ("rate_limit", json!({"bytes_per_second": 100})),
            ("rate_limit", json!({"burst_bytes": 1 << 20})),
            ("rate_limit", json!({"iops": 1000, "burst_iops": 9})),
            ("rate_limit", json!({"ops": 1})),
        ] {
            let mut disk = json!({"id": "root", "path": "/x", "format": "qcow2"});
            disk[field] = value;
            check(disk.clone()).expect_err(&disk.to_string());
        }
    }

    #[test]
    fn raw_disk_cannot_have_backing_images() {
        let disk = json!({"id": "root", "path": "/x", "backing": [{"path": "/y", "format": "raw"}]});
        assert!(check(disk).unwrap_err().contains("backing"));
    }
}
