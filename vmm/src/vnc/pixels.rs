//! Converts pixels to the format that a viewer requests.

const COLOR_SHIFTS_OFFSET: usize = 10;

/// An RFB true color pixel format of 8, 16 or 32 bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PixelLayout {
    bits: u8,
    big_endian: bool,
    /// The maximum and the shift of red, green and blue.
    max_and_shift: [(u16, u8); 3],
}

/// An unsupported pixel format.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum UnusableLayout {
    #[error("color maps are not supported, only true color")]
    Palette,
    #[error("a pixel must have 8, 16 or 32 bits, not {0}")]
    Bits(u8),
    #[error("a color with maximum {max} and shift {shift} does not fit in a pixel of {bits} bits")]
    Colour { max: u16, shift: u8, bits: u8 },
}

/// The server's native format, which most viewers also use: little-endian 0x00RRGGBB.
impl Default for PixelLayout {
    fn default() -> Self {
        Self { bits: 32, big_endian: false, max_and_shift: [(255, 16), (255, 8), (255, 0)] }
    }
}

impl PixelLayout {
    pub fn parse(bytes: &[u8; 16]) -> Result<Self, UnusableLayout> {
        let [bits, _depth, big_endian, true_color, ..] = *bytes;
        if true_color == 0 {
            return Err(UnusableLayout::Palette);
        }
        if !matches!(bits, 8 | 16 | 32) {
            return Err(UnusableLayout::Bits(bits));
        }
        let max_and_shift = [0, 1, 2]
            .map(|n| (u16::from_be_bytes([bytes[4 + 2 * n], bytes[5 + 2 * n]]), bytes[COLOR_SHIFTS_OFFSET + n]));
        for (max, shift) in max_and_shift {
            if shift >= bits || u64::from(max) << shift >= 1 << bits {
                return Err(UnusableLayout::Colour { max, shift, bits });
            }
        }
        Ok(Self { bits, big_endian: big_endian != 0, max_and_shift })
    }

    pub fn to_bytes(&self) -> [u8; 16] {
        let depth = if self.bits == 32 { 24 } else { self.bits };
        let mut bytes = [0; 16];
        bytes[..4].copy_from_slice(&[self.bits, depth, u8::from(self.big_endian), 1]);
        for (n, (max, shift)) in self.max_and_shift.into_iter().enumerate() {
            bytes[4 + 2 * n..][..2].copy_from_slice(&max.to_be_bytes());
            bytes[COLOR_SHIFTS_OFFSET + n] = shift;
        }
        bytes
    }

    /// The byte range of a ZRLE compact pixel: three of four bytes if the colors fit in the lower or upper three.
    fn compact_byte_range(&self) -> (usize, usize) {
        let used_bits =
            self.max_and_shift.iter().fold(0, |used_bits, (max, shift)| used_bits | u32::from(*max) << shift);
        let (fits_low_bytes, fits_high_bytes) = (used_bits >> 24 == 0, used_bits & 0xff == 0);
        match (self.bits, self.big_endian) {
            (32, false) if fits_low_bytes => (0, 3),
            (32, true) if fits_high_bytes => (0, 3),
            (32, _) if fits_low_bytes || fits_high_bytes => (1, 4),
            _ => (0, usize::from(self.bits / 8)),
        }
    }
}

/// Converts 0x00RRGGBB to a pixel format, with a lookup table per channel.
pub struct PixelWriter {
    layout: PixelLayout,
    colors: Box<[[u32; 256]; 3]>,
    cpixel_range: (usize, usize),
}

impl PixelWriter {
    pub fn new(layout: PixelLayout) -> Self {
        let mut colors = Box::new([[0; 256]; 3]);
        for (table, (max, shift)) in colors.iter_mut().zip(layout.max_and_shift) {
            for (value, pixel) in table.iter_mut().enumerate() {
                let scaled = ((value as u32 * u32::from(max) + 127) / 255) << shift;
                // Pixels are written in little-endian order below.
                *pixel = if layout.big_endian { scaled.swap_bytes() >> (32 - layout.bits) } else { scaled };
            }
        }
        Self { cpixel_range: layout.compact_byte_range(), layout, colors }
    }

