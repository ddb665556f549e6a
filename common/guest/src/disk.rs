//! The definition of a VM's disks.
//!
//! The binary form of a disk is part of specs and commands, which hosts of all releases read. So the original fields
//! keep their positions, and later fields are encoded with the format ([`FormatBytes`]). A disk that uses no later
//! field keeps its original bytes.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

use crate::tagged::tagged_fields;
use crate::{MachineType, is_default};

const DISCARD_AND_BLOCK_SIZE_LEVEL: u32 = 4;
const LEAVE_PAUSED_AND_KILL_LEVEL: u32 = 6;
const SATA_LEVEL: u32 = 12;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Disk {
    /// The name within the VM, and the default serial number.
    pub id: String,
    pub path: String,
    #[serde(default)]
    pub read_only: bool,
    /// More than one VM may write to the disk (the exception to S2).
    #[serde(default)]
    pub shareable: bool,
    #[serde(default)]
    pub format: DiskFormat,
    /// The read-only backing chain of a qcow2 image, nearest first. A backing file in an image's header is opened only
    /// if it is listed here.
    #[serde(default)]
    pub backing: Vec<BackingImage>,
    #[serde(default)]
    pub on_error: OnError,
    #[serde(default)]
    pub rate_limit: Option<RateLimit>,
    /// The slot, 1 to 23, or to 71 on a version 2 machine type. `None`: the first free slot.
    #[serde(default)]
    pub slot: Option<u8>,
    /// Needs feature level 4. Omitted from JSON at its default, because clients of the first release reject unknown
    /// fields.
    #[serde(default, skip_serializing_if = "is_default")]
    pub discard: Discard,
    /// Needs feature level 4. Omitted from JSON at its default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub block_size: BlockSize,
    /// Needs feature level 8. Omitted from JSON at its default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bus: DiskBus,
    /// The serial number that the guest sees, of which only SCSI shows more than 20 bytes. Default: the ID. Needs
    /// feature level 12. Omitted from JSON if unset.
    #[serde(default, skip_serializing_if = "is_default")]
    pub serial: Option<String>,
    /// No backup reads or stores the disk. Needs feature level 13. Omitted from JSON if false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_backup: bool,
    /// The guest's INQUIRY and persistent reservation commands reach the direct LUN. Needs feature level 13. Omitted
    /// from JSON if false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub passthrough: bool,
    #[cfg(test)]
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) test_flag: bool,
}

tagged_fields! {
    /// The tagged fields of a disk that differ from their defaults.
    pub(crate) struct DiskFields of Disk;
    positional: id, path, read_only, shareable, format, backing, on_error, rate_limit, slot, discard, block_size, bus;
    0 => serial: Option<String>, level 12;
    1 => no_backup: bool, level 13;
    2 => passthrough: bool, level 13;
    #[cfg(test)] 200 => test_flag: bool, level 105;
}

/// The disk interface, which determines the guest's driver. An initramfs may contain only one of the drivers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskBus {
    /// virtio-blk: `/dev/vda`.
    #[default]
    Virtio,
    /// virtio-scsi: `/dev/sda`.
    Scsi,
    /// SATA on an emulated AHCI controller: `/dev/sda`. Slower, but needs no virtio driver.
    Sata,
}

impl DiskBus {
    /// Whether the bus can present such a disk. ATA cannot mark a disk read-only, and the controller emulates only
    /// 512-byte sectors.
    pub fn supports(self, read_only: bool, block_size: BlockSize) -> bool {
        self != DiskBus::Sata || !read_only && block_size == BlockSize::B512
    }

    /// Whether this is the bus that older data implies, and the only one that older readers support.
    pub fn is_default(&self) -> bool {
        *self == DiskBus::default()
    }

    pub fn as_str(self) -> &'static str {
        match self {
            DiskBus::Virtio => "virtio",
            DiskBus::Scsi => "scsi",
            DiskBus::Sata => "sata",
        }
    }

    /// The feature level that hosts need to decode this value, wherever it is stored.
    pub(crate) fn feature_level(self) -> u32 {
        match self {
            DiskBus::Virtio | DiskBus::Scsi => 1,
            DiskBus::Sata => SATA_LEVEL,
        }
    }
}

/// How to handle the guest's discard (TRIM) requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Discard {
    /// Return the space to the storage, if the storage supports that.
    #[default]
    Unmap,
    /// Keep the space allocated, and do not offer discard to the guest.
    Ignore,
}

