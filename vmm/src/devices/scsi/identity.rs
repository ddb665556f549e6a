//! INQUIRY and REPORT LUNS: a device's identity and its logical units (SPC-4, 6.6 and 6.33).

use super::{Command, CommandResponse, Sense};

const ADDITIONAL_LENGTH: u8 = 31;
const CODE_SET_ASCII: u8 = 0x02;

const REVISION: &str = "1.0";
/// Version SPC-3, and its response data format.
const VERSION_AND_FORMAT: [u8; 2] = [5, 2];
const REMOVABLE: u8 = 1 << 7;
const COMMAND_QUEUE: u8 = 1 << 1;

/// Pages of vital product data.
const SUPPORTED_PAGES: u8 = 0x00;
const SERIAL: u8 = 0x80;
const DEVICE_IDENTIFICATION: u8 = 0x83;

/// The vendor that a device reports, which also determines the format of its identifiers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Vendor {
    Quorate,
    /// udev builds `/dev/disk/by-id` names from the vendor, the product and the designator, so an imported guest needs
    /// those of QEMU to find its disks.
    Qemu,
}

impl Vendor {
    fn field(self) -> Vec<u8> {
        match self {
            Vendor::Quorate => padded_ascii("Quorate", 8),
            Vendor::Qemu => padded_ascii("QEMU", 8),
        }
    }

    fn max_serial_bytes(self) -> usize {
        match self {
            // ATA's limit, so that ATA and SCSI report the same serial number.
            Vendor::Quorate => 20,
            Vendor::Qemu => 36,
        }
    }
}

#[derive(Debug, Clone)]
pub struct Identity {
    /// 0 a disk, 5 a CD-ROM drive.
    pub device_type: u8,
    pub is_removable: bool,
    /// Whether the device supports command queuing.
    pub has_command_queue: bool,
    /// At most 16 characters.
    pub product: &'static str,
    pub serial: String,
}

/// Encodes a text field: ASCII, left-aligned and padded with spaces.
pub fn padded_ascii(value: &str, len: usize) -> Vec<u8> {
    let printable = value.bytes().map(|byte| if (b' '..=b'~').contains(&byte) { byte } else { b'_' });
    printable.chain(std::iter::repeat(b' ')).take(len).collect()
}

impl Identity {
    /// `others` are the VPD pages specific to this device type, in page number order.
    pub fn inquiry(&self, command: Command, extra_pages: &[(u8, Vec<u8>)]) -> CommandResponse {
        self.inquiry_as(Vendor::Quorate, command, extra_pages)
    }

    pub(super) fn inquiry_as(
        &self,
        vendor: Vendor,
        command: Command,
        extra_pages: &[(u8, Vec<u8>)],
    ) -> CommandResponse {
        let allocation_length = command.u16(3).into();
        let is_vpd = command.u8(1) & 1 != 0;
        let page = command.u8(2);
        if !is_vpd {
            return match page {
                0 => CommandResponse::data(self.standard_inquiry_data(vendor), allocation_length),
                _ => CommandResponse::Sense(Sense::INVALID_FIELD),
            };
        }
        let body = match page {
            SUPPORTED_PAGES => {
                let extra_pages = extra_pages.iter().map(|(number, _)| *number);
                [SUPPORTED_PAGES, SERIAL, DEVICE_IDENTIFICATION].into_iter().chain(extra_pages).collect()
            }
            SERIAL => self.serial_field(vendor),
            DEVICE_IDENTIFICATION => self.designator(vendor),
            _ => match extra_pages.iter().find(|(number, _)| *number == page) {
                Some((_, body)) => body.clone(),
                None => return CommandResponse::Sense(Sense::INVALID_FIELD),
            },
        };
        let mut data = vec![self.device_type, page, 0, body.len() as u8];
        data.extend(body);
        CommandResponse::data(data, allocation_length)
    }

    fn standard_inquiry_data(&self, vendor: Vendor) -> Vec<u8> {
        let mut data = vec![self.device_type, if self.is_removable { REMOVABLE } else { 0 }];
        data.extend(VERSION_AND_FORMAT);
        // The additional length and the capability flags.
        data.extend([ADDITIONAL_LENGTH, 0, 0, if self.has_command_queue { COMMAND_QUEUE } else { 0 }]);
        data.extend(vendor.field());
        data.extend(padded_ascii(self.product, 16));
        data.extend(padded_ascii(REVISION, 4));
        data
    }

    fn serial_field(&self, vendor: Vendor) -> Vec<u8> {
        padded_ascii(&self.serial, self.serial.len().min(vendor.max_serial_bytes()))
    }

    /// One ASCII designator.
    fn designator(&self, vendor: Vendor) -> Vec<u8> {
        const VENDOR_SPECIFIC: u8 = 0;
        const T10_VENDOR_ID: u8 = 1;
        let (kind, name) = match vendor {
            Vendor::Quorate => (T10_VENDOR_ID, [vendor.field(), self.serial_field(vendor)].concat()),
            Vendor::Qemu => (VENDOR_SPECIFIC, self.serial_field(vendor)),
        };
        let mut data = vec![CODE_SET_ASCII, kind, 0, name.len() as u8];
        data.extend(name);
        data
    }
}

/// Reports LUN 0 as the only unit.
pub fn report_one_lun(command: Command) -> CommandResponse {
    const LUN_BYTES: u8 = 8;
    let mut data = vec![0, 0, 0, LUN_BYTES, 0, 0, 0, 0];
    data.extend([0; LUN_BYTES as usize]);
    CommandResponse::data(data, command.u32(6) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inquire(command: &[u8]) -> CommandResponse {
        let serial = "installer-iso".to_owned();
        let drive =
            Identity { device_type: 5, is_removable: true, has_command_queue: false, product: "CD-ROM", serial };
        drive.inquiry(Command(command), &[(0xb1, vec![7, 7])])
    }

    #[test]
    fn inquiry_data_is_truncated_to_the_allocation_length() {
        let CommandResponse::Data(data) = inquire(&[0x12, 0, 0, 0, 96, 0]) else { panic!("expected data") };
        assert_eq!((data.len(), data[0], data[1], data[4]), (36, 5, 0x80, 31));
        assert_eq!(&data[8..], b"Quorate CD-ROM          1.0 ");
        assert_eq!(inquire(&[0x12, 0, 0, 0, 5, 0]), CommandResponse::Data(data[..5].to_vec()));
    }

    #[test]
    fn exactly_the_listed_vpd_pages_exist() {
        assert_eq!(inquire(&[0x12, 1, 0, 0, 255, 0]), CommandResponse::Data(vec![5, 0, 0, 4, 0, 0x80, 0x83, 0xb1]));
        assert_eq!(inquire(&[0x12, 1, 0xb1, 0, 255, 0]), CommandResponse::Data(vec![5, 0xb1, 0, 2, 7, 7]));
        assert_eq!(
            inquire(&[0x12, 1, 0x80, 0, 255, 0]),
            CommandResponse::Data(b"\x05\x80\x00\x0dinstaller-iso".to_vec())
        );
        let CommandResponse::Data(data) = inquire(&[0x12, 1, 0x83, 0, 255, 0]) else { panic!("expected data") };
        assert_eq!(data, b"\x05\x83\x00\x19\x02\x01\x00\x15Quorate installer-iso");
        assert_eq!(inquire(&[0x12, 1, 0xb0, 0, 255, 0]), CommandResponse::Sense(Sense::INVALID_FIELD));
        assert_eq!(inquire(&[0x12, 0, 0x80, 0, 255, 0]), CommandResponse::Sense(Sense::INVALID_FIELD));
    }
}
