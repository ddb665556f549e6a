//! A request to a device (USB 2.0, 9.3).

/// The device does not support the request, or rejects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall;

/// The packet that starts a control transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setup {
    /// Direction, type and recipient.
    pub request_type: u8,
    pub request: u8,
    pub value: u16,
    pub index: u16,
    /// The maximum data length, in either direction.
    pub length: u16,
}

impl From<[u8; 8]> for Setup {
    fn from([request_type, request, v0, v1, i0, i1, l0, l1]: [u8; 8]) -> Self {
        let [value, index, length] = [[v0, v1], [i0, i1], [l0, l1]].map(u16::from_le_bytes);
        Self { request_type, request, value, index, length }
    }
}

/// Values of `request_type`, by direction and recipient.
pub mod receiver {
    pub const TO_DEVICE: u8 = 0x00;
    pub const TO_INTERFACE: u8 = 0x01;
    pub const TO_ENDPOINT: u8 = 0x02;
    pub const FROM_DEVICE: u8 = 0x80;
    pub const FROM_INTERFACE: u8 = 0x81;
    pub const FROM_ENDPOINT: u8 = 0x82;
    /// HID class requests.
    pub const TO_HID: u8 = 0x21;
    pub const FROM_HID: u8 = 0xa1;
}

/// Standard requests (USB 2.0, table 9-4).
pub mod request {
    pub const GET_STATUS: u8 = 0;
    pub const CLEAR_FEATURE: u8 = 1;
    pub const GET_DESCRIPTOR: u8 = 6;
    pub const GET_CONFIGURATION: u8 = 8;
    pub const SET_CONFIGURATION: u8 = 9;
    pub const GET_INTERFACE: u8 = 10;
    pub const SET_INTERFACE: u8 = 11;
}

/// HID class requests (HID 1.11, 7.2).
pub mod hid_request {
    pub const GET_REPORT: u8 = 0x01;
    pub const GET_IDLE: u8 = 0x02;
    pub const SET_IDLE: u8 = 0x0a;
}
