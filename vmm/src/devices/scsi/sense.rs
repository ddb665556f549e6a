//! Sense data, which explains why a command failed (SPC-4, 4.5): a key, an additional sense code and its qualifier.

use serde::{Deserialize, Serialize};

pub const SENSE_BYTES: usize = 18;
/// The response code for a current error in fixed format.
const CURRENT_FIXED_FORMAT: u8 = 0x70;

const NOT_READY: u8 = 2;
const MEDIUM_ERROR: u8 = 3;
const ILLEGAL_REQUEST: u8 = 5;
const UNIT_ATTENTION: u8 = 6;
const DATA_PROTECT: u8 = 7;
const ABORTED_COMMAND: u8 = 0x0b;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sense {
    /// Four bits.
    pub key: u8,
    pub code: u8,
    pub qualifier: u8,
}

impl Sense {
    /// No error.
    pub const NONE: Self = Self::new(0, 0, 0);
    pub const NO_MEDIUM: Self = Self::new(NOT_READY, 0x3a, 0);
    pub const MEDIUM_MAY_HAVE_CHANGED: Self = Self::new(UNIT_ATTENTION, 0x28, 0);
    pub(crate) const CAPACITY_CHANGED: Self = Self::new(UNIT_ATTENTION, 0x2a, 9);
    pub(crate) const COMMUNICATION_FAILURE: Self = Self::new(ABORTED_COMMAND, 0x08, 0);
    pub const UNWRITABLE: Self = Self::new(MEDIUM_ERROR, 0x0c, 0);
    pub const UNREADABLE: Self = Self::new(MEDIUM_ERROR, 0x11, 0);
    pub const UNKNOWN_COMMAND: Self = Self::new(ILLEGAL_REQUEST, 0x20, 0);
    pub const OUT_OF_RANGE: Self = Self::new(ILLEGAL_REQUEST, 0x21, 0);
    pub const INVALID_FIELD: Self = Self::new(ILLEGAL_REQUEST, 0x24, 0);
    /// An invalid field in the parameter list.
    pub const INVALID_PARAMETER: Self = Self::new(ILLEGAL_REQUEST, 0x26, 0);
    pub const WRITE_PROTECTED: Self = Self::new(DATA_PROTECT, 0x27, 0);
    pub const WRONG_FORMAT: Self = Self::new(ILLEGAL_REQUEST, 0x30, 2);
    pub const SAVING_NOT_SUPPORTED: Self = Self::new(ILLEGAL_REQUEST, 0x39, 0);
    pub const REMOVAL_PREVENTED: Self = Self::new(ILLEGAL_REQUEST, 0x53, 2);

    const fn new(key: u8, code: u8, qualifier: u8) -> Self {
        Self { key, code, qualifier }
    }

    /// Encodes the sense data in fixed format.
    pub fn bytes(self) -> [u8; SENSE_BYTES] {
        let mut bytes = [0; SENSE_BYTES];
        (bytes[0], bytes[2]) = (CURRENT_FIXED_FORMAT, self.key & 0xf);
        // The additional sense length.
        bytes[7] = SENSE_BYTES as u8 - 8;
        (bytes[12], bytes[13]) = (self.code, self.qualifier);
        bytes
    }
}
