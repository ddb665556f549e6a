//! Decodes ATA commands (ATA8-ACS, 7). Decoding is pure, and validates every number against the drive.

use super::drive::Drive;
use crate::devices::ahci::request::{CommandFis, FisKind};

const LBA_28_LOW_MASK: u64 = 0xff_ffff;
const DEVICE_LBA_MASK: u8 = 0xf;
const NCQ_TAG_SHIFT: u32 = 3;
const TRIM_LBA_BITS: u32 = 48;

const FIS_COUNT: usize = 12;
const FIS_COUNT_HIGH: usize = 13;
const FIS_FEATURES: usize = 3;
const FIS_FEATURES_HIGH: usize = 11;
const FIS_DEVICE: usize = 7;
const FIS_LOG_ADDRESS: usize = 4;
const FIS_LOG_PAGE: usize = 5;
const FIS_LOG_PAGE_HIGH: usize = 9;

/// The unit of IDENTIFY data, log pages and TRIM range lists, whatever the sector size.
pub(crate) const PAGE_BYTES: usize = 512;
/// The longest TRIM range list. Linux sends one logical sector, which can have 4096 bytes.
pub(crate) const MAX_TRIM_PAGES: u16 = 8;
/// The most sectors per data block of READ MULTIPLE and WRITE MULTIPLE.
pub(crate) const MAX_MULTIPLE_SECTORS: u8 = 16;

/// Bits of the error register.
pub(crate) mod error {
    pub(crate) const ABORTED: u8 = 1 << 2;
    pub(crate) const ID_NOT_FOUND: u8 = 1 << 4;
    pub(crate) const UNCORRECTABLE: u8 = 1 << 6;
}

mod opcode {
    pub(crate) const DATA_SET_MANAGEMENT: u8 = 0x06;
    pub(crate) const READ_SECTORS: u8 = 0x20;
    pub(crate) const READ_SECTORS_EXT: u8 = 0x24;
    pub(crate) const READ_DMA_EXT: u8 = 0x25;
    pub(crate) const READ_MULTIPLE_EXT: u8 = 0x29;
    pub(crate) const READ_LOG_EXT: u8 = 0x2f;
    pub(crate) const WRITE_SECTORS: u8 = 0x30;
    pub(crate) const WRITE_SECTORS_EXT: u8 = 0x34;
    pub(crate) const WRITE_DMA_EXT: u8 = 0x35;
    pub(crate) const WRITE_MULTIPLE_EXT: u8 = 0x39;
    pub(crate) const WRITE_DMA_FUA_EXT: u8 = 0x3d;
    pub(crate) const READ_VERIFY: u8 = 0x40;
    pub(crate) const READ_VERIFY_EXT: u8 = 0x42;
    pub(crate) const READ_FPDMA_QUEUED: u8 = 0x60;
    pub(crate) const WRITE_FPDMA_QUEUED: u8 = 0x61;
    pub(crate) const EXECUTE_DIAGNOSTIC: u8 = 0x90;
    pub(crate) const READ_MULTIPLE: u8 = 0xc4;
    pub(crate) const WRITE_MULTIPLE: u8 = 0xc5;
    pub(crate) const SET_MULTIPLE_MODE: u8 = 0xc6;
    pub(crate) const READ_DMA: u8 = 0xc8;
    pub(crate) const WRITE_DMA: u8 = 0xca;
    pub(crate) const WRITE_MULTIPLE_FUA_EXT: u8 = 0xce;
    pub(crate) const STANDBY_IMMEDIATE: u8 = 0xe0;
    pub(crate) const IDLE_IMMEDIATE: u8 = 0xe1;
    pub(crate) const STANDBY: u8 = 0xe2;
    pub(crate) const IDLE: u8 = 0xe3;
    pub(crate) const CHECK_POWER_MODE: u8 = 0xe5;
    pub(crate) const SLEEP: u8 = 0xe6;
    pub(crate) const FLUSH_CACHE: u8 = 0xe7;
    pub(crate) const FLUSH_CACHE_EXT: u8 = 0xea;
    pub(crate) const IDENTIFY_DEVICE: u8 = 0xec;
    pub(crate) const SET_FEATURES: u8 = 0xef;
    pub(crate) const SECURITY_FREEZE_LOCK: u8 = 0xf5;
}

