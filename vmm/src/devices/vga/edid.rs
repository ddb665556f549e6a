//! The monitor's EDID 1.4 base block (VESA E-EDID standard, release A2).
//!
//! OVMF and Linux choose the preferred mode by default. Users can select the others in the guest; all fit in the
//! framebuffer.

use serde::{Deserialize, Serialize};

use super::FRAMEBUFFER_BYTES;
use crate::bus::read_registers;

const MANUFACTURER_OFFSET: usize = 8;
const PRODUCT_OFFSET: usize = 10;
const DATE_AND_VERSION_OFFSET: usize = 16;
const DISPLAY_PARAMETERS_OFFSET: usize = 20;
const SCREEN_SIZE_CM_OFFSET: usize = 21;
const CHROMATICITY_OFFSET: usize = 25;
const ESTABLISHED_TIMINGS_OFFSET: usize = 35;
const HORIZONTAL_PIXELS_OFFSET: usize = 56;
const VERTICAL_LINES_OFFSET: usize = 59;
const IMAGE_SIZE_MM_OFFSET: usize = 66;
const MAX_LINE_RATE_AND_CLOCK_OFFSET: usize = 98;

const DETAILED_TIMING_OFFSET: usize = 54;
const STANDARD_TIMINGS_OFFSET: usize = 38;

pub const EDID_BYTES: usize = 128;

/// "QRT": three letters of five bits each.
const MANUFACTURER_ID: u16 = (b'Q' as u16 - 64) << 10 | (b'R' as u16 - 64) << 5 | (b'T' as u16 - 64);
/// Millimeters, chosen so that a guest computes about 96 DPI and does not scale its desktop.
const WIDTH_MM: u16 = 339;
const HEIGHT_MM: u16 = 212;
/// 640x480, 800x600 and 1024x768 at 60 Hz.
const ESTABLISHED_TIMINGS: [u8; 3] = [0x21, 0x08, 0x00];

/// Aspect ratios as encoded in a standard timing.
const SIXTEEN_TO_TEN: u8 = 0x00;
const FOUR_TO_THREE: u8 = 0x40;
const FIVE_TO_FOUR: u8 = 0x80;
const SIXTEEN_TO_NINE: u8 = 0xc0;
/// Width and aspect ratio, at 60 Hz.
const STANDARD_TIMINGS: [(u16, u8); 8] = [
    (1280, SIXTEEN_TO_NINE),
    (1280, FIVE_TO_FOUR),
    (1440, SIXTEEN_TO_TEN),
    (1600, SIXTEEN_TO_NINE),
    (1600, FOUR_TO_THREE),
    (1680, SIXTEEN_TO_TEN),
    (1920, SIXTEEN_TO_NINE),
    (1920, SIXTEEN_TO_TEN),
];

/// 1280x800 at 60 Hz from VESA's monitor timings: 83.5 MHz, 400 pixels and 31 lines of blanking.
const PREFERRED_TIMING: [u8; 18] = [
    0x9e,
    0x20,
    0x00,
    0x90,
    0x51,
    0x20,
    0x1f,
    0x30,
    0x48,
    0x80,
    0x36,
    0x00,
    WIDTH_MM as u8,
    HEIGHT_MM as u8,
    (WIDTH_MM >> 8 << 4 | HEIGHT_MM >> 8) as u8,
    0,
    0,
    0x1c,
];
const NAME_DESCRIPTOR: &[u8; 18] = b"\0\0\0\xfc\0Quorate\n     ";
/// 50 to 125 Hz, 30 to 160 kHz, up to 250 MHz: Linux adds all of VESA's modes within.
const RANGE_LIMITS_DESCRIPTOR: &[u8; 18] = b"\0\0\0\xfd\0\x32\x7d\x1e\xa0\x19\x01\n      ";
/// A descriptor without content.
const DUMMY_DESCRIPTOR: &[u8; 18] = b"\0\0\0\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

pub fn edid() -> [u8; EDID_BYTES] {
    let mut block = [0; EDID_BYTES];
    let mut put = |offset: usize, bytes: &[u8]| block[offset..][..bytes.len()].copy_from_slice(bytes);
    put(0, &[0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0]);
    put(MANUFACTURER_OFFSET, &MANUFACTURER_ID.to_be_bytes());
    put(PRODUCT_OFFSET, &0x1111u16.to_le_bytes());
    // Model of 2025, EDID 1.4.
    put(DATE_AND_VERSION_OFFSET, &[0xff, 35, 1, 4]);
    // Digital, 8 bits per color; size in centimeters; gamma 2.2; RGB, sRGB, a preferred mode, continuous frequency.
    put(DISPLAY_PARAMETERS_OFFSET, &[0xa0, (WIDTH_MM / 10) as u8, (HEIGHT_MM / 10) as u8, 120, 0x07]);
    // The sRGB chromaticity.
    put(CHROMATICITY_OFFSET, &[0xee, 0x91, 0xa3, 0x54, 0x4c, 0x99, 0x26, 0x0f, 0x50, 0x54]);
    put(ESTABLISHED_TIMINGS_OFFSET, &ESTABLISHED_TIMINGS);
    for (n, (width, aspect)) in STANDARD_TIMINGS.iter().enumerate() {
        put(STANDARD_TIMINGS_OFFSET + 2 * n, &[(width / 8 - 31) as u8, *aspect]);
    }
    for (n, descriptor) in
        [&PREFERRED_TIMING, NAME_DESCRIPTOR, RANGE_LIMITS_DESCRIPTOR, DUMMY_DESCRIPTOR].into_iter().enumerate()
    {
        put(DETAILED_TIMING_OFFSET + 18 * n, descriptor);
    }
    with_checksum(block)
}

