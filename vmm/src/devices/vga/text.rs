//! Renders VGA text modes: characters in plane 0, their colors in plane 1, the font in plane 2. Pure.
//!
//! Neither text nor cursor blinks, so an idle console causes no updates for its viewers.

use super::raster::{CELL_DOTS, Raster};
use super::registers::{VgaRegisters, attribute, crt, sequencer};

/// A character has 32 lines in a font, whatever its height.
const GLYPH_LINES: u16 = 32;
/// Line-drawing characters, which extend to their right neighbor.
const BOX_DRAWING_CHARACTERS: std::ops::RangeInclusive<u8> = 0xc0..=0xdf;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Text {
    pub raster: Raster,
    /// The ninth dot of line-drawing characters repeats the eighth.
    has_line_graphics: bool,
    /// If set, the highest attribute bit means blinking and is not part of the background color.
    can_blink: bool,
    /// The offsets of the two fonts in plane 2. The character's intensity bit selects one.
    font_offsets: [u16; 2],
    cursor: Option<Cursor>,
    colours: [u32; 16],
}

/// Some lines of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cursor {
    address: u16,
    first_line: u8,
    last_line: u8,
}

impl Text {
    pub fn new(registers: &VgaRegisters) -> Self {
        let dots = if registers.sequencer(sequencer::CLOCKING) & sequencer::EIGHT_DOTS != 0 { 8 } else { 9 };
        let mode = registers.attribute(attribute::MODE);
        let fonts = registers.sequencer(sequencer::FONTS);
        // The low bits of a font number count 16 KiB, and the separate high bit 8 KiB.
        let font_offset =
            |low: u8, high: u8| u16::from(fonts >> low & 3) * 0x4000 + u16::from(fonts >> high & 1) * 0x2000;
        let (cursor_start, cursor_end) = (registers.crt(crt::CURSOR_FIRST), registers.crt(crt::CURSOR_LAST) & 0x1f);
        let cursor =
            Cursor { address: registers.crt_pair(crt::CURSOR), first_line: cursor_start & 0x1f, last_line: cursor_end };
        Self {
            raster: Raster::new(registers, dots),
            has_line_graphics: mode & attribute::LINE_GRAPHICS != 0,
            can_blink: mode & attribute::BLINK != 0,
            font_offsets: [font_offset(0, 4), font_offset(2, 5)],
            cursor: (cursor_start & crt::CURSOR_OFF == 0).then_some(cursor),
            colours: registers.sixteen_colours(),
        }
    }