/// Subcommands of SET FEATURES.
mod feature {
    pub(crate) const ENABLE_WRITE_CACHE: u8 = 0x02;
    pub(crate) const SET_TRANSFER_MODE: u8 = 0x03;
    pub(crate) const DISABLE_LOOK_AHEAD: u8 = 0x55;
    pub(crate) const KEEP_SETTINGS: u8 = 0x66;
    pub(crate) const DISABLE_WRITE_CACHE: u8 = 0x82;
    pub(crate) const ENABLE_LOOK_AHEAD: u8 = 0xaa;
}

/// A range of the disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Extent {
    pub offset: u64,
    pub len: u64,
}

/// What a valid command does.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Action {
    Read { extent: Extent, is_pio: bool },
    Write { extent: Extent, is_fua: bool },
    Flush,
    Trim { list_bytes: usize },
    Identify,
    ReadLog { address: u8 },
    SetWriteCache { is_enabled: bool },
    SetMultiple { sectors: u8 },
    CheckPowerMode,
    Diagnose,
    SoftReset { is_asserted: bool },
    Nothing,
}

impl CommandFis {
    /// Whether this is an NCQ command.
    pub(crate) fn is_queued(&self) -> bool {
        matches!(self.kind(), FisKind::Command(opcode::READ_FPDMA_QUEUED | opcode::WRITE_FPDMA_QUEUED))
    }

    fn features(&self) -> u16 {
        u16::from_le_bytes([self.0[FIS_FEATURES], self.0[FIS_FEATURES_HIGH]])
    }

    fn count(&self) -> u16 {
        u16::from_le_bytes([self.0[FIS_COUNT], self.0[FIS_COUNT_HIGH]])
    }

    fn lba(&self) -> u64 {
        let fis = &self.0;
        u64::from_le_bytes([fis[4], fis[5], fis[6], fis[8], fis[9], fis[10], 0, 0])
    }

    /// A count of zero means 256 sectors. CHS addressing is not supported.
    fn extent_28(&self, drive: &Drive) -> Result<Extent, u8> {
        const IS_LBA: u8 = 1 << 6;
        let device = self.0[FIS_DEVICE];
        if device & IS_LBA == 0 {
            return Err(error::ABORTED);
        }
        let lba = self.lba() & LBA_28_LOW_MASK | u64::from(device & DEVICE_LBA_MASK) << 24;
        drive.extent(lba, u64::from(self.0[FIS_COUNT].wrapping_sub(1)) + 1)
    }

    /// A count of zero means 65,536 sectors. NCQ commands have the count in the features field.
    fn extent_48(&self, drive: &Drive) -> Result<Extent, u8> {
        let count = if self.is_queued() { self.features() } else { self.count() };
        drive.extent(self.lba(), u64::from(count.wrapping_sub(1)) + 1)
    }