    fn pixel(&self, rgb: u32) -> [u8; 4] {
        let [blue, green, red, _] = rgb.to_le_bytes().map(usize::from);
        (self.colors[0][red] | self.colors[1][green] | self.colors[2][blue]).to_le_bytes()
    }

    pub fn write(&self, pixels: &[u32], out: &mut Vec<u8>) {
        let bytes = usize::from(self.layout.bits / 8);
        for rgb in pixels {
            out.extend_from_slice(&self.pixel(*rgb)[..bytes]);
        }
    }

    /// Writes ZRLE compact pixels.
    pub fn write_compact(&self, pixels: &[u32], out: &mut Vec<u8>) {
        for rgb in pixels {
            let (start, end) = self.cpixel_range;
            out.extend_from_slice(&self.pixel(*rgb)[start..end]);
        }
    }

    pub fn compact_bytes(&self) -> usize {
        let (start, end) = self.cpixel_range;
        end - start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(bits: u8, big_endian: bool, max_and_shift: [(u16, u8); 3]) -> PixelLayout {
        let layout = PixelLayout { bits, big_endian, max_and_shift };
        assert_eq!(PixelLayout::parse(&layout.to_bytes()), Ok(layout.clone()));
        layout
    }

    fn written(layout: PixelLayout) -> (Vec<u8>, Vec<u8>) {
        let (writer, mut all, mut compact) = (PixelWriter::new(layout), Vec::new(), Vec::new());
        writer.write(&[0xff_80_01], &mut all);
        writer.write_compact(&[0xff_80_01], &mut compact);
        assert_eq!(compact.len(), writer.compact_bytes());
        (all, compact)
    }

    #[test]
    fn pixels_are_converted_to_the_requested_format() {
        let rgb = [(255, 16), (255, 8), (255, 0)];
        assert_eq!(written(layout(32, false, rgb)), (vec![0x01, 0x80, 0xff, 0], vec![0x01, 0x80, 0xff]));
        assert_eq!(written(layout(32, true, rgb)), (vec![0, 0xff, 0x80, 0x01], vec![0xff, 0x80, 0x01]));
        let high = [(255, 24), (255, 16), (255, 8)];
        assert_eq!(written(layout(32, false, high)), (vec![0, 0x01, 0x80, 0xff], vec![0x01, 0x80, 0xff]));
        assert_eq!(written(layout(32, true, high)), (vec![0xff, 0x80, 0x01, 0], vec![0xff, 0x80, 0x01]));
        let wide = [(1023, 20), (1023, 10), (1023, 0)];
        assert_eq!(written(layout(32, false, wide)).1.len(), 4);
        let rgb565 = [(31, 11), (63, 5), (31, 0)];
        assert_eq!(written(layout(16, false, rgb565)).0, 0xfc00u16.to_le_bytes());
        assert_eq!(written(layout(16, true, rgb565)).0, 0xfc00u16.to_be_bytes());
        assert_eq!(written(layout(8, true, [(7, 0), (7, 3), (3, 6)])).0, [0b00_100_111]);
    }

    #[test]
    fn unsupported_formats_are_rejected() {
        let mut bytes = PixelLayout::default().to_bytes();
        bytes[10] = 32;
        assert_eq!(PixelLayout::parse(&bytes), Err(UnusableLayout::Colour { max: 255, shift: 32, bits: 32 }));
        bytes[10] = 200;
        assert!(PixelLayout::parse(&bytes).is_err());
        bytes[0] = 24;
        assert_eq!(PixelLayout::parse(&bytes), Err(UnusableLayout::Bits(24)));
        bytes[3] = 0;
        assert_eq!(PixelLayout::parse(&bytes), Err(UnusableLayout::Palette));
    }
}