fn with_checksum(mut block: [u8; EDID_BYTES]) -> [u8; EDID_BYTES] {
    let sum = block[..EDID_BYTES - 1].iter().fold(0u8, |sum, byte| sum.wrapping_add(*byte));
    block[EDID_BYTES - 1] = sum.wrapping_neg();
    block
}

/// A resolution that an EDID can describe and the framebuffer can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(u16, u16)", into = "(u16, u16)")]
pub(crate) struct MonitorSize {
    width: u16,
    height: u16,
}

impl TryFrom<(u16, u16)> for MonitorSize {
    type Error = &'static str;

    fn try_from((width, height): (u16, u16)) -> Result<Self, Self::Error> {
        // Drivers expect the VGA's character clock of 8 pixels.
        let width = width / 8 * 8;
        let fits = usize::from(width) * usize::from(height) * size_of::<u32>() <= FRAMEBUFFER_BYTES;
        let is_valid = fits && (640..4096).contains(&width) && (480..4096).contains(&height);
        is_valid.then_some(Self { width, height }).ok_or("the monitor size is out of range")
    }
}

impl From<MonitorSize> for (u16, u16) {
    fn from(size: MonitorSize) -> Self {
        (size.width, size.height)
    }
}

impl MonitorSize {
    /// The default EDID with this preferred mode, at 60 Hz and 96 DPI.
    fn edid(self) -> [u8; EDID_BYTES] {
        // The blanking of `PREFERRED_TIMING`, whose sync pulses stay.
        const BLANK_PIXELS: u32 = 400;
        const BLANK_LINES: u32 = 31;
        let (width, height) = (u32::from(self.width), u32::from(self.height));
        let [width_mm, height_mm] = [width, height].map(|pixels| pixels * 254 / 960);
        let clock_10_khz = ((width + BLANK_PIXELS) * (height + BLANK_LINES) * 60).div_ceil(10_000);
        let twelve_bit_pair = |a: u32, b: u32| [a as u8, b as u8, (a >> 8 << 4 | b >> 8) as u8];
        let mut block = edid();
        let mut put = |offset: usize, bytes: &[u8]| block[offset..][..bytes.len()].copy_from_slice(bytes);
        put(SCREEN_SIZE_CM_OFFSET, &[width_mm, height_mm].map(|mm| mm.div_ceil(10) as u8));
        put(DETAILED_TIMING_OFFSET, &(clock_10_khz as u16).to_le_bytes());
        put(HORIZONTAL_PIXELS_OFFSET, &twelve_bit_pair(width, BLANK_PIXELS));
        put(VERTICAL_LINES_OFFSET, &twelve_bit_pair(height, BLANK_LINES));
        put(IMAGE_SIZE_MM_OFFSET, &twelve_bit_pair(width_mm, height_mm));
        // The range limits must include every size: 250 kHz and 360 MHz.
        put(MAX_LINE_RATE_AND_CLOCK_OFFSET, &[250, 36]);
        with_checksum(block)
    }
}

/// The monitor, whose preferred mode follows a viewer's window.
#[derive(Default)]
pub(super) struct Monitor {
    pub size: Option<MonitorSize>,
    /// Copied when the guest reads the first byte, so that a resize cannot break the checksum.
    latched_edid: Option<[u8; EDID_BYTES]>,
}

impl Monitor {
    pub(crate) fn read_edid(&mut self, offset: u64, data: &mut [u8]) {
        if offset == 0 {
            self.latched_edid = None;
        }
        let block = self.latched_edid.get_or_insert_with(|| self.size.map_or_else(edid, MonitorSize::edid));
        read_registers(block, offset, data);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_edid_is_valid_and_has_the_preferred_mode() {
        let edid = edid();
        assert_eq!(edid[..8], [0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0]);
        assert_eq!(edid.iter().fold(0u8, |sum, byte| sum.wrapping_add(*byte)), 0);
        assert_eq!(edid[126], 0, "no further block");
        let timing = &edid[54..72];
        let with_high = |low: usize, high: usize| u32::from(timing[low]) | u32::from(timing[high] >> 4) << 8;
        assert_eq!((with_high(2, 4), with_high(5, 7)), (1280, 800));
        let clock = u32::from(u16::from_le_bytes([timing[0], timing[1]])) * 10_000;
        let blanking = (u32::from(timing[3]) | 0x100, u32::from(timing[6]));
        let hertz = f64::from(clock) / f64::from((1280 + blanking.0) * (800 + blanking.1));
        assert!((59.0..61.0).contains(&hertz), "{hertz}");
    }
}