/// The logical block size. Partition tables count in this unit, so the disk's content depends on it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub enum BlockSize {
    #[default]
    #[serde(rename = "512")]
    B512,
    #[serde(rename = "4096")]
    B4096,
    /// The block size of the underlying device.
    #[serde(rename = "device")]
    Device,
}

impl BlockSize {
    /// `device` is the block size of the underlying storage.
    pub const fn bytes(self, device_block_bytes: u32) -> u32 {
        match self {
            BlockSize::B512 => 512,
            BlockSize::B4096 => 4096,
            BlockSize::Device => device_block_bytes,
        }
    }
}

impl Disk {
    /// The most backing images that the VMM opens. Each costs memory and time.
    pub const MAX_BACKING: usize = 32;
    /// QEMU's limit for a SCSI disk, and the length of the UUIDs that oVirt uses as serial numbers.
    pub const MAX_SERIAL_BYTES: usize = 36;
    /// The part of a serial number that virtio-blk (`VIRTIO_BLK_ID_BYTES`) and SATA (IDENTIFY DEVICE) show.
    pub const SHORT_SERIAL_BYTES: usize = 20;

    /// Whether the backups of this VM omit the disk: on request, or because other VMs may use it too.
    pub fn is_excluded_from_backups(&self) -> bool {
        self.read_only || self.shareable || self.no_backup
    }

    /// A non-shareable raw disk, with every other field at its default.
    pub fn raw(id: &str, path: &str) -> Disk {
        Disk {
            id: id.to_owned(),
            path: path.to_owned(),
            read_only: false,
            shareable: false,
            format: DiskFormat::Raw,
            backing: Vec::new(),
            on_error: OnError::Stop,
            rate_limit: None,
            slot: None,
            discard: Discard::Unmap,
            block_size: BlockSize::B512,
            bus: DiskBus::Virtio,
            serial: None,
            no_backup: false,
            passthrough: false,
            #[cfg(test)]
            test_flag: false,
        }
    }

    /// The feature level that hosts need to decode this disk in a command or a spec.
    pub fn feature_level(&self) -> u32 {
        let format = match FormatBytes::from_disk(self) {
            FormatBytes::Raw | FormatBytes::Qcow2 => 1,
            FormatBytes::Level4(_) => DISCARD_AND_BLOCK_SIZE_LEVEL,
            FormatBytes::WithBus(..) => MachineType::FIRMWARE_LEVEL,
            FormatBytes::Tagged(_, _, fields) => fields.feature_level(),
        };
        let on_error = match self.on_error {
            OnError::Stop | OnError::Report | OnError::Ignore | OnError::Enospc => 1,
            OnError::LeavePaused | OnError::Kill => LEAVE_PAUSED_AND_KILL_LEVEL,
        };
        format.max(on_error).max(self.bus.feature_level())
    }

    /// The files that the disk opens.
    pub fn volumes(&self) -> impl Iterator<Item = Volume<'_>> {
        let top_volume = Volume { path: &self.path, read_only: self.read_only, shareable: self.shareable };
        let backing_volumes =
            self.backing.iter().map(|image| Volume { path: &image.path, read_only: true, shareable: false });
        std::iter::once(top_volume).chain(backing_volumes)
    }
}

/// A disk in binary form. Its fields never change.
#[derive(Serialize, Deserialize)]
struct DiskBytes {
    id: String,
    path: String,
    read_only: bool,
    shareable: bool,
    format: FormatBytes,
    backing: Vec<BackingImage>,
    on_error: OnError,
    rate_limit: Option<RateLimit>,
    slot: Option<u8>,
}

/// The format, followed by the fields that older hosts do not know. A variant's number and fields never change.
#[derive(Serialize, Deserialize)]
enum FormatBytes {
    Raw,
    Qcow2,
    #[serde(rename = "Later")]
    Level4(Level4DiskFields),
    /// Level 8.
    #[serde(rename = "OnBus")]
    WithBus(Level4DiskFields, DiskBus),
    /// The last variant: every later field is a tagged one (ADR 0031).
    Tagged(Level4DiskFields, DiskBus, DiskFields),
}

/// Level 4.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Later")]
struct Level4DiskFields {
    format: DiskFormat,
    discard: Discard,
    block_size: BlockSize,
}

