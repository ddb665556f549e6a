//! The frames (FIS; SATA 3.2, 10.5) that a drive sends to the controller and that the driver reads from memory.

const LBA_OFFSET: usize = 4;
const COUNT_OFFSET: usize = 12;
const ENDING_STATUS_OFFSET: usize = 15;
const TRANSFER_COUNT_OFFSET: usize = 16;

pub const FIS_BYTES: usize = 20;

/// FIS types.
pub const HOST_TO_DEVICE: u8 = 0x27;
const DEVICE_TO_HOST: u8 = 0x34;
const PIO_SETUP: u8 = 0x5f;

/// Offsets in the received FIS area (AHCI 4.2.1).
pub mod place {
    pub const PIO_SETUP: u64 = 0x20;
    pub const REGISTERS: u64 = 0x40;
}

/// The status register of a drive.
pub mod status {
    pub const ERROR: u8 = 1 << 0;
    pub const DATA_REQUEST: u8 = 1 << 3;
    pub const READY: u8 = 1 << 6;
    pub const BUSY: u8 = 1 << 7;
    /// Idle. Bit 4 is the legacy seek complete flag.
    pub const IDLE: u8 = READY | 1 << 4;
    pub const FAILED: u8 = READY | ERROR;
}

/// The error register after a reset.
pub(crate) const DIAGNOSTIC_PASSED: u8 = 1;

/// Flags in the second byte of a FIS.
pub(crate) const INTERRUPT_BIT: u8 = 1 << 6;
const TO_HOST: u8 = 1 << 5;

/// The task file registers whose meaning depends on the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskFileFields {
    pub count: u8,
    pub lba: [u8; 3],
}

impl TaskFileFields {
    /// After a reset: the ATAPI signature.
    pub const SIGNATURE: Self = Self { count: 1, lba: [1, 0x14, 0xeb] };
    /// After a packet: nothing more to transfer.
    pub const PACKET_COMPLETE: Self = Self { count: 3, lba: [0; 3] };
    /// After CHECK POWER MODE.
    pub(crate) const POWER_MODE_ACTIVE: Self = Self { count: 0xff, lba: [0; 3] };

    /// The value in `PxSIG` format.
    pub const fn to_u32(self) -> u32 {
        let [low, middle, high] = self.lba;
        u32::from_le_bytes([self.count, low, middle, high])
    }
}

/// Builds the register FIS that is sent at command completion and after a reset.
pub fn registers(status: u8, error: u8, fields: TaskFileFields) -> [u8; FIS_BYTES] {
    let mut fis = [0; FIS_BYTES];
    fis[..4].copy_from_slice(&[DEVICE_TO_HOST, INTERRUPT_BIT, status, error]);
    fis[LBA_OFFSET..][..3].copy_from_slice(&fields.lba);
    fis[COUNT_OFFSET] = fields.count;
    fis
}

/// Builds the FIS that announces a PIO data transfer. It also completes the command, so no other FIS follows.
pub fn pio_setup(bytes: u16) -> [u8; FIS_BYTES] {
    let mut fis = [0; FIS_BYTES];
    fis[..3].copy_from_slice(&[PIO_SETUP, INTERRUPT_BIT | TO_HOST, status::IDLE | status::DATA_REQUEST]);
    fis[ENDING_STATUS_OFFSET] = status::IDLE;
    fis[TRANSFER_COUNT_OFFSET..][..2].copy_from_slice(&bytes.to_le_bytes());
    fis
}
