//! Takes a screenshot of a guest and recognizes the text in it.

use std::io::{Cursor, Read};

use png::Decoder;
use vmm_control::Call;

use super::TestVm;

const RGB_BYTES: usize = 3;
/// The size of a text cell, and the glyph used to locate the font.
const CELL: (usize, usize) = (9, 16);
const A: [u8; 16] = [0, 0, 0x10, 0x38, 0x6c, 0xc6, 0xc6, 0xfe, 0xc6, 0xc6, 0xc6, 0xc6, 0, 0, 0, 0];

#[derive(PartialEq, Eq)]
pub(crate) struct Screenshot {
    pub png: Vec<u8>,
    pub width: usize,
    pub height: usize,
}

impl Screenshot {
    pub(crate) fn of(vm: &TestVm) -> Self {
        let mut client = vm.client();
        let reply = client.request(Call::ScreenshotAttach);
        assert!(reply.error.is_none(), "{reply:?}");
        let mut png = Vec::new();
        client.reader.read_to_end(&mut png).unwrap();
        let size = |at: usize| u32::from_be_bytes(png[at..at + 4].try_into().unwrap()) as usize;
        Self { width: size(16), height: size(20), png }
    }

    /// Recognizes the text using the font in the VGA BIOS. Unknown glyphs become question marks.
    pub(crate) fn text(&self, vga_bios: &[u8]) -> String {
        let font = vga_bios.windows(A.len()).position(|glyph| glyph == A).unwrap() - usize::from(b'A') * A.len();
        let glyphs: Vec<&[u8]> = vga_bios[font..].chunks(A.len()).take(0x7f).collect();
        let mut pixels = vec![0; self.width * self.height * RGB_BYTES];
        Decoder::new(Cursor::new(&self.png)).read_info().unwrap().next_frame(&mut pixels).unwrap();
        let pixel = |x: usize, y: usize| &pixels[(y * self.width + x) * RGB_BYTES..][..RGB_BYTES];
        let read = |column: usize, row: usize| {
            let (x, y) = (column * CELL.0, row * CELL.1);
            // The corner of a glyph is always background.
            let background = pixel(x, y);
            let line = |y: usize| (0..8).fold(0, |line, dot| line << 1 | u8::from(pixel(x + dot, y) != background));
            let glyph: Vec<u8> = (y..y + CELL.1).map(line).collect();
            let found = glyphs.iter().rposition(|known| *known == glyph);
            found.map_or('?', |character| char::from(character as u8))
        };
        let rows =
            (0..self.height / CELL.1).map(|row| (0..self.width / CELL.0).map(|column| read(column, row)).collect());
        rows.map(|row: String| row.trim_end().to_owned()).collect::<Vec<_>>().join("\n")
    }
}
