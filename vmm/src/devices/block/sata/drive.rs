//! The drive's identity and settings, and the pages that report them: IDENTIFY DEVICE data and the logs.

use serde::{Deserialize, Serialize};

use super::SLOTS;
use super::ata::{Extent, MAX_MULTIPLE_SECTORS, MAX_TRIM_PAGES, PAGE_BYTES, error};
use crate::devices::ahci::fis::FIS_BYTES;
use crate::devices::block::config::{Geometry, SECTOR_BYTES};
use crate::devices::scsi::identity::padded_ascii;

const WORD_GENERAL_CONFIGURATION: usize = 0;
const WORD_CYLINDERS: usize = 1;
const WORD_HEADS: usize = 3;
const WORD_SECTORS_PER_TRACK: usize = 6;
const WORD_MAX_MULTIPLE: usize = 47;
const WORD_CAPABILITIES_1: usize = 49;
const WORD_CAPABILITIES_2: usize = 50;
const WORD_FIELD_VALIDITY: usize = 53;
const WORD_MULTIWORD_DMA_MODES: usize = 63;
const WORD_PIO_MODES: usize = 64;
const WORD_MIN_DMA_CYCLE_NS: usize = 65;
const WORD_RECOMMENDED_DMA_CYCLE_NS: usize = 66;
const WORD_MIN_PIO_CYCLE_NS: usize = 67;
const WORD_MIN_IORDY_CYCLE_NS: usize = 68;
const WORD_QUEUE_DEPTH: usize = 75;
const WORD_SATA_CAPABILITIES: usize = 76;
const WORD_MAJOR_VERSION: usize = 80;
const WORD_SUPPORTED_1: usize = 82;
const WORD_SUPPORTED_2: usize = 83;
const WORD_SUPPORTED_3: usize = 84;
const WORD_ENABLED_2: usize = 86;
const WORD_ENABLED_3: usize = 87;
const WORD_ULTRA_DMA_MODES: usize = 88;
const WORD_MAX_TRIM_PAGES: usize = 105;
const MULTIPLE_IS_VALID: u16 = 0x0100;

const WORD_LBA28_SECTORS: usize = 60;
const WORD_LBA48_SECTORS: usize = 100;
const WORD_SECTOR_SIZE: usize = 117;
const WORD_INTEGRITY: usize = 255;
const WORD_MULTIPLE: usize = 59;
const WORD_ENABLED_FEATURES: usize = 85;
const WORD_SECTOR_LAYOUT: usize = 106;
const WORD_TRIM: usize = 169;
const WORD_SERIAL: usize = 10;
const WORD_FIRMWARE: usize = 23;
const WORD_MODEL: usize = 27;
const MAX_CYLINDERS: u64 = 16383;
const MAX_LBA28_SECTORS: u64 = 0x0fff_ffff;

const LOG_DIRECTORY: u8 = 0x00;
const LOG_NCQ_ERROR: u8 = 0x10;
/// Marks a word of the IDENTIFY data as valid.
const WORD_VALID: u16 = 1 << 14;
const HEADS: u16 = 16;
const SECTORS_PER_TRACK: u16 = 63;

/// The constant words of the IDENTIFY DEVICE data (ATA8-ACS, 7.16), by index.
const FIXED_IDENTIFY_WORDS: [(usize, u16); 23] = [
    // A fixed disk.
    (WORD_GENERAL_CONFIGURATION, 0x0040),
    (WORD_HEADS, HEADS),
    (WORD_SECTORS_PER_TRACK, SECTORS_PER_TRACK),
    (WORD_MAX_MULTIPLE, 0x8000 | MAX_MULTIPLE_SECTORS as u16),
    // DMA, LBA, flow control.
    (WORD_CAPABILITIES_1, 0x0b00),
    (WORD_CAPABILITIES_2, WORD_VALID),
    // Words 64 to 70 and 88 are valid.
    (WORD_FIELD_VALIDITY, 0x0006),
    // Multiword DMA 0 to 2, PIO 3 and 4, and their cycle times in nanoseconds. The mode does not affect the speed.
    (WORD_MULTIWORD_DMA_MODES, 0x0007),
    (WORD_PIO_MODES, 0x0003),
    (WORD_MIN_DMA_CYCLE_NS, 120),
    (WORD_RECOMMENDED_DMA_CYCLE_NS, 120),
    (WORD_MIN_PIO_CYCLE_NS, 120),
    (WORD_MIN_IORDY_CYCLE_NS, 120),
    (WORD_QUEUE_DEPTH, SLOTS as u16 - 1),
    // NCQ, and first-generation Serial ATA.
    (WORD_SATA_CAPABILITIES, 0x0102),
    // ATA/ATAPI-4 to ATA8-ACS.
    (WORD_MAJOR_VERSION, 0x01f0),
    // Supported: the write cache and power management.
    (WORD_SUPPORTED_1, 0x0028),
    // Supported, and in word 86 enabled: FLUSH CACHE, FLUSH CACHE EXT and LBA48.
    (WORD_SUPPORTED_2, WORD_VALID | 0x3400),
    (WORD_ENABLED_2, 0x3400),
    // Supported, and in word 87 enabled: FUA and READ LOG EXT.
    (WORD_SUPPORTED_3, WORD_VALID | 0x0060),
    (WORD_ENABLED_3, WORD_VALID | 0x0060),
    // Ultra DMA 0 to 5, of which 5 is in use.
    (WORD_ULTRA_DMA_MODES, 0x203f),
    (WORD_MAX_TRIM_PAGES, MAX_TRIM_PAGES),
];

