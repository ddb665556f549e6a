//! The fields of a command descriptor block (CDB). They are big-endian, and bytes that the transport did not supply
//! read as zero.

/// Operation codes (SPC-4, SBC-3, MMC-6).
pub mod opcode {
    pub const TEST_UNIT_READY: u8 = 0x00;
    pub const REQUEST_SENSE: u8 = 0x03;
    pub const READ_6: u8 = 0x08;
    pub const WRITE_6: u8 = 0x0a;
    pub const INQUIRY: u8 = 0x12;
    pub const MODE_SENSE_6: u8 = 0x1a;
    pub const START_STOP_UNIT: u8 = 0x1b;
    pub const PREVENT_ALLOW_REMOVAL: u8 = 0x1e;
    pub const READ_CAPACITY: u8 = 0x25;
    pub const READ_10: u8 = 0x28;
    pub const WRITE_10: u8 = 0x2a;
    pub const SEEK: u8 = 0x2b;
    pub const VERIFY_10: u8 = 0x2f;
    pub const SYNCHRONIZE_CACHE_10: u8 = 0x35;
    pub const WRITE_SAME_10: u8 = 0x41;
    pub const UNMAP: u8 = 0x42;
    pub const READ_TOC: u8 = 0x43;
    pub const GET_CONFIGURATION: u8 = 0x46;
    pub const GET_EVENT_STATUS: u8 = 0x4a;
    pub const READ_DISC_INFORMATION: u8 = 0x51;
    pub const READ_TRACK_INFORMATION: u8 = 0x52;
    pub const MODE_SENSE_10: u8 = 0x5a;
    pub const READ_16: u8 = 0x88;
    pub const WRITE_16: u8 = 0x8a;
    pub const VERIFY_16: u8 = 0x8f;
    pub const SYNCHRONIZE_CACHE_16: u8 = 0x91;
    pub const WRITE_SAME_16: u8 = 0x93;
    /// The second byte selects the service action.
    pub const SERVICE_ACTION_IN_16: u8 = 0x9e;
    pub const REPORT_LUNS: u8 = 0xa0;
    pub const READ_12: u8 = 0xa8;
    pub const WRITE_12: u8 = 0xaa;
    pub const READ_DVD_STRUCTURE: u8 = 0xad;
    pub const VERIFY_12: u8 = 0xaf;
    pub const SET_CD_SPEED: u8 = 0xbb;
    pub const MECHANISM_STATUS: u8 = 0xbd;
    pub const READ_CD: u8 = 0xbe;
}

const GROUP_CODE_SHIFT: u32 = 5;
const LBA_21_MASK: u32 = 0x1f_ffff;

#[derive(Debug, Clone, Copy)]
pub struct Command<'a>(pub &'a [u8]);

/// The block range that a command specifies. It may be empty or out of bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    pub first: u64,
    pub count: u32,
}

impl Command<'_> {
    pub fn opcode(self) -> u8 {
        self.u8(0)
    }

    pub fn u8(self, offset: usize) -> u8 {
        self.0.get(offset).copied().unwrap_or_default()
    }

    pub fn u16(self, offset: usize) -> u16 {
        u16::from_be_bytes([self.u8(offset), self.u8(offset + 1)])
    }

    pub fn u24(self, offset: usize) -> u32 {
        self.u32(offset) >> 8
    }

    pub fn u32(self, offset: usize) -> u32 {
        u32::from(self.u16(offset)) << 16 | u32::from(self.u16(offset + 2))
    }

    pub fn u64(self, offset: usize) -> u64 {
        u64::from(self.u32(offset)) << 32 | u64::from(self.u32(offset + 4))
    }

    /// Returns the command's block range. The field positions depend on the CDB length, which the opcode determines
    /// (SPC-4, 4.2.5.1).
    pub fn range(self) -> Range {
        const SIX_BYTES: u8 = 0;
        const SIXTEEN_BYTES: u8 = 4;
        const TWELVE_BYTES: u8 = 5;
        let (first, count) = match self.opcode() >> GROUP_CODE_SHIFT {
            SIX_BYTES => ((self.u24(1) & LBA_21_MASK).into(), if self.u8(4) == 0 { 256 } else { self.u8(4).into() }),
            SIXTEEN_BYTES => (self.u64(2), self.u32(10)),
            TWELVE_BYTES => (self.u32(2).into(), self.u32(6)),
            _ => (self.u32(2).into(), self.u16(7).into()),
        };
        Range { first, count }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_big_endian_and_missing_bytes_are_zero() {
        let command = Command(&[0x28, 1, 2, 3, 4]);
        assert_eq!(
            (command.opcode(), command.u16(1), command.u24(2), command.u32(1)),
            (0x28, 0x102, 0x20304, 0x1020304)
        );
        assert_eq!((command.u8(9), command.u16(4), command.u32(3)), (0, 0x400, 0x304_0000));
        assert_eq!(command.u64(1), 0x102_0304_0000_0000);
    }

    #[test]
    fn commands_of_all_lengths_name_their_blocks() {
        let range = |bytes: &[u8]| {
            let Range { first, count } = Command(bytes).range();
            (first, count)
        };
        assert_eq!(range(&[0x08, 0xff, 2, 3, 4, 0]), (0x1f_0203, 4));
        assert_eq!(range(&[0x0a, 0, 0, 0, 0, 0]), (0, 256));
        assert_eq!(range(&[0x28, 0, 1, 2, 3, 4, 0, 5, 6, 0]), (0x0102_0304, 0x506));
        assert_eq!(range(&[0x41, 0, 1, 2, 3, 4, 0, 5, 6, 0]), (0x0102_0304, 0x506));
        assert_eq!(range(&[0xa8, 0, 1, 2, 3, 4, 5, 6, 7, 8, 0, 0]), (0x0102_0304, 0x0506_0708));
        let long = [0x8a, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 0, 0];
        assert_eq!(range(&long), (0x0102_0304_0506_0708, 0x090a_0b0c));
    }
}