impl FormatBytes {
    /// The oldest variant that can represent the disk.
    fn from_disk(disk: &Disk) -> FormatBytes {
        let Disk { format, discard, block_size, bus, .. } = *disk;
        let level4_fields = Level4DiskFields { format, discard, block_size };
        let fields = DiskFields::of(disk);
        if !fields.is_empty() {
            return FormatBytes::Tagged(level4_fields, bus, fields);
        }
        match (bus, discard, block_size, format) {
            (DiskBus::Virtio, Discard::Unmap, BlockSize::B512, DiskFormat::Raw) => FormatBytes::Raw,
            (DiskBus::Virtio, Discard::Unmap, BlockSize::B512, DiskFormat::Qcow2) => FormatBytes::Qcow2,
            (DiskBus::Virtio, ..) => FormatBytes::Level4(level4_fields),
            (bus, ..) => FormatBytes::WithBus(level4_fields, bus),
        }
    }
}

impl From<&Disk> for DiskBytes {
    fn from(disk: &Disk) -> DiskBytes {
        let format = FormatBytes::from_disk(disk);
        let Disk { id, path, read_only, shareable, backing, on_error, rate_limit, slot, .. } = disk.clone();
        DiskBytes { id, path, read_only, shareable, format, backing, on_error, rate_limit, slot }
    }
}

impl From<DiskBytes> for Disk {
    fn from(bytes: DiskBytes) -> Disk {
        let DiskBytes { id, path, read_only, shareable, format, backing, on_error, rate_limit, slot } = bytes;
        let with_defaults =
            |format| Level4DiskFields { format, discard: Discard::default(), block_size: BlockSize::default() };
        let (Level4DiskFields { format, discard, block_size }, bus, fields) = match format {
            FormatBytes::Raw => (with_defaults(DiskFormat::Raw), DiskBus::Virtio, DiskFields::default()),
            FormatBytes::Qcow2 => (with_defaults(DiskFormat::Qcow2), DiskBus::Virtio, DiskFields::default()),
            FormatBytes::Level4(level4_fields) => (level4_fields, DiskBus::Virtio, DiskFields::default()),
            FormatBytes::WithBus(level4_fields, bus) => (level4_fields, bus, DiskFields::default()),
            FormatBytes::Tagged(level4_fields, bus, fields) => (level4_fields, bus, fields),
        };
        let raw = Disk::raw(&id, &path);
        let mut disk =
            Disk { read_only, shareable, format, backing, on_error, rate_limit, slot, discard, block_size, bus, ..raw };
        fields.apply_to(&mut disk);
        disk
    }
}

// JSON is self-describing and uses the struct's own fields.
impl Serialize for Disk {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => Disk::serialize(self, serializer),
            false => DiskBytes::from(self).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Disk {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Disk, D::Error> {
        match deserializer.is_human_readable() {
            true => Disk::deserialize(deserializer),
            false => DiskBytes::deserialize(deserializer).map(Disk::from),
        }
    }
}

/// A file or device as one disk uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Volume<'a> {
    pub path: &'a str,
    pub read_only: bool,
    pub shareable: bool,
}

impl Volume<'_> {
    /// S2: a volume has one writer, unless all its users mark it shareable. Equal paths count as one volume on any
    /// host, because two hosts may see the same device there.
    pub fn conflicts_with(&self, other: &Volume<'_>) -> bool {
        let both = |has_flag: fn(&Volume<'_>) -> bool| has_flag(self) && has_flag(other);
        let is_same_path = path_components(self.path).eq(path_components(other.path));
        is_same_path && !both(|volume| volume.read_only) && !both(|volume| volume.shareable)
    }

    /// The normalized path.
    pub fn normalized_path(&self) -> String {
        path_components(self.path).flat_map(|part| ["/", part]).collect()
    }
}

/// The path's components, ignoring repeated and trailing slashes.
fn path_components(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !part.is_empty())
}

/// The image format. Never probed, because a guest can write the header of any format into its raw disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskFormat {
    #[default]
    Raw,
    Qcow2,
}

/// A backing image of a qcow2 disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = BackingImageBody)]
pub struct BackingImage {
    pub path: String,
    #[schema(value_type = String, example = "qcow2")]
    pub format: DiskFormat,
}