/// The properties that must be the same wherever the guest resumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {
    serial: String,
    is_qemu: bool,
    sector_bytes: u32,
    read_only: bool,
}

/// The drive's state, which is saved with the guest. Only a PCI reset reverts it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drive {
    identity: Identity,
    /// The capacity at power-on. It does not follow a resize, because ATA cannot announce one, and Linux detaches a
    /// drive whose capacity differs after error recovery.
    sectors: u64,
    pub has_write_cache: bool,
    /// The setting of SET MULTIPLE MODE. It is only reported, because AHCI hides the data blocks from the driver.
    #[serde(rename = "multiple")]
    pub sectors_per_drq_block: u8,
    /// The start of the NCQ error log, until the driver reads it.
    pub ncq_error: Option<[u8; FIS_BYTES]>,
}

impl Drive {
    pub fn new(disk: &Geometry, is_qemu: bool) -> Self {
        let serial = String::from_utf8_lossy(&disk.serial).trim_end_matches('\0').to_owned();
        Self {
            identity: Identity { serial, is_qemu, sector_bytes: disk.block_bytes, read_only: disk.read_only },
            sectors: disk.capacity_sectors * SECTOR_BYTES / u64::from(disk.block_bytes),
            has_write_cache: true,
            sectors_per_drq_block: MAX_MULTIPLE_SECTORS,
            ncq_error: None,
        }
    }

    /// Whether a guest that was saved with `saved` can continue on this drive.
    pub fn can_replace(&self, saved: &Self) -> bool {
        self.identity == saved.identity && self.sectors >= saved.sectors
    }

    pub fn is_read_only(&self) -> bool {
        self.identity.read_only
    }

    /// Converts a range of sectors to bytes. `lba` and `count` have at most 48 bits.
    pub fn extent(&self, lba: u64, count: u64) -> Result<Extent, u8> {
        if lba + count > self.sectors {
            return Err(error::ID_NOT_FOUND);
        }
        let sector_bytes = u64::from(self.identity.sector_bytes);
        Ok(Extent { offset: lba * sector_bytes, len: count * sector_bytes })
    }

    pub fn identify(&self, has_trim: bool) -> [u8; PAGE_BYTES] {
        const POWER_MANAGEMENT: u16 = 1 << 3;
        const WRITE_CACHE: u16 = 1 << 5;
        const LONG_SECTORS: u16 = 1 << 12;
        const HAS_CHECKSUM: u8 = 0xa5;

        let Identity { serial, is_qemu, sector_bytes, .. } = &self.identity;
        let mut page = [0; PAGE_BYTES];
        let mut put = |word: usize, bytes: &[u8]| page[word * 2..][..bytes.len()].copy_from_slice(bytes);
        let has_long_sectors = u64::from(*sector_bytes) > SECTOR_BYTES;
        let variable_words = [
            (WORD_CYLINDERS, (self.sectors / u64::from(HEADS * SECTORS_PER_TRACK)).clamp(2, MAX_CYLINDERS) as u16),
            (WORD_MULTIPLE, MULTIPLE_IS_VALID | u16::from(self.sectors_per_drq_block)),
            (WORD_ENABLED_FEATURES, POWER_MANAGEMENT | if self.has_write_cache { WRITE_CACHE } else { 0 }),
            (WORD_SECTOR_LAYOUT, WORD_VALID | if has_long_sectors { LONG_SECTORS } else { 0 }),
            (WORD_TRIM, u16::from(has_trim)),
        ];
        for (word, value) in FIXED_IDENTIFY_WORDS.into_iter().chain(variable_words) {
            put(word, &value.to_le_bytes());
        }
        put(WORD_LBA28_SECTORS, &(self.sectors.min(MAX_LBA28_SECTORS) as u32).to_le_bytes());
        put(WORD_LBA48_SECTORS, &self.sectors.to_le_bytes());
        if has_long_sectors {
            put(WORD_SECTOR_SIZE, &(sector_bytes / 2).to_le_bytes());
        }
        let (revision, model) = if *is_qemu { ("2.5+", "QEMU HARDDISK") } else { ("1.0", "Quorate Disk") };
        for (word, value, len) in
            [(WORD_SERIAL, serial.as_str(), 20), (WORD_FIRMWARE, revision, 8), (WORD_MODEL, model, 40)]
        {
            // The first character is in the upper half of its word.
            let mut field = padded_ascii(value, len);
            field.as_chunks_mut::<2>().0.iter_mut().for_each(|pair| pair.reverse());
            put(word, &field);
        }
        put(WORD_INTEGRITY, &[HAS_CHECKSUM]);
        with_checksum(page)
    }

    /// Returns the page of a log, or `None` if the log does not exist.
    pub fn read_log(&mut self, address: u8) -> Option<[u8; PAGE_BYTES]> {
        const NOT_QUEUED: u8 = 1 << 7;
        let mut page = [0; PAGE_BYTES];
        match address {
            LOG_DIRECTORY => {
                // The version, and the number of pages of each log.
                page[0] = 1;
                page[usize::from(LOG_NCQ_ERROR) * 2] = 1;
                Some(page)
            }
            LOG_NCQ_ERROR => {
                match self.ncq_error.take() {
                    Some(entry) => page[..FIS_BYTES].copy_from_slice(&entry),
                    None => page[0] = NOT_QUEUED,
                }
                Some(with_checksum(page))
            }
            _ => None,
        }
    }
}

/// Sets the last byte so that all bytes sum to zero.
fn with_checksum(mut page: [u8; PAGE_BYTES]) -> [u8; PAGE_BYTES] {
    page[PAGE_BYTES - 1] = page.iter().fold(0, |sum: u8, byte| sum.wrapping_sub(*byte));
    page
}
