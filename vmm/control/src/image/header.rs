//! Parses and validates a qcow2 header. Does no I/O and checks every number.

use super::ImageError;
use std::path::Path;

const EXTENSION_HEADER_BYTES: u64 = 8;
const EXTENSION_LENGTH_OFFSET: u64 = 4;
const HEADER_ALIGNMENT: u32 = 8;
const TABLE_ENTRY_BYTES: u64 = 8;
const INCOMPAT_DATA_FILE_BIT: usize = 2;

const VERSION_OFFSET: u64 = 4;
const BACKING_FILE_OFFSET: u64 = 8;
const BACKING_FILE_SIZE_OFFSET: u64 = 16;
const CLUSTER_BITS_OFFSET: u64 = 20;
const SIZE_OFFSET: u64 = 24;
const CRYPT_METHOD_OFFSET: u64 = 32;
const L1_SIZE_OFFSET: u64 = 36;
const L1_TABLE_OFFSET: u64 = 40;
const REFCOUNT_TABLE_OFFSET: u64 = 48;
const REFCOUNT_TABLE_CLUSTERS_OFFSET: u64 = 56;
const SNAPSHOT_COUNT_OFFSET: u64 = 60;
const INCOMPATIBLE_FEATURES_OFFSET: u64 = 72;
const REFCOUNT_ORDER_OFFSET: u64 = 96;
const HEADER_LENGTH_OFFSET: u64 = 100;
const V2_REFCOUNT_ORDER: u32 = 4;

/// The first bytes of an image.
pub const MAGIC: [u8; 4] = *b"QFI\xfb";
const SECTOR_BYTES: u64 = 512;
/// The largest cluster size that QEMU accepts.
pub const MAX_CLUSTER_BITS: u32 = 21;
const MIN_CLUSTER_BITS: u32 = 9;
/// Size of the file prefix that contains any header, which must end within the first cluster.
pub const HEADER_REGION_BYTES: usize = 1 << MAX_CLUSTER_BITS;
const V2_HEADER_BYTES: usize = 72;
const V3_HEADER_BYTES: usize = 104;
/// 32 MiB of table, as in QEMU.
pub const MAX_L1_ENTRIES: u64 = 4 << 20;
/// 8 MiB of table, as in QEMU.
pub const MAX_REFTABLE_BYTES: u64 = 8 << 20;
const MAX_BACKING_NAME_BYTES: u32 = 1023;
const MAX_SNAPSHOTS: u32 = 65536;
const MAX_REFCOUNT_ORDER: u32 = 6;

const INCOMPAT_DIRTY: u64 = 1 << 0;
const INCOMPAT_CORRUPT: u64 = 1 << 1;
const EXTENSION_END: u32 = 0;
const EXTENSION_BACKING_FORMAT: u32 = 0xe279_2aca;
const EXTENSION_FEATURE_NAMES: u32 = 0x6803_f857;
const FEATURE_NAME_BYTES: u32 = 48;

/// The header fields that Quorate uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    pub version: u32,
    pub cluster_bits: u32,
    /// Virtual disk size in bytes.
    pub size: u64,
    pub l1_offset: u64,
    pub l1_entries: u64,
    pub reftable_offset: u64,
    pub reftable_clusters: u64,
    pub refcount_order: u32,
    pub backing_name: Option<String>,
    pub backing_format: Option<String>,
}

impl Header {
    pub fn cluster_bytes(&self) -> u64 {
        1 << self.cluster_bits
    }
}

/// Big-endian fields of a slice that may be too short.
struct BigEndianFields<'a>(&'a [u8]);

impl<'a> BigEndianFields<'a> {
    fn bytes(&self, offset: u64, len: u64) -> Option<&'a [u8]> {
        let offset = usize::try_from(offset).ok()?;
        let end = offset.checked_add(usize::try_from(len).ok()?)?;
        self.0.get(offset..end)
    }

    fn u32(&self, offset: u64) -> Option<u32> {
        Some(u32::from_be_bytes(self.bytes(offset, 4)?.try_into().ok()?))
    }

    fn u64(&self, offset: u64) -> Option<u64> {
        Some(u64::from_be_bytes(self.bytes(offset, 8)?.try_into().ok()?))
    }
}

/// Reads a header. `start` is the beginning of the file, up to [`HEADER_REGION_BYTES`]; `file_bytes` is its length.
pub fn parse(path: &Path, header_region: &[u8], file_bytes: u64) -> Result<Header, ImageError> {
    let fields = BigEndianFields(header_region);
    if fields.bytes(0, 4) != Some(&MAGIC) {
        return Err(ImageError::NotQcow2 { path: path.to_owned() });
    }
    HeaderReader { path, fields, file_bytes }.header()
}