/// The action when a guest's I/O request fails: oVirt's error policy. A file system that sees one error stays
/// read-only, whereas a paused guest resumes when the storage recovers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnError {
    /// Pause the guest and retry the request until it succeeds.
    #[default]
    Stop,
    /// Report the error to the guest.
    Report,
    /// Report success to the guest.
    Ignore,
    /// `stop` when there is no space, `report` otherwise.
    Enospc,
    /// Pause the guest until a user resumes it. This and the following values need feature level 6.
    LeavePaused,
    /// Like `stop`, but if the error persists, kill the guest and restart it, on another host if there is one.
    Kill,
}

/// I/O limits of a disk. An omitted limit is unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = RateLimitBody)]
pub struct RateLimit {
    /// Requests per second.
    pub iops: Option<u64>,
    /// Bytes read and written per second.
    pub bytes_per_second: Option<u64>,
    /// The burst of requests allowed after an idle period. Default: a tenth of a second at the rate.
    pub burst_iops: Option<u64>,
    /// The burst of bytes allowed after an idle period. Default: a tenth of a second at the rate.
    pub burst_bytes: Option<u64>,
}

impl RateLimit {
    pub const MAX_IOPS: u64 = 100_000_000;
    /// The largest request takes four minutes at this rate; a slower disk would look dead to its guest.
    pub const MIN_BYTES_PER_SECOND: u64 = 64 << 10;
    pub const MAX_BYTES_PER_SECOND: u64 = 1 << 40;
    /// A burst is at least a hundredth of a second at the rate, which is the VMM's timer resolution.
    pub const MIN_BURST_DIVISOR: u64 = 100;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bytes::{decode, encode};

    /// The struct as it was before it had separate JSON and binary forms.
    #[derive(Serialize)]
    struct Former {
        id: String,
        path: String,
        read_only: bool,
        shareable: bool,
        format: DiskFormat,
        backing: Vec<BackingImage>,
        on_error: OnError,
        rate_limit: Option<RateLimit>,
        slot: Option<u8>,
    }

    #[test]
    fn a_disk_without_new_features_keeps_its_original_bytes() {
        let base = BackingImage { path: "/srv/base".to_owned(), format: DiskFormat::Raw };
        let chain = Disk { format: DiskFormat::Qcow2, backing: vec![base], slot: Some(3), ..Disk::raw("a", "/a") };
        for disk in [Disk::raw("root", "/srv/root"), chain] {
            let Disk { id, path, read_only, shareable, format, backing, on_error, rate_limit, slot, .. } = disk.clone();
            let former = Former { id, path, read_only, shareable, format, backing, on_error, rate_limit, slot };
            assert_eq!(encode(&disk), encode(&former));
            assert_eq!(disk.feature_level(), 1);
        }
    }

    #[test]
    fn a_disk_without_new_features_keeps_its_original_json_fields() {
        let json = serde_json::to_value(Disk::raw("root", "/srv/root")).unwrap();
        let mut fields: Vec<&str> = json.as_object().unwrap().keys().map(String::as_str).collect();
        fields.sort_unstable();
        let first = ["backing", "format", "id", "on_error", "path", "rate_limit", "read_only", "shareable", "slot"];
        assert_eq!(fields, first, "a client of the first release rejects any other field");
    }

    #[test]
    fn new_fields_round_trip() {
        for format in [DiskFormat::Raw, DiskFormat::Qcow2] {
            let disk = || Disk { format, slot: Some(3), ..Disk::raw("root", "/srv/root") };
            let new = [
                (4, Disk { discard: Discard::Ignore, ..disk() }),
                (4, Disk { block_size: BlockSize::B4096, ..disk() }),
                (4, Disk { block_size: BlockSize::Device, ..disk() }),
                (8, Disk { bus: DiskBus::Scsi, ..disk() }),
                (12, Disk { bus: DiskBus::Sata, ..disk() }),
                (13, Disk { no_backup: true, ..disk() }),
                (13, Disk { passthrough: true, ..disk() }),
                (8, Disk { bus: DiskBus::Scsi, discard: Discard::Ignore, on_error: OnError::Kill, ..disk() }),
            ];
            for (level, disk) in new {
                assert_eq!(decode::<Disk>(&encode(&disk)), disk);
                let json = serde_json::to_string(&disk).unwrap();
                assert_eq!(serde_json::from_str::<Disk>(&json).unwrap(), disk);
                assert_eq!(disk.feature_level(), level);
            }
        }
    }
}
