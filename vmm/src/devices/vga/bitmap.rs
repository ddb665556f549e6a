//! Renders the legacy graphics modes: eight dots per [cell](super::raster), whose colors are stored in the planes in
//! one of three layouts. Pure.

use super::raster::{CELL_DOTS, Raster};
use super::registers::{VgaRegisters, crt, graphics};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bitmap {
    pub raster: Raster,
    encoding: PixelEncoding,
    /// CGA-style interleaving: the address bits that the line number within a row replaces.
    banks: [Option<u16>; 2],
    /// The colors of the dot values. `None` if the values index the whole palette.
    pub colours: Option<[u32; 16]>,
}

/// How a word encodes the colors of its eight dots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PixelEncoding {
    /// A bit in each plane.
    Planar16,
    /// Two bits side by side: four dots in an even plane, four in the odd one after it.
    Interleaved4,
    /// A plane for two dots.
    Packed256,
}

impl Bitmap {
    pub fn new(registers: &VgaRegisters) -> Self {
        let (mode, addressing) = (registers.graphics(graphics::MODE), registers.crt(crt::MODE));
        let encoding = match mode & (graphics::SHIFT_INTERLEAVE | graphics::SHIFT_256) {
            0 => PixelEncoding::Planar16,
            graphics::SHIFT_INTERLEAVE => PixelEncoding::Interleaved4,
            _ => PixelEncoding::Packed256,
        };
        let first_bank_bit = 1 << (12 + (addressing >> 6 & 1));
        let banks = [(1, first_bank_bit), (2, 1 << 13)].map(|(is_off, bit)| (addressing & is_off == 0).then_some(bit));
        let colours = (encoding != PixelEncoding::Packed256).then(|| registers.sixteen_colours());
        Self { raster: Raster::new(registers, 8), encoding, banks, colours }
    }

    /// Draws part of a line as color indexes. `word` reads the planes.
    pub fn draw(&self, x: usize, y: usize, pixels: &mut [u8], read_word: impl Fn(u16) -> u32) {
        self.raster.draw(x, y, pixels, |address, line| {
            let address = (0..).zip(self.banks).fold(address, |address, (nth, bank)| match bank {
                Some(bit) if line >> nth & 1 != 0 => address | bit,
                Some(bit) => address & !bit,
                None => address,
            });
            self.encoding.decode(read_word(address))
        });
    }
}

impl PixelEncoding {
    fn decode(self, word: u32) -> [u8; CELL_DOTS] {
        let planes = word.to_le_bytes();
        std::array::from_fn(|dot| match self {
            Self::Planar16 => (0..4).fold(0, |colour, plane| colour | (planes[plane] << (dot % 8) >> 7) << plane),
            Self::Interleaved4 => {
                let (odd, shift) = (dot / 4 % 2, 6 - 2 * (dot % 4));
                planes[odd] >> shift & 3 | (planes[odd + 2] >> shift & 3) << 2
            }
            Self::Packed256 => planes[dot / 2 % 4],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::planes::WORDS;
    use super::super::registers::tests::program;
    use super::*;

    /// Registers of a mode as a BIOS sets them: the sequencer's clocking, the graphics controller's mode, and some of the CRT controller.
    fn bitmap(clocking: u8, mode: u8, crt: &[(u8, u8)]) -> Bitmap {
        let mut registers = VgaRegisters::default();
        program(&mut registers, 0x04, &[(1, clocking)]);
        program(&mut registers, 0x0e, &[(5, mode)]);
        program(&mut registers, 0x14, &[(0x07, 0x1f), (0x12, 0x8f), (0x18, 0xff)]);
        program(&mut registers, 0x14, crt);
        Bitmap::new(&registers)
    }

    fn line(bitmap: &Bitmap, memory: &[u32], y: usize, len: usize) -> Vec<u8> {
        let mut pixels = vec![u8::MAX; len];
        bitmap.draw(0, y, &mut pixels, |address| memory[usize::from(address)]);
        pixels
    }

    #[test]
    fn sixteen_colours_have_a_bit_in_each_plane() {
        // Mode 0x12.
        let crt = [(0x01, 0x4f), (0x07, 0x3e), (0x09, 0x40), (0x12, 0xdf), (0x13, 0x28), (0x17, 0xe3)];
        let bitmap = bitmap(0x01, 0x00, &crt);
        assert_eq!(bitmap.raster.size(), (640, 480));
        let mut memory = vec![0; WORDS];
        memory[80] = u32::from_le_bytes([0x81, 0x01, 0x01, 0xc1]);
        assert_eq!(line(&bitmap, &memory, 1, 9), [9, 8, 0, 0, 0, 0, 0, 15, 0]);
    }

    #[test]
    fn all_colours_have_a_byte_for_two_dots() {
        // Mode 0x13.
        let crt = [(0x01, 0x4f), (0x09, 0x41), (0x13, 0x28), (0x17, 0xa3)];
        let bitmap = bitmap(0x01, 0x40, &crt);
        assert_eq!(bitmap.colours, None);
        assert_eq!(bitmap.raster.size(), (640, 400));
        let mut memory = vec![0; WORDS];
        memory[80..82].copy_from_slice(&[0x4433_2211, 0x55]);
        assert_eq!(line(&bitmap, &memory, 1, 1), [0]);
        for y in [2, 3] {
            assert_eq!(line(&bitmap, &memory, y, 10), [0x11, 0x11, 0x22, 0x22, 0x33, 0x33, 0x44, 0x44, 0x55, 0x55]);
        }
    }

    #[test]
    fn cga_modes_interleave_odd_lines() {
        // Mode 4, with four colours, and mode 6, with two.
        let four = bitmap(0x09, 0x30, &[(0x01, 0x27), (0x09, 0xc1), (0x13, 0x14), (0x17, 0xa2)]);
        let two = bitmap(0x01, 0x00, &[(0x01, 0x4f), (0x09, 0xc1), (0x13, 0x28), (0x17, 0xc2)]);
        assert_eq!((four.raster.size(), two.raster.size()), ((640, 400), (640, 400)));
        let mut memory = vec![0; WORDS];
        memory[0x1000] = 0xe41b;
        assert_eq!(line(&four, &memory, 2, 16), [0, 0, 1, 1, 2, 2, 3, 3, 3, 3, 2, 2, 1, 1, 0, 0]);
        memory[0x2000 + 80] = 0x80;
        assert_eq!(line(&two, &memory, 6, 2), [1, 0]);
        assert_eq!(line(&two, &memory, 4, 2), [0, 0]);
    }
}