    /// Draws a part of a line, as 0x00RRGGBB. `word` reads the planes.
    pub fn draw(&self, x: usize, y: usize, pixels: &mut [u32], read_word: impl Fn(u16) -> u32) {
        self.raster.draw(x, y, pixels, |address, line| {
            let [character, colours, ..] = read_word(address).to_le_bytes();
            let font = self.font_offsets[usize::from(colours >> 3 & 1)];
            let [_, _, glyph, _] = read_word(font + u16::from(character) * GLYPH_LINES + u16::from(line)).to_le_bytes();
            let has_cursor = self.cursor.is_some_and(|Cursor { address: cursor_address, first_line, last_line }| {
                cursor_address == address && (first_line..=last_line).contains(&line)
            });
            let has_ninth_dot = self.has_line_graphics && BOX_DRAWING_CHARACTERS.contains(&character) && glyph & 1 != 0;
            let dots = if has_cursor { u16::MAX } else { u16::from(glyph) << 1 | u16::from(has_ninth_dot) };
            let background = if self.can_blink { colours >> 4 & 7 } else { colours >> 4 };
            let [foreground_rgb, background_rgb] =
                [colours & 0xf, background].map(|colour| self.colours[usize::from(colour)]);
            std::array::from_fn(
                |dot| if dots >> (CELL_DOTS - 1 - dot) & 1 != 0 { foreground_rgb } else { background_rgb },
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::planes::WORDS;
    use super::super::registers::tests::{number, program, set_colours};
    use super::*;

    /// Sets up 80x25 text as a BIOS does. The first line of each glyph is the character code, and each further line is
    /// rotated by one more bit.
    fn screen() -> (VgaRegisters, Vec<u32>) {
        let mut registers = VgaRegisters::default();
        program(&mut registers, 0x04, &[(2, 0x03), (4, 0x02)]);
        program(&mut registers, 0x0e, &[(5, 0x10), (6, 0x0e), (8, 0xff)]);
        let crt = [(0x01, 0x4f), (0x07, 0x1f), (0x09, 0x4f), (0x0a, 0x20), (0x12, 0x8f), (0x13, 0x28), (0x18, 0xff)];
        program(&mut registers, 0x14, &crt);
        set_colours(&mut registers, 0x0c);
        let mut memory = vec![0; WORDS];
        for character in 0..=255u8 {
            for line in 0..16 {
                let glyph = u32::from(character.rotate_left(line));
                memory[usize::from(character) * 32 + line as usize] |= glyph << 16;
            }
        }
        (registers, memory)
    }

    fn line(registers: &VgaRegisters, memory: &[u32], x: usize, y: usize, len: usize) -> Vec<u32> {
        let mut pixels = vec![u32::MAX; len];
        Text::new(registers).draw(x, y, &mut pixels, |address| memory[usize::from(address)]);
        pixels.into_iter().map(number).collect()
    }

    fn put(memory: &mut [u32], address: usize, character: u8, colours: u8) {
        memory[address] = memory[address] & 0xffff_0000 | u32::from(colours) << 8 | u32::from(character);
    }

    #[test]
    fn a_character_has_its_glyph_and_colours() {
        let (registers, mut memory) = screen();
        put(&mut memory, 81, 0b1000_0001, 0x1e);
        assert_eq!(line(&registers, &memory, 9, 16, 9), [14, 1, 1, 1, 1, 1, 1, 14, 1]);
        assert_eq!(line(&registers, &memory, 9, 17, 9), [1, 1, 1, 1, 1, 1, 14, 14, 1]);
    }

    #[test]
    fn frames_have_no_gaps() {
        let (registers, mut memory) = screen();
        put(&mut memory, 0, 0xc1, 0x07);
        put(&mut memory, 1, 0xe1, 0x07);
        assert_eq!(line(&registers, &memory, 7, 0, 11), [7, 7, 7, 7, 7, 0, 0, 0, 0, 7, 0]);
    }

    #[test]
    fn the_blink_bit_is_ignored_or_brightens_the_background() {
        let (mut registers, mut memory) = screen();
        put(&mut memory, 0, 0x80, 0x9e);
        assert_eq!(line(&registers, &memory, 0, 0, 2), [14, 1]);
        set_colours(&mut registers, 0x04);
        assert_eq!(line(&registers, &memory, 0, 0, 2), [14, 9]);
    }

    #[test]
    fn the_cursor_covers_its_lines_until_it_is_turned_off() {
        let (mut registers, mut memory) = screen();
        put(&mut memory, 5, 0, 0x07);
        program(&mut registers, 0x14, &[(0x0a, 14), (0x0b, 15), (0x0f, 5)]);
        assert_eq!([13, 14, 15].map(|y| line(&registers, &memory, 45, y, 1)[0]), [0, 7, 7]);
        assert_eq!(line(&registers, &memory, 54, 14, 1), [0]);
        program(&mut registers, 0x14, &[(0x0a, 0x20 | 14)]);
        assert_eq!(line(&registers, &memory, 45, 14, 1), [0]);
    }

    #[test]
    fn bright_characters_can_have_a_separate_font() {
        let (mut registers, mut memory) = screen();
        // The font for bright characters: the upper half of the second 16 KiB.
        memory[0x6000 + 32] |= 0xff << 16;
        put(&mut memory, 0, 1, 0x0f);
        put(&mut memory, 1, 1, 0x07);
        program(&mut registers, 0x04, &[(3, 0b0010_0100)]);
        assert_eq!([0, 9].map(|x| line(&registers, &memory, x, 0, 1)[0]), [15, 0]);
    }
}