    /// Decodes the command in `slot`. The error is the value of the error register.
    pub(crate) fn decode(&self, slot: u8, drive: &Drive) -> Result<Action, u8> {
        use opcode::*;
        const QUEUED_FUA: u8 = 1 << 7;
        const TRIM: u16 = 1;

        let code = match self.kind() {
            FisKind::Command(code) => code,
            FisKind::Reset { is_held } => return Ok(Action::SoftReset { is_asserted: is_held }),
            FisKind::Unknown => return Err(error::ABORTED),
        };
        // AHCI requires the tag to equal the slot.
        if self.is_queued() && self.0[FIS_COUNT] >> NCQ_TAG_SHIFT != slot {
            return Err(error::ABORTED);
        }
        let action = match code {
            READ_SECTORS | READ_MULTIPLE => Action::Read { extent: self.extent_28(drive)?, is_pio: true },
            READ_SECTORS_EXT | READ_MULTIPLE_EXT => Action::Read { extent: self.extent_48(drive)?, is_pio: true },
            READ_DMA => Action::Read { extent: self.extent_28(drive)?, is_pio: false },
            READ_DMA_EXT | READ_FPDMA_QUEUED => Action::Read { extent: self.extent_48(drive)?, is_pio: false },
            WRITE_SECTORS | WRITE_MULTIPLE | WRITE_DMA => {
                Action::Write { extent: self.extent_28(drive)?, is_fua: false }
            }
            WRITE_SECTORS_EXT | WRITE_MULTIPLE_EXT | WRITE_DMA_EXT => {
                Action::Write { extent: self.extent_48(drive)?, is_fua: false }
            }
            WRITE_DMA_FUA_EXT | WRITE_MULTIPLE_FUA_EXT => {
                Action::Write { extent: self.extent_48(drive)?, is_fua: true }
            }
            WRITE_FPDMA_QUEUED => {
                Action::Write { extent: self.extent_48(drive)?, is_fua: self.0[FIS_DEVICE] & QUEUED_FUA != 0 }
            }
            // Only the range is verified, because an image has no medium defects to find.
            READ_VERIFY => self.extent_28(drive).map(|_| Action::Nothing)?,
            READ_VERIFY_EXT => self.extent_48(drive).map(|_| Action::Nothing)?,
            // A drive writes its cache back before it spins down.
            FLUSH_CACHE | FLUSH_CACHE_EXT | STANDBY | STANDBY_IMMEDIATE | SLEEP => Action::Flush,
            IDLE | IDLE_IMMEDIATE => Action::Nothing,
            // Windows sends this although the drive reports no security feature set, so there is nothing to freeze.
            SECURITY_FREEZE_LOCK => Action::Nothing,
            CHECK_POWER_MODE => Action::CheckPowerMode,
            DATA_SET_MANAGEMENT if self.features() == TRIM && (1..=MAX_TRIM_PAGES).contains(&self.count()) => {
                Action::Trim { list_bytes: usize::from(self.count()) * PAGE_BYTES }
            }
            IDENTIFY_DEVICE => Action::Identify,
            // Every log has a single page.
            READ_LOG_EXT if self.count() == 1 && [self.0[FIS_LOG_PAGE], self.0[FIS_LOG_PAGE_HIGH]] == [0, 0] => {
                Action::ReadLog { address: self.0[FIS_LOG_ADDRESS] }
            }
            SET_MULTIPLE_MODE if self.0[FIS_COUNT].count_ones() <= 1 && self.0[FIS_COUNT] <= MAX_MULTIPLE_SECTORS => {
                Action::SetMultiple { sectors: self.0[FIS_COUNT] }
            }
            SET_FEATURES => set_features(self.0[FIS_FEATURES])?,
            EXECUTE_DIAGNOSTIC => Action::Diagnose,
            _ => return Err(error::ABORTED),
        };
        let is_write = matches!(action, Action::Write { .. } | Action::Trim { .. });
        if is_write && drive.is_read_only() { Err(error::ABORTED) } else { Ok(action) }
    }
}

fn set_features(subcommand: u8) -> Result<Action, u8> {
    use feature::*;
    match subcommand {
        ENABLE_WRITE_CACHE => Ok(Action::SetWriteCache { is_enabled: true }),
        DISABLE_WRITE_CACHE => Ok(Action::SetWriteCache { is_enabled: false }),
        SET_TRANSFER_MODE | DISABLE_LOOK_AHEAD | ENABLE_LOOK_AHEAD | KEEP_SETTINGS => Ok(Action::Nothing),
        _ => Err(error::ABORTED),
    }
}

/// Decodes the range list of a TRIM command. Each entry has a 48-bit LBA and a 16-bit count; empty ones are padding.
pub(crate) fn trim_extents(list: &[u8], drive: &Drive) -> Result<Vec<Extent>, u8> {
    let entries = list.as_chunks::<8>().0.iter().map(|entry| u64::from_le_bytes(*entry));
    entries
        .filter(|entry| entry >> TRIM_LBA_BITS != 0)
        .map(|entry| drive.extent(entry & ((1 << TRIM_LBA_BITS) - 1), entry >> TRIM_LBA_BITS))
        .collect()
}
