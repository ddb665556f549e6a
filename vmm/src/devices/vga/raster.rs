//! The VGA CRT controller's raster: the image size and the memory behind each scan line.
//!
//! Every legacy mode consists of cells: a character, or eight graphics dots. Each cell has one address in the
//! [planes](super::planes). Pure.

use super::registers::{VgaRegisters, crt, sequencer};

/// Dots of the widest cell.
pub const CELL_DOTS: usize = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Raster {
    columns: u16,
    lines: u16,
    /// Dots per cell: eight or nine.
    cell_dots: u8,
    /// The dot clock is halved, so a dot is two pixels wide.
    is_double_width: bool,
    /// Each line is shown twice.
    is_double_scan: bool,
    /// Scan lines per row, before doubling.
    row_lines: u16,
    /// The address of the first cell.
    start_address: u16,
    /// From one row to the next.
    stride: u16,
    /// After this line the image restarts at address 0.
    line_compare: u16,
}

/// One scan line of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowLine {
    /// The address of the row's first cell.
    pub address: u16,
    /// The line number within the row.
    pub line: u8,
}

impl Raster {
    pub fn new(registers: &VgaRegisters, cell_dots: u8) -> Self {
        let (overflow, row) = (registers.crt(crt::OVERFLOW), registers.crt(crt::MAX_SCAN_LINE));
        // The ninth and tenth bits of two registers are elsewhere.
        let with_high_bits =
            |low: u8, ninth: u8, tenth: u8| u16::from(low) | u16::from(ninth & 1) << 8 | u16::from(tenth & 1) << 9;
        Self {
            columns: u16::from(registers.crt(crt::LAST_COLUMN)) + 1,
            lines: with_high_bits(registers.crt(crt::LAST_LINE), overflow >> 1, overflow >> 6) + 1,
            cell_dots,
            is_double_width: registers.sequencer(sequencer::CLOCKING) & sequencer::HALF_SPEED != 0,
            is_double_scan: row & crt::DOUBLED != 0,
            row_lines: u16::from(row & 0x1f) + 1,
            start_address: registers.crt_pair(crt::START),
            stride: u16::from(registers.crt(crt::STRIDE)) * 2,
            line_compare: with_high_bits(registers.crt(crt::LINE_COMPARE), overflow >> 4, row >> 6),
        }
    }

    /// Width and height in pixels, neither of them 0.
    pub fn size(&self) -> (u16, u16) {
        (self.columns * self.cell_pixels() as u16, self.lines)
    }

    fn cell_pixels(&self) -> usize {
        usize::from(self.cell_dots) << u8::from(self.is_double_width)
    }

    fn row_line(&self, y: usize) -> RowLine {
        let (start, y) = match y.checked_sub(usize::from(self.line_compare) + 1) {
            Some(lines_below_split) => (0, lines_below_split),
            None => (self.start_address, y),
        };
        let y = y >> u8::from(self.is_double_scan);
        let (row, line) = (y / usize::from(self.row_lines), y % usize::from(self.row_lines));
        RowLine { address: start.wrapping_add((row as u16).wrapping_mul(self.stride)), line: line as u8 }
    }

    /// Draws part of a line. `cell` returns a cell's dots, given its address and the line within its row.
    pub fn draw<T: Copy>(&self, x: usize, y: usize, pixels: &mut [T], cell: impl Fn(u16, u8) -> [T; CELL_DOTS]) {
        let RowLine { address, line } = self.row_line(y);
        let (mut x, mut pixels) = (x, pixels);
        while !pixels.is_empty() {
            let (column, first_pixel) = (x / self.cell_pixels(), x % self.cell_pixels());
            let dots = cell(address.wrapping_add(column as u16), line);
            let (cell_pixels, remaining) = pixels.split_at_mut((self.cell_pixels() - first_pixel).min(pixels.len()));
            for (pixel_index, pixel) in (first_pixel..).zip(&mut *cell_pixels) {
                *pixel = dots[pixel_index >> u8::from(self.is_double_width)];
            }
            x += cell_pixels.len();
            pixels = remaining;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The registers that a BIOS sets for 80x25 text.
    fn text(changes: &[(u8, u8)]) -> VgaRegisters {
        let mut registers = VgaRegisters::default();
        let usual = [(0x01, 0x4f), (0x07, 0x1f), (0x09, 0x4f), (0x12, 0x8f), (0x13, 0x28), (0x18, 0xff)];
        for (register, value) in usual.iter().chain(changes) {
            registers.write(0x14, *register);
            registers.write(0x15, *value);
        }
        registers
    }

    fn row_line(registers: &VgaRegisters, y: usize) -> (u16, u8) {
        let RowLine { address, line } = Raster::new(registers, 9).row_line(y);
        (address, line)
    }

    #[test]
    fn text_has_25_rows_of_80_cells() {
        let registers = text(&[]);
        assert_eq!(Raster::new(&registers, 9).size(), (720, 400));
        assert_eq!([0, 15, 16, 399].map(|y| row_line(&registers, y)), [(0, 0), (0, 15), (80, 0), (24 * 80, 15)]);
        // A console scrolls this way, without copying.
        let scrolled = text(&[(0x0c, 0x01), (0x0d, 0x40)]);
        assert_eq!(row_line(&scrolled, 16), (0x140 + 80, 0));
    }

    #[test]
    fn lines_can_be_doubled_and_the_screen_split() {
        let doubled = text(&[(0x09, 0xc7)]);
        assert_eq!([1, 2, 15, 16].map(|y| row_line(&doubled, y)), [(0, 0), (0, 1), (0, 7), (80, 0)]);
        // Line compare at 99: its ninth and tenth bits are 0.
        let split = text(&[(0x0d, 0x50), (0x07, 0x0f), (0x09, 0x0f), (0x18, 99)]);
        assert_eq!([0, 99, 100, 116].map(|y| row_line(&split, y)), [(80, 0), (560, 3), (0, 0), (80, 0)]);
    }

    #[test]
    fn a_partial_line_matches_the_whole_line() {
        let mut registers = text(&[]);
        for clocking in [0x00, 0x08] {
            registers.write(0x04, 0x01);
            registers.write(0x05, clocking);
            let raster = Raster::new(&registers, 9);
            let read = |x: usize, len: usize| {
                let mut pixels = vec![(0, 0, 0); len];
                raster.draw(x, 20, &mut pixels, |address, line| std::array::from_fn(|dot| (address, line, dot)));
                pixels
            };
            let whole = read(0, usize::from(raster.size().0));
            assert_eq!(whole[18 << (clocking >> 3)], (82, 4, 0));
            for x in 0..60 {
                assert_eq!(read(x, 37), whole[x..x + 37]);
            }
        }
    }
}