struct HeaderReader<'a> {
    path: &'a Path,
    fields: BigEndianFields<'a>,
    file_bytes: u64,
}

impl HeaderReader<'_> {
    fn malformed(&self, reason: impl Into<String>) -> ImageError {
        ImageError::Malformed { path: self.path.to_owned(), reason: reason.into() }
    }

    fn unsupported(&self, reason: impl Into<String>) -> ImageError {
        ImageError::Unsupported { path: self.path.to_owned(), reason: reason.into() }
    }

    fn u32(&self, offset: u64) -> Result<u32, ImageError> {
        self.fields.u32(offset).ok_or_else(|| self.malformed("the header is truncated"))
    }

    fn u64(&self, offset: u64) -> Result<u64, ImageError> {
        self.fields.u64(offset).ok_or_else(|| self.malformed("the header is truncated"))
    }

    fn header(&self) -> Result<Header, ImageError> {
        let version = self.u32(VERSION_OFFSET)?;
        if !matches!(version, 2 | 3) {
            return Err(self.unsupported(format!("qcow2 version {version}")));
        }
        let cluster_bits = self.u32(CLUSTER_BITS_OFFSET)?;
        if !(MIN_CLUSTER_BITS..=MAX_CLUSTER_BITS).contains(&cluster_bits) {
            return Err(self.malformed(format!("invalid cluster size of 2^{cluster_bits} bytes")));
        }
        if self.u32(CRYPT_METHOD_OFFSET)? != 0 {
            return Err(self.unsupported("encryption"));
        }
        if self.u32(SNAPSHOT_COUNT_OFFSET)? > MAX_SNAPSHOTS {
            return Err(self.malformed("too many snapshots"));
        }
        let (refcount_order, header_bytes) = self.version_3_fields(version, cluster_bits)?;
        let backing_format = self.read_backing_format(version, cluster_bits, header_bytes)?;
        let header = Header {
            version,
            cluster_bits,
            size: self.u64(SIZE_OFFSET)?,
            l1_offset: self.u64(L1_TABLE_OFFSET)?,
            l1_entries: u64::from(self.u32(L1_SIZE_OFFSET)?),
            reftable_offset: self.u64(REFCOUNT_TABLE_OFFSET)?,
            reftable_clusters: u64::from(self.u32(REFCOUNT_TABLE_CLUSTERS_OFFSET)?),
            refcount_order,
            backing_name: self.backing_name(cluster_bits)?,
            backing_format,
        };
        self.check_tables(&header)?;
        Ok(header)
    }

    /// The width of refcounts and the length of the header.
    fn version_3_fields(&self, version: u32, cluster_bits: u32) -> Result<(u32, u32), ImageError> {
        if version == 2 {
            return Ok((V2_REFCOUNT_ORDER, V2_HEADER_BYTES as u32));
        }
        let incompatible = self.u64(INCOMPATIBLE_FEATURES_OFFSET)?;
        if incompatible & INCOMPAT_DIRTY != 0 {
            let reason = "it was not closed cleanly, so its reference counts may be wrong".to_owned();
            return Err(ImageError::Damaged { path: self.path.to_owned(), reason });
        }
        if incompatible & INCOMPAT_CORRUPT != 0 {
            let reason = "it is marked as corrupt".to_owned();
            return Err(ImageError::Damaged { path: self.path.to_owned(), reason });
        }
        if incompatible != 0 {
            let names = ["external data file", "compression other than deflate", "extended L2 entries"];
            let feature_names = names
                .iter()
                .enumerate()
                .filter(|(i, _)| incompatible & 1 << (i + INCOMPAT_DATA_FILE_BIT) != 0)
                .map(|(_, n)| *n);
            let reason = feature_names.collect::<Vec<_>>().join(", ");
            return Err(self.unsupported(format!("incompatible features {incompatible:#x} ({reason})")));
        }
        let refcount_order = self.u32(REFCOUNT_ORDER_OFFSET)?;
        if refcount_order > MAX_REFCOUNT_ORDER {
            return Err(self.malformed(format!("invalid refcount width of 2^{refcount_order} bits")));
        }
        let header_bytes = self.u32(HEADER_LENGTH_OFFSET)?;
        let fits = header_bytes >= V3_HEADER_BYTES as u32 && u64::from(header_bytes) <= 1 << cluster_bits;
        if !fits || !header_bytes.is_multiple_of(HEADER_ALIGNMENT) {
            return Err(self.malformed(format!("invalid header length of {header_bytes} bytes")));
        }
        Ok((refcount_order, header_bytes))
    }

    /// Parses the header extensions and returns the backing format.
    fn read_backing_format(&self, version: u32, cluster_bits: u32, start: u32) -> Result<Option<String>, ImageError> {
        let cluster_bytes = 1u64 << cluster_bits;
        let mut backing_format = None;
        let mut offset = u64::from(start);
        // Each iteration advances by at least 8 bytes, so the cluster size bounds the loop.
        while offset + EXTENSION_HEADER_BYTES <= cluster_bytes {
            let (kind, len) = (self.u32(offset)?, self.u32(offset + EXTENSION_LENGTH_OFFSET)?);
            if kind == EXTENSION_END {
                return Ok(backing_format);
            }
            if offset + EXTENSION_HEADER_BYTES + u64::from(len) > cluster_bytes {
                return Err(self.malformed("a header extension extends beyond the first cluster"));
            }
            match kind {
                EXTENSION_FEATURE_NAMES if !len.is_multiple_of(FEATURE_NAME_BYTES) => {
                    return Err(self.malformed(format!("invalid feature name table length of {len} bytes")));
                }
                EXTENSION_BACKING_FORMAT => {
                    let name = self.fields.bytes(offset + EXTENSION_HEADER_BYTES, u64::from(len)).unwrap_or_default();
                    let name = std::str::from_utf8(name)
                        .map_err(|_| self.malformed("the backing format is not valid UTF-8"))?;
                    if backing_format.replace(name.to_owned()).is_some() {
                        return Err(self.malformed("two backing formats"));
                    }
                }
                _ => {}
            }
            offset += EXTENSION_HEADER_BYTES + u64::from(len.next_multiple_of(HEADER_ALIGNMENT));
        }
        // The end marker is optional in version 2; readers of version 3 require it.
        if version == 2 { Ok(backing_format) } else { Err(self.malformed("the header extensions have no end marker")) }
    }

    fn backing_name(&self, cluster_bits: u32) -> Result<Option<String>, ImageError> {
        let (offset, len) = (self.u64(BACKING_FILE_OFFSET)?, self.u32(BACKING_FILE_SIZE_OFFSET)?);
        if offset == 0 {
            return Ok(None);
        }
        let end = offset.checked_add(u64::from(len)).filter(|end| *end < 1 << cluster_bits);
        if len == 0 || len > MAX_BACKING_NAME_BYTES || end.is_none() {
            return Err(self.malformed("the backing file name is empty, too long, or extends beyond the first cluster"));
        }
        let name =
            self.fields.bytes(offset, u64::from(len)).ok_or_else(|| self.malformed("the header is truncated"))?;
        let name = std::str::from_utf8(name).map_err(|_| self.malformed("the backing file name is not valid UTF-8"))?;
        Ok(Some(name.to_owned()))
    }

    fn check_tables(&self, header: &Header) -> Result<(), ImageError> {
        let cluster_bytes = header.cluster_bytes();
        if header.size == 0 || !header.size.is_multiple_of(SECTOR_BYTES) {
            return Err(self.malformed(format!("invalid virtual size of {} bytes", header.size)));
        }
        // An L2 table fills one cluster with 8-byte entries, each of which maps one cluster.
        let bytes_per_l1_entry = cluster_bytes / TABLE_ENTRY_BYTES * cluster_bytes;
        let required_l1_entries = header.size.div_ceil(bytes_per_l1_entry);
        if header.l1_entries > MAX_L1_ENTRIES || required_l1_entries > header.l1_entries {
            let reason = format!("{} L1 entries for a disk of {} bytes", header.l1_entries, header.size);
            return Err(self.malformed(reason));
        }
        self.check_table("L1 table", header.l1_offset, header.l1_entries * TABLE_ENTRY_BYTES, cluster_bytes)?;
        let reftable_bytes = header.reftable_clusters * cluster_bytes;
        if reftable_bytes == 0 || reftable_bytes > MAX_REFTABLE_BYTES.max(cluster_bytes) {
            return Err(self.malformed(format!("invalid refcount table size of {reftable_bytes} bytes")));
        }
        self.check_table("refcount table", header.reftable_offset, reftable_bytes, cluster_bytes)
    }

    fn check_table(&self, name: &str, offset: u64, bytes: u64, cluster_bytes: u64) -> Result<(), ImageError> {
        if offset == 0 || !offset.is_multiple_of(cluster_bytes) {
            return Err(self.malformed(format!("the {name} has invalid offset {offset}")));
        }
        if offset.checked_add(bytes).is_none_or(|end| end > self.file_bytes) {
            return Err(self.malformed(format!("the {name} lies beyond the end of the file")));
        }
        Ok(())
    }
}
